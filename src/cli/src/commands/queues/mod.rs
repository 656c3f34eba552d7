//! Commands for queues and limits: `queues`, `queue set`, `pause`, `resume`, `limit` and `policy`.

mod limit;
mod pause;
mod pause_worker;
mod policy;

use raftq_api::{
    JobStatus, PauseRequest, QueueList, QueueTotals, QueueView,
    endpoints::{ForgetQueue, ListQueues, SetQueue},
};
use serde_json::json;

pub use self::{
    limit::{LimitArgs, limit},
    pause::{PauseArgs, ResumeArgs, pause, resume},
    policy::{PolicyArgs, policy},
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{queue_table, vocabulary::count_jobs},
    parse::units,
};

#[derive(Debug, clap::Args)]
pub struct QueuesArgs {
    /// Merge this queue's totals into the shared totals for other queues. raftq tracks separate totals for up to
    /// 10,000 queues
    #[arg(long, value_name = "QUEUE", value_parser = units::parse_name)]
    forget: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("fairness").required(true).args(["fair", "no_fair"]))]
pub struct QueueSetArgs {
    /// Queue name
    #[arg(value_parser = units::parse_name)]
    queue: String,
    /// Let the queue's tenants take turns within each priority
    #[arg(long)]
    fair: bool,
    /// Start jobs of equal priority in submission order, which is the default for a queue
    #[arg(long)]
    no_fair: bool,
}

pub async fn queues(context: &CliContext, args: QueuesArgs) -> CliResult {
    if let Some(queue) = &args.forget {
        let response = context.request(ForgetQueue(queue.clone())).send_json().await?;
        context.output.outcome(&format!("Reset the totals of queue {queue}."), &response)?;
        return Ok(ExitKind::Ok);
    }
    let list = context.request(ListQueues).send().await?;
    if context.output.is_json() {
        context.output.json(&json!(list))?;
        return Ok(ExitKind::Ok);
    }
    if !context.output.is_terminal() {
        print_piped(context, &list)?;
    } else if list.queues.is_empty() {
        context.output.line("No queues. Submitting a job creates its queue.")?;
    } else {
        context.output.raw(queue_table::render_all(&list, context.output.render_context()).as_bytes())?;
    }
    if let Some(QueueTotals { success, error, canceled }) = list.other_totals {
        context.output.note(&format!("in other queues: {success} succeeded, {error} failed, {canceled} canceled"));
    }
    Ok(ExitKind::Ok)
}

/// `raftq queue set`.
pub async fn set(context: &CliContext, args: QueueSetArgs) -> CliResult {
    let request = PauseRequest { fair: Some(!args.no_fair), ..PauseRequest::default() };
    let response = context.request(SetQueue(args.queue.clone())).body(&request).send_json().await?;
    let effect =
        if args.fair { "fair: its tenants take turns" } else { "not fair: its jobs start in submission order" };
    context.output.outcome(&format!("Queue {} is {effect} within each priority.", args.queue), &response)?;
    Ok(ExitKind::Ok)
}

fn print_piped(context: &CliContext, list: &QueueList) -> Result<(), CliError> {
    let row = |queue: &QueueView| {
        let named = [queue.name.to_string(), (queue.paused || list.paused).to_string()];
        let live = JobStatus::LIVE.into_iter().map(|status| count_jobs(queue, &[status]));
        let totals = [queue.totals.success, queue.totals.error, queue.totals.canceled];
        named.into_iter().chain(live.chain(totals).map(|count| count.to_string())).collect()
    };
    context.output.rows(&[], &list.queues.iter().map(row).collect::<Vec<_>>())?;
    let ends = list.queues.iter().filter_map(|queue| Some((&*queue.name, queue.until?)));
    for (name, end) in ends.chain(list.until.map(|end| ("all queues", end))) {
        context.output.note(&format!("{name}: paused until {}", units::format_time(end.0)));
    }
    Ok(())
}
