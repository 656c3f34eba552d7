//! Commands for queues and limits: `queues`, `pause`, `resume`, `limit` and `policy`.

use std::time::Duration;

use raftq_api::{JobView, PauseRequest, PolicyResponse, PoolView, QueueList, QueueRequest, QueueTotals, QueueView};
use raftq_client::{Method, path_segment};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{
    context::{CliContext, POLL_INTERVAL},
    error::{CliError, CliResult, ExitKind},
    output::confirm,
    parse::units,
    requests::pagination::JobPage,
};

#[derive(Debug, clap::Args)]
pub struct PauseArgs {
    #[command(flatten)]
    which: QueueSelector,
    /// Resume automatically after this time, such as `10m` [default: stay paused until `raftq resume`]
    #[arg(long = "for", value_name = "TIME", value_parser = units::parse_duration)]
    lasting: Option<Duration>,
    /// Wait for the queue's running jobs to finish
    #[arg(long, short)]
    wait: bool,
    /// Skip the confirmation prompt for --all. Scripts are never prompted
    #[arg(long, short = 'y')]
    yes: bool,
}

#[derive(Debug, clap::Args)]
pub struct ResumeArgs {
    #[command(flatten)]
    which: QueueSelector,
}

#[derive(Debug, clap::Args)]
struct QueueSelector {
    /// Queue name
    #[arg(required_unless_present = "all", value_parser = units::parse_name)]
    queue: Option<String>,
    /// Apply to all queues
    #[arg(long, conflicts_with = "queue")]
    all: bool,
}

impl QueueSelector {
    /// Returns the queue name for the API path, where `*` means all queues.
    fn name(&self) -> &str {
        self.queue.as_deref().unwrap_or("*")
    }

    fn matches(&self, queue: &QueueView) -> bool {
        self.queue.as_deref().is_none_or(|name| name == &*queue.name)
    }
}

/// The columns of `raftq queues`: the live statuses in lifecycle order.
const COLUMNS: [&str; 7] = ["queued", "delayed", "blocked", "buried", "reserved", "running", "canceling"];
/// The columns for finished jobs.
const TOTALS: [&str; 3] = ["success", "error", "canceled"];
const IN_PROGRESS: [&str; 3] = ["reserved", "running", "canceling"];

#[derive(Debug, clap::Args)]
pub struct QueuesArgs {
    /// Merge this queue's totals into the shared totals for further queues. raftq tracks separate totals for up to
    /// 10,000 queues
    #[arg(long, value_name = "QUEUE", value_parser = units::parse_name)]
    forget: Option<String>,
}

pub async fn queues(context: &CliContext, args: QueuesArgs) -> CliResult {
    let Some(queue) = &args.forget else { return list(context).await };
    let path = format!("/v1/queues/{}", path_segment(queue));
    let answer: Value = context.write(Method::DELETE, &path, &json!({})).await?;
    context.output.document(&answer)?;
    Ok(ExitKind::Ok)
}

async fn list(context: &CliContext) -> CliResult {
    let list: QueueList = context.read("/v1/queues", &[]).await?;
    if context.output.is_json() {
        context.output.json(&json!(list))?;
        return Ok(ExitKind::Ok);
    }
    let headings: Vec<&str> = ["queue", "paused"].into_iter().chain(COLUMNS).chain(TOTALS).collect();
    let row = |queue: &QueueView| {
        let named = [queue.name.to_string(), (queue.paused || list.paused).to_string()];
        let live = COLUMNS.iter().map(|status| count(queue, status));
        let totals = [queue.totals.success, queue.totals.error, queue.totals.canceled];
        named.into_iter().chain(live.chain(totals).map(|count| count.to_string())).collect()
    };
    let rows: Vec<Vec<String>> = list.queues.iter().map(row).collect();
    context.output.rows(&headings, &rows)?;
    let ends = list.queues.iter().filter_map(|queue| Some((&*queue.name, queue.until?)));
    for (name, end) in ends.chain(list.until.map(|end| ("all queues", end))) {
        context.output.note(&format!("{name}: paused until {}", units::format_time(end.0)));
    }
    if let Some(QueueTotals { success, error, canceled }) = list.other_totals {
        context.output.note(&format!("in further queues: {success} success, {error} error, {canceled} canceled"));
    }
    Ok(ExitKind::Ok)
}

fn count(queue: &QueueView, status: &str) -> u64 {
    queue.counts.get(status).copied().unwrap_or(0)
}

