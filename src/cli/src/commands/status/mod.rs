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
    ClusterStatus, DrainView, HealthLevel, HealthResponse, JobId, JobStatus, PoolView, QueueList, QueueView,
    ScheduleDueView, ScheduleListResponse, WaitCause, WorkerListResponse,
    endpoints::{
        FailuresQuery, JobListQuery, ListQueues, ListSchedules, ListWorkers, ShowDrain, ShowPool, ShowStats, WhyJob,
    },
    full::{FailureGroupView, FailuresResponse, Field, StatsResponse, WorkerView},
};
use raftq_types::error_code::ErrorCode;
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
/// How many pages of failed jobs to group. Each covers thousands of jobs.
const FAILURE_PAGES_MAX: usize = 10;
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
    let fields = [Field::Id, Field::ChangedAt, Field::ReceivedAt, Field::HeldBy, Field::WaitReasons];
    let query = JobListQuery {
        queue: Some(queue.clone()),
        status: Some(JobStatus::Queued.to_string()),
        fields: Some(Field::join(&fields)),
        limit: Some(1),
        ..JobListQuery::default()
    };
    let jobs = fetch_pages(context, query, OLDEST_PAGES_MAX, 1).await?;

    let Some(mut job) = jobs.into_iter().next() else { return Ok((queue, JobJson::default())) };
    if job.held_by.is_empty() {
        add_busy_slots_reason(context, &mut job).await;
    }
    Ok((queue, job))
}

/// Records that the job is waiting for a slot, which only `why` reports. This reason reveals that all running jobs may
/// be hanging. Does nothing if the job has since been claimed.
async fn add_busy_slots_reason(context: &CliContext, job: &mut JobJson) {
    let Ok(response) = context.request(WhyJob(JobId(job.id()))).send().await else { return };
    // For a ready job, `why` has the released sentence for each wait reason, in the same order.
    let mut reasons = response.wait_reasons.into_iter().zip(response.why);
    if let Some((reason, sentence)) = reasons.find(|(reason, _)| matches!(reason.cause, WaitCause::SlotsBusy { .. })) {
        job.set_wait_reason(sentence);
        job.raw["wait_reasons"] = json!([reason]);
        job.typed.wait_reasons = vec![reason];
    }
}

/// Returns the kinds of failure, and one job per kind with the count in `similar`.
async fn fetch_failures(context: &CliContext) -> Result<(FailuresResponse, Vec<JobJson>), CliError> {
    let response = match failures::fetch_groups(context, &FailuresQuery::default()).await {
        Err(failure) if failure.rejection().is_some_and(|error| error.code == ErrorCode::NotFound) => {
            let jobs = fetch_failures_legacy(context).await?;
            let groups = jobs.iter().map(legacy_failure_group).collect();
            let mut report = FailuresResponse::default();
            report.groups = groups;
            return Ok((report, jobs));
        }
        response => response?.typed,
    };

    let fields = if context.output.is_terminal() { failures::DISPLAYED_FIELDS } else { failures::EXAMPLE_FIELDS };
    let mut jobs = failures::fetch_examples(context, &response.groups, fields).await?;
    for job in &mut jobs {
        let count = response.groups.iter().find(|group| group.example == job.id()).map(|group| group.count);
        job.set_similar(count);
    }
    jobs.sort_by_key(|job| std::cmp::Reverse(job.similar));
    Ok((response, jobs))
}

/// Describes the group that `job` represents, for older nodes that do not group failures.
fn legacy_failure_group(job: &JobJson) -> FailureGroupView {
    FailureGroupView {
        count: job.similar.unwrap_or(1),
        fail_reason: job.typed.fail_reason.clone().unwrap_or_else(|| "unknown cause".to_owned()),
        exit_code: job.typed.exit_code,
        example: job.id(),
        last_at: job.ended_at.or(job.changed_at).unwrap_or_default(),
        ..Default::default()
    }
}

async fn fetch_failures_legacy(context: &CliContext) -> Result<Vec<JobJson>, CliError> {
    // Ops can contain output, so use small pages.
    let query = JobListQuery {
        status: Some(JobStatus::join(&[JobStatus::Error, JobStatus::Buried])),
        similar: Some(1),
        fields: Some(Field::join(failures::EXAMPLE_FIELDS)),
        limit: Some(100),
        ..JobListQuery::default()
    };
    Ok(most_frequent(fetch_pages(context, query, FAILURE_PAGES_MAX, usize::MAX).await?))
}

/// Merges the counts for each kind of failure across pages.
fn most_frequent(jobs: Vec<JobJson>) -> Vec<JobJson> {
    let mut kinds: BTreeMap<String, JobJson> = BTreeMap::new();
    for mut job in jobs {
        let kind = json!([job.status, job.exit_code, job.fail_reason]).to_string();
        let before = kinds.get(&kind).and_then(|job| job.similar).unwrap_or(0);
        let similar = before + job.similar.unwrap_or(1);
        job.set_similar(Some(similar));
        kinds.insert(kind, job);
    }
    let mut kinds: Vec<JobJson> = kinds.into_values().collect();
    kinds.sort_by_key(|job| std::cmp::Reverse(job.similar));
    kinds
}

/// Reads up to `pages_max` pages and stops early after `enough` jobs.
async fn fetch_pages(
    context: &CliContext,
    query: JobListQuery,
    pages_max: usize,
    enough: usize,
) -> Result<Vec<JobJson>, CliError> {
    let mut pages = pin!(context.list_jobs(query).take(pages_max));
    let mut jobs = Vec::new();
    while jobs.len() < enough
        && let Some(page) = pages.try_next().await?
    {
        jobs.extend(page);
    }
    Ok(jobs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn failures_are_aggregated_and_sorted() {
        let job = |id: u64, code: u64, similar: u64| -> JobJson {
            sample(json!({ "id": id, "status": "buried", "exit_code": code, "similar": similar }))
        };
        let kinds = most_frequent(vec![job(1, 3, 2), job(2, 7, 4), job(9, 3, 5)]);
        let kinds: Vec<(u64, u64)> = kinds.iter().map(|job| (job.id(), job.similar.unwrap())).collect();
        assert_eq!(kinds, [(9, 7), (2, 4)]);
    }
}
