//! `raftq status`: summarizes the cluster's health on one screen.
//!
//! The screen starts with the problems that the node reports, most severe first (`health`), followed by details
//! (`view` on a terminal, `piped` otherwise). With `--watch`, the screen refreshes every two seconds.

mod health;
mod piped;
mod screen;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream, try_join};
use raftq_api::{
    ClusterStatus, DrainView, FailuresResponse, Field, HealthLevel, HealthResponse, JobId, JobStatus, PoolView,
    QueueList, QueueView, ScheduleDueView, ScheduleListResponse, StatsResponse, WaitCause, WorkerListResponse,
    WorkerView,
    endpoints::{
        FailuresQuery, JobListQuery, ListQueues, ListSchedules, ListWorkers, ShowDrain, ShowPool, ShowStats, WhyJob,
    },
};
use serde_json::{Value, json};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{
        format::{RenderContext, sanitize},
        vocabulary::count_jobs,
    },
    requests::{decoded::Decoded, failures, job_json::JobJson, node_statuses::collect_statuses},
};

#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    /// Refresh every 2 seconds until you press Ctrl-C
    #[arg(long, short)]
    watch: bool,
}

/// How long to wait for the leader's health report before querying another node.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of queues with waiting jobs to inspect. Additional queues are only counted.
const QUEUES_MAX: usize = 6;
/// Each request scans only some of the jobs, so finding the oldest waiting job can take several pages.
const OLDEST_PAGES_MAX: usize = 5;

/// The data from the cluster. Without a leader, only `health`, `cluster`, `remarks` and `notes` are populated.
#[derive(Clone, Debug, Default)]
struct StatusSnapshot {
    /// The collection time, in milliseconds since the Unix epoch.
    at: u64,
    health: Decoded<HealthResponse>,
    cluster: Decoded<ClusterStatus>,
    remarks: Vec<String>,
    notes: BTreeSet<String>,
    drain: Decoded<DrainView>,
    pool: Decoded<PoolView>,
    stats: Decoded<StatsResponse>,
    workers: Decoded<WorkerListResponse<WorkerView>>,
    queues: Decoded<QueueList>,
    /// The oldest waiting job in each of the queues with the largest backlog.
    oldest: BTreeMap<String, JobJson>,
    /// One job per kind of failure, most frequent first. `similar` holds the count.
    failures: Vec<JobJson>,
    /// The kinds of failure in the server's order, which starts with those that block the most jobs.
    failure_report: FailuresResponse,
    schedules: Decoded<ScheduleListResponse<ScheduleDueView>>,
}

pub async fn run(context: &CliContext, args: StatusArgs) -> CliResult {
    if !args.watch {
        let snapshot = Box::pin(StatusSnapshot::fetch(context)).await?;
        print(context, &snapshot, false)?;
        return Ok(if snapshot.has_leader() { ExitKind::Ok } else { ExitKind::Unreachable });
    }

    loop {
        match Box::pin(StatusSnapshot::fetch(context)).await {
            Ok(snapshot) => print(context, &snapshot, true)?,
            // Keep watching, because an outage is exactly what the user wants to see.
            Err(failure) if context.output.can_redraw() => {
                redraw(context, &format!("Cannot read the status: {}\n", sanitize(&failure.to_string())))?;
            }
            Err(failure) => context.output.note(&failure.to_string()),
        }

        context.output.check_stdout_open()?;
        if !context.pause_before_next(POLL_INTERVAL).await {
            return Ok(ExitKind::Ok);
        }
    }
}

fn print(context: &CliContext, snapshot: &StatusSnapshot, again: bool) -> Result<(), CliError> {
    if context.output.is_json() {
        return Ok(context.output.json(&snapshot.json())?);
    }
    let render_context = RenderContext { now: snapshot.at, ..context.output.render_context() };
    let rendered = if context.output.is_terminal() {
        view::render(snapshot, render_context)
    } else {
        piped::render(snapshot, render_context)
    };
    if again && context.output.can_redraw() {
        redraw(context, &rendered)
    } else {
        Ok(context.output.raw(rendered.as_bytes())?)
    }
}

/// Overwrites the previous screen line by line, because clearing the screen first would flicker.
fn redraw(context: &CliContext, rendered: &str) -> Result<(), CliError> {
    let lines = rendered.replace('\n', "\x1b[K\n");
    Ok(context.output.raw(format!("\x1b[H{lines}\x1b[J").as_bytes())?)
}