pub async fn pause(context: &CliContext, args: PauseArgs) -> CliResult {
    if args.which.all && !args.yes && confirm::is_interactive() {
        let queued = async {
            let list: QueueList = context.read("/v1/queues", &[]).await?;
            Ok::<u64, CliError>(list.queues.iter().map(|queue| count(queue, "queued")).sum())
        };
        if !confirm::confirm_jobs(context, "pause all queues, with", queued.await?)? {
            return Ok(ExitKind::Failed);
        }
    }
    match args.lasting {
        Some(time) => pause_for(context, &args.which, time).await?,
        None => set_paused(context, &args.which, true).await?,
    }
    if let Some(queue) = &args.which.queue
        && is_unknown_queue(context, queue).await
    {
        context.output.note(&format!("queue `{queue}` has had no jobs yet; `raftq queues` lists those that have"));
    }
    if args.wait { wait_until_idle(context, &args.which).await } else { Ok(ExitKind::Ok) }
}

/// Returns whether the name is probably a typo: the queue has never had a job, and the pool does not serve it. Returns
/// false if this cannot be determined.
async fn is_unknown_queue(context: &CliContext, queue: &str) -> bool {
    let Ok(list) = context.read::<QueueList>("/v1/queues", &[]).await else { return false };
    let had_jobs =
        |view: &QueueView| view.counts.values().any(|count| *count > 0) || view.totals != QueueTotals::default();
    // Only a limited number of queues have individual totals.
    let is_known = list.other_totals.is_some() || list.queues.iter().any(|view| &*view.name == queue && had_jobs(view));
    if is_known {
        return false;
    }
    context
        .read::<PoolView>("/v1/pool", &[])
        .await
        .is_ok_and(|pool| pool.queues.iter().all(|served| &**served != queue))
}

pub async fn resume(context: &CliContext, args: ResumeArgs) -> CliResult {
    set_paused(context, &args.which, false).await?;
    Ok(ExitKind::Ok)
}

async fn set_paused(context: &CliContext, which: &QueueSelector, paused: bool) -> Result<(), CliError> {
    let path = format!("/v1/queues/{}", path_segment(which.name()));
    let answer: Value = context.write(Method::PUT, &path, &QueueRequest { paused }).await?;
    Ok(context.output.document(&answer)?)
}

async fn pause_for(context: &CliContext, which: &QueueSelector, time: Duration) -> Result<(), CliError> {
    let path = format!("/v1/queues/{}", path_segment(which.name()));
    let request = PauseRequest { paused: Some(true), for_ms: Some(time.as_millis() as u64) };
    let answer: Value = context.write(Method::PUT, &path, &request).await.map_err(CliError::with_flag_names)?;
    Ok(context.output.document(&answer)?)
}

/// Waits until the queue has no running jobs. Prints their number and, if they specify a run time, an ETA.
async fn wait_until_idle(context: &CliContext, which: &QueueSelector) -> CliResult {
    let mut told = None;
    loop {
        let list: QueueList = context.read("/v1/queues", &[]).await?;
        let queues = list.queues.iter().filter(|queue| which.matches(queue));
        let running: u64 = queues.map(|queue| IN_PROGRESS.iter().map(|status| count(queue, status)).sum::<u64>()).sum();
        if running == 0 {
            return Ok(ExitKind::Ok);
        }
        if told != Some(running) {
            told = Some(running);
            let end = estimated_end(context, which).await?.map(units::format_time);
            let end = end.map(|end| format!(", about until {end}")).unwrap_or_default();
            context.output.note(&format!("{running} still running{end}"));
        }
        if !context.pause_before_next(POLL_INTERVAL).await {
            return Err(CliError::TimedOut(format!("{running} jobs still run; the queue stays paused")));
        }
    }
}

/// Estimates when the last running job will finish. Returns `None` if no expected run time is known.
async fn estimated_end(context: &CliContext, which: &QueueSelector) -> Result<Option<u64>, CliError> {
    let mut query = vec![
        ("status", IN_PROGRESS.join(",")),
        ("fields", "id,started_at,effective_needs".to_owned()),
        ("limit", "1000".to_owned()),
    ];
    query.extend(which.queue.iter().map(|queue| ("queue", queue.clone())));
    let page: JobPage<JobView> = context.read("/v1/jobs", &query).await?;
    let end = |job: &JobView| {
        let time_s = job.effective_needs?.time_s.filter(|time| *time > 0)?;
        Some(job.started_at? + time_s * 1000)
    };
    Ok(page.jobs.iter().filter_map(end).max())
}

