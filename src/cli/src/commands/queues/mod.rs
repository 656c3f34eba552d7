//! Commands for queues and limits: `queues`, `queue set`, `pause`, `resume`, `limit` and `policy`.

mod limit;
mod pause;
mod pause_worker;
mod policy;
mod set;

use raftq_api::{
    JobStatus, QueueList, QueueTotals, QueueView,
    endpoints::{ForgetQueue, ListQueues},
};
use serde_json::json;

pub use self::{
    limit::{LimitVerb, limit},
    pause::{PauseArgs, ResumeArgs, pause, resume},
    policy::{PolicyArgs, policy},
    set::{QueueSetArgs, set},
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{queue_table, vocabulary::count_jobs},
    parse::units,
    requests::lookup::{self, NameKind},
};

pub async fn reset(context: &CliContext, queue: &str) -> CliResult {
    lookup::check(context, NameKind::Queue, queue).await?;
    let response = context.request(ForgetQueue(queue.to_owned())).send_json().await?;
    context.output.outcome(&format!("Reset the totals of queue {queue}."), &response)?;
    Ok(ExitKind::Ok)
}

pub async fn queues(context: &CliContext) -> CliResult {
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
