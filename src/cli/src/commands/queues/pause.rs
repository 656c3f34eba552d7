//! `raftq pause` and `raftq resume`, for queues and workers.

use std::time::Duration;

use raftq_api::{
    Field, JobRecord, JobStatus, PauseRequest, QueueView,
    endpoints::{JobListQuery, ListQueues, SetQueue},
};

use super::pause_worker;
use crate::{
    context::{CliContext, POLL_INTERVAL},
    error::{CliError, CliResult, ExitKind},
    output::{confirm, format::pluralize, humanize, vocabulary::count_jobs},
    parse::units,
    requests::{
        lookup::{self, NameKind},
        pagination::PAGE_MAX,
    },
};

#[derive(Debug, clap::Args)]
pub struct PauseArgs {
    #[command(flatten)]
    target: PauseTarget,
    /// Resume automatically after this time, such as `10m` [default: stay paused until `raftq resume`]
    #[arg(long = "for", value_name = "TIME", value_parser = units::parse_duration, conflicts_with = "worker")]
    duration: Option<Duration>,
    /// Wait for the running jobs of the queue or worker to finish
    #[arg(long, short)]
    wait: bool,
    /// Skip the confirmation prompt for --all. Scripts are never prompted
    #[arg(long, short = 'y')]
    yes: bool,
}

#[derive(Debug, clap::Args)]
pub struct ResumeArgs {
    #[command(flatten)]
    target: PauseTarget,
}

#[derive(Debug, clap::Args)]
struct PauseTarget {
    /// Queue name
    #[arg(required_unless_present_any = ["all", "worker"], value_parser = units::parse_name)]
    queue: Option<String>,
    /// Apply to all queues
    #[arg(long, conflicts_with = "queue")]
    all: bool,
    /// Apply to this worker, or to all workers on this host, instead of a queue. A paused worker finishes its jobs but
    /// starts no new jobs
    #[arg(long, value_name = "NAME", conflicts_with_all = ["queue", "all"], value_parser = units::parse_name)]
    worker: Option<String>,
    /// Apply only to these GPUs of the worker, as `raftq worker list --gpus` lists them [default: the entire worker]
    #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = units::parse_name)]
    #[arg(requires = "worker", conflicts_with_all = ["queue", "all"])]
    gpus: Vec<String>,
}

impl PauseTarget {
    /// Returns the endpoint that changes the queue. The name `*` means all queues.
    fn endpoint(&self) -> SetQueue {
        SetQueue(self.queue.as_deref().unwrap_or("*").to_owned())
    }

    /// Fails if the queue is unknown, which a paused one never is. `job_command` is the equivalent command for a job.
    async fn require_queue(&self, context: &CliContext, job_command: &str) -> Result<(), CliError> {
        let Some(queue) = self.queue.as_deref().filter(|queue| *queue != "*") else { return Ok(()) };
        let checked = lookup::require(context, NameKind::Queue, queue).await;
        if checked.is_err() && queue.parse::<u64>().is_ok() {
            context
                .output
                .note(&format!("this command takes a queue; for job {queue}, use `raftq {job_command} {queue}`"));
        }
        checked
    }

    fn describe(&self) -> String {
        self.queue.as_ref().map_or_else(|| "all queues".to_owned(), |name| format!("queue {name}"))
    }

    fn matches(&self, queue: &QueueView) -> bool {
        self.queue.as_deref().is_none_or(|name| name == &*queue.name)
    }
}

pub async fn pause(context: &CliContext, args: PauseArgs) -> CliResult {
    if let Some(worker) = &args.target.worker {
        return pause_worker::pause(context, worker, &args.target.gpus, args.wait).await;
    }
    if args.target.all && !args.yes && confirm::is_interactive() {
        let list = context.request(ListQueues).send().await?;
        let queued = list.queues.iter().map(|queue| count_jobs(queue, &[JobStatus::Queued])).sum();
        if !confirm::confirm_jobs(context, "pause all queues, with", queued)? {
            return Ok(ExitKind::Failed);
        }
    }
    args.target.require_queue(context, "hold").await?;

    match args.duration {
        Some(time) => pause_for(context, &args.target, time).await?,
        None => set_paused(context, &args.target, true).await?,
    }
    if args.wait { wait_until_idle(context, &args.target).await } else { Ok(ExitKind::Ok) }
}