#[derive(Debug, clap::Args)]
pub struct LimitArgs {
    /// Name of the limit group [default: list all limit groups]
    #[arg(value_parser = units::parse_name)]
    name: Option<String>,
    /// Maximum number of concurrent jobs. With 0, the group's jobs cannot start [default: show the current limit]
    #[arg(value_name = "MAX", value_parser = parse_concurrency)]
    max: Option<u32>,
    /// Remove the group's limit
    #[arg(long, conflicts_with = "max", requires = "name")]
    remove: bool,
}

fn parse_concurrency(text: &str) -> Result<u32, String> {
    let wrong = "is not a number of jobs; the name of the limit group comes first, as in `raftq limit db 4`";
    text.parse().map_err(|_| format!("`{text}` {wrong}"))
}

pub async fn limit(context: &CliContext, args: LimitArgs) -> CliResult {
    let Some(name) = &args.name else { return list_limits(context).await };
    let path = format!("/v1/limits/{}", path_segment(name));
    let answer: Value = if args.max.is_none() && !args.remove {
        context.read(&path, &[]).await?
    } else {
        context.write(Method::PUT, &path, &json!({ "max": args.max })).await?
    };
    context.output.document(&answer)?;
    Ok(ExitKind::Ok)
}

async fn list_limits(context: &CliContext) -> CliResult {
    let answer: Value = context.read("/v1/limits", &[]).await?;
    context.output.listing(&["name", "max", "running"], &answer, "limits")?;
    Ok(ExitKind::Ok)
}

#[derive(Debug, clap::Args)]
pub struct PolicyArgs {
    /// Maximum number of unfinished jobs. The cluster rejects submissions beyond this limit [default: 1000000]
    #[arg(long, value_name = "N")]
    live_jobs_max: Option<u64>,
    /// Archive jobs this long after they finish, or `never` [default: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration_or_never)]
    archive_after: Option<OptionalDuration>,
    /// Delete jobs this long after they finish, or `never`. Lowers --archive-after if necessary [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_duration_or_never)]
    delete_after: Option<OptionalDuration>,
    /// Put jobs on hold while they are too large for every known worker [default: false]
    #[arg(long, value_name = "true|false")]
    bury_impossible: Option<bool>,
    /// Shell command to run when a job fails or a scheduled run cannot be submitted. The command receives a report on
    /// standard input. An empty string removes the command [default: none]
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    on_failure: Option<String>,
}

/// A duration, or `never`.
#[derive(Clone, Copy, Debug)]
struct OptionalDuration(Option<Duration>);

fn parse_duration_or_never(text: &str) -> Result<OptionalDuration, String> {
    if text == "never" {
        Ok(OptionalDuration(None))
    } else {
        units::parse_duration(text).map(|time| OptionalDuration(Some(time)))
    }
}

pub async fn policy(context: &CliContext, args: PolicyArgs) -> CliResult {
    let mut change = Map::new();
    let milliseconds = |limit: OptionalDuration| limit.0.map_or(Value::Null, |time| json!(time.as_millis() as u64));
    change.extend(args.live_jobs_max.map(|max| ("live_jobs_max".to_owned(), max.into())));
    change.extend(args.archive_after.map(|limit| ("archive_after_ms".to_owned(), milliseconds(limit))));
    change.extend(args.delete_after.map(|limit| ("delete_after_ms".to_owned(), milliseconds(limit))));
    change.extend(args.bury_impossible.map(|bury| ("bury_impossible".to_owned(), bury.into())));
    let command = args.on_failure.map(|command| if command.trim().is_empty() { Value::Null } else { command.into() });
    change.extend(command.map(|command| ("on_failure_run".to_owned(), command)));
    let mut answer: Value = if change.is_empty() {
        context.read("/v1/policy", &[]).await?
    } else {
        context.write(Method::PUT, "/v1/policy", &change).await.map_err(CliError::with_flag_names)?
    };
    // The notice goes to standard error, so that standard output contains only the policy.
    if let Ok(PolicyResponse { policy, notice: Some(notice) }) = PolicyResponse::deserialize(&answer) {
        let age = policy.archive_after_ms.map(Duration::from_millis);
        let age = age.map_or_else(|| "never".to_owned(), units::format_duration);
        context.output.note(&format!("--archive-after is now {age}: {}", notice.message));
    }
    if let Some(fields) = answer.as_object_mut() {
        fields.remove("notice");
    }
    context.output.document(&answer)?;
    Ok(ExitKind::Ok)
}