impl StatusSnapshot {
    async fn fetch(context: &CliContext) -> Result<Self, CliError> {
        let survey = collect_statuses(context).await?;
        let at = context.output.render_context().now;
        let health = health::fetch_health(context, &survey.status).await?;
        let health = Decoded::new(health).map_err(anyhow::Error::from)?;
        let cluster = Decoded { raw: survey.raw, typed: survey.status };
        let snapshot = Self { at, health, cluster, remarks: survey.remarks, notes: survey.notes, ..Self::default() };
        if !snapshot.has_leader() {
            return Ok(snapshot);
        }

        let (drain, pool, stats, workers, queues, schedules, (failure_report, failures)) = try_join!(
            context.request(ShowDrain).send_decoded(),
            context.request(ShowPool).send_decoded(),
            context.request(ShowStats).send_decoded(),
            context.request(ListWorkers).send_decoded(),
            context.request(ListQueues).send_decoded(),
            context.request(ListSchedules).send_as(),
            fetch_failures(context),
        )?;
        let oldest = fetch_oldest_jobs(context, &queues).await?;

        // A test node's timestamps are ahead of this machine's clock by the time that the node has skipped.
        let at = at.saturating_add(stats.raw["skipped_ms"].as_u64().unwrap_or(0));
        Ok(Self { at, drain, pool, stats, workers, queues, oldest, failures, failure_report, schedules, ..snapshot })
    }

    fn has_leader(&self) -> bool {
        self.cluster.leader.is_some()
    }

    fn json(&self) -> Value {
        json!({
            "well": self.health.level == HealthLevel::Ok,
            "problems": health::problem_messages(&self.health),
            "health": self.health,
            "cluster": self.cluster,
            "drain": self.drain,
            "pool": self.pool,
            "stats": self.stats,
            "workers": self.workers.raw["workers"],
            "paused": self.queues.raw["paused"],
            "queues": self.queues.raw["queues"],
            "oldest": self.oldest,
            "failures": self.failures,
            "schedules": self.schedules.raw["schedules"],
        })
    }
}

/// Returns the queues with live jobs, largest backlog first.
fn busy_queues(queues: &QueueList) -> Vec<&QueueView> {
    let is_busy = |queue: &&QueueView| count_jobs(queue, &JobStatus::LIVE) > 0;
    let mut queues: Vec<&QueueView> = queues.queues.iter().filter(is_busy).collect();
    queues.sort_by_key(|queue| {
        std::cmp::Reverse((count_jobs(queue, &[JobStatus::Queued]), count_jobs(queue, &[JobStatus::Buried])))
    });
    queues
}

async fn fetch_oldest_jobs(context: &CliContext, queues: &QueueList) -> Result<BTreeMap<String, JobJson>, CliError> {
    let waiting =
        busy_queues(queues).into_iter().filter(|queue| count_jobs(queue, &[JobStatus::Queued]) > 0).take(QUEUES_MAX);
    let names: Vec<String> = waiting.map(|queue| queue.name.to_string()).collect();
    stream::iter(names).map(|name| fetch_oldest_job(context, name)).buffered(QUEUES_MAX).try_collect().await
}

/// Returns the queue's name with its oldest waiting job, or with an empty job if none is found.
async fn fetch_oldest_job(context: &CliContext, queue: String) -> Result<(String, JobJson), CliError> {
    let fields = [Field::Id, Field::ChangedAt, Field::ReceivedAt, Field::WaitReasons];
    let query = JobListQuery {
        queue: Some(queue.clone()),
        status: Some(JobStatus::Queued.to_string()),
        fields: Some(Field::join(&fields)),
        limit: Some(1),
        ..JobListQuery::default()
    };
    let pages = context.list_jobs::<JobJson>(query).take(OLDEST_PAGES_MAX);
    let mut jobs = pin!(pages.try_filter_map(async |page| Ok(page.into_iter().next())));

    let Some(mut job) = jobs.try_next().await? else { return Ok((queue, JobJson::default())) };
    if job.wait_reasons.is_empty() {
        add_busy_slots_reason(context, &mut job).await;
    }
    Ok((queue, job))
}

/// Records that the job is waiting for a slot, which only `why` reports. This reason reveals that all running jobs may
/// be hanging. Does nothing if the job has since been claimed.
async fn add_busy_slots_reason(context: &CliContext, job: &mut JobJson) {
    let Ok(response) = context.request(WhyJob(JobId(job.id()))).send().await else { return };
    let mut reasons = response.wait_reasons.into_iter();
    if let Some(reason) = reasons.find(|reason| matches!(reason.cause, WaitCause::SlotsBusy { .. })) {
        job.raw["wait_reasons"] = json!([reason]);
        job.typed.wait_reasons = vec![reason];
    }
}

/// Returns the kinds of failure, and one job per kind with the count in `similar`.
async fn fetch_failures(context: &CliContext) -> Result<(FailuresResponse, Vec<JobJson>), CliError> {
    let response = failures::fetch_groups(context, &FailuresQuery::default()).await?.typed;

    let fields = if context.output.is_terminal() { failures::DISPLAYED_FIELDS } else { failures::EXAMPLE_FIELDS };
    let mut jobs = failures::fetch_examples(context, &response.groups, fields).await?;
    for job in &mut jobs {
        let count = response.groups.iter().find(|group| group.example == job.id()).map(|group| group.count);
        job.set_similar(count);
    }
    jobs.sort_by_key(|job| std::cmp::Reverse(job.similar));
    Ok((response, jobs))
}