pub async fn resume(context: &CliContext, args: ResumeArgs) -> CliResult {
    if let Some(worker) = &args.target.worker {
        return pause_worker::resume(context, worker, &args.target.gpus).await;
    }

    args.target.require_queue(context, "unhold").await?;
    set_paused(context, &args.target, false).await?;
    if args.target.all {
        note_paused_queues(context).await;
    }
    Ok(ExitKind::Ok)
}

/// Names the queues that have a pause of their own, which outlasts the pause of all queues.
async fn note_paused_queues(context: &CliContext) {
    // The queues have been resumed, so a failure to read them must not fail the command.
    let Ok(list) = context.request(ListQueues).send().await else { return };
    let paused: Vec<&str> = list.queues.iter().filter(|queue| queue.paused).map(|queue| &*queue.name).collect();
    if !paused.is_empty() {
        context
            .output
            .note(&format!("still paused by name: {}; resume each with `raftq resume QUEUE`", paused.join(", ")));
    }
}

async fn set_paused(context: &CliContext, target: &PauseTarget, paused: bool) -> Result<(), CliError> {
    let request = PauseRequest { paused: Some(paused), ..PauseRequest::default() };
    let response = context.request(target.endpoint()).body(&request).send_json().await?;
    let verb = if paused { "Paused" } else { "Resumed" };
    Ok(context.output.outcome(&format!("{verb} {}.", target.describe()), &response)?)
}

async fn pause_for(context: &CliContext, target: &PauseTarget, time: Duration) -> Result<(), CliError> {
    let request = PauseRequest { paused: Some(true), for_ms: Some(time.as_millis() as u64), ..PauseRequest::default() };
    let response =
        context.request(target.endpoint()).body(&request).send_decoded().await.map_err(CliError::with_flag_names)?;
    let now = context.output.render_context().now;
    let until = response.until.flatten().map(|at| format!(" until {}", humanize::timestamp(at.0, now)));
    Ok(context.output.outcome(&format!("Paused {}{}.", target.describe(), until.unwrap_or_default()), &response.raw)?)
}

/// Waits until the queue has no running jobs. Prints their number and, if they specify a run time, an ETA.
async fn wait_until_idle(context: &CliContext, target: &PauseTarget) -> CliResult {
    let mut reported = None;
    loop {
        let list = context.request(ListQueues).send().await?;
        let queues = list.queues.iter().filter(|queue| target.matches(queue));
        let running: u64 = queues.map(|queue| count_jobs(queue, &JobStatus::LEASED)).sum();
        if running == 0 {
            return Ok(ExitKind::Ok);
        }

        if reported != Some(running) {
            reported = Some(running);
            let end = estimated_end(context, target).await?.map(units::format_time);
            let end = end.map_or_default(|end| format!(", until about {end}"));
            context.output.note(&format!("{running} still running{end}"));
        }

        if !context.pause_before_next(POLL_INTERVAL).await {
            let jobs = pluralize(running, "job");
            return Err(CliError::TimedOut(format!("timed out with {jobs} still running; the queue stays paused")));
        }
    }
}

/// Estimates when the last running job will finish. Returns `None` if no expected run time is known.
async fn estimated_end(context: &CliContext, target: &PauseTarget) -> Result<Option<u64>, CliError> {
    let query = JobListQuery {
        status: Some(JobStatus::join(&JobStatus::LEASED)),
        queue: target.queue.clone(),
        fields: Some(Field::join(&[Field::Id, Field::StartedAt, Field::EffectiveNeeds])),
        limit: Some(PAGE_MAX),
        ..JobListQuery::default()
    };
    let page = context.read_job_page(&query).await?;
    let end = |job: &JobRecord| {
        let time_s = Some(job.effective_needs?.time_s).filter(|time| *time > 0)?;
        Some(job.started_at? + time_s * 1000)
    };
    Ok(page.jobs.iter().filter_map(end).max())
}
