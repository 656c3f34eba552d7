//! Formats statistics and lists in beanstalkd's YAML format.
//!
//! Job counts and totals come from the cluster. Connection and command counts cover only this process since startup.

use std::{
    fmt::Display,
    fs,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use nix::sys::resource::{UsageWho, getrusage};
use raftq_api::{
    Field, JobRecord, QueueList, QueueView,
    endpoints::{JobListQuery, ListQueues, ShowStats},
};
use raftq_common::clock::Clock;
use tokio::time::Instant;

use super::{
    reservations::JobStats,
    state::BridgeState,
    tubes::{DEFAULT, Tube},
};
use crate::{
    backend::{
        error::{BackendError, BackendResult},
        jobs::{BeanstalkState, JobMeta, PAGE_SIZE, ready_jobs_query, ttr},
    },
    protocol::{
        command::CommandName,
        response::{CommandResult, NOT_FOUND},
    },
};

/// The beanstalkd version whose protocol is implemented. Clients check this value.
pub const VERSION: &str = "1.13";
/// `current-jobs-urgent` includes jobs with a priority value below this threshold.
const URGENT_BELOW: i64 = 1_024;
/// The maximum number of pages scanned to compute `current-jobs-urgent`.
const URGENT_PAGES_MAX: usize = 10;
/// The job fields needed for `stats-job`.
const JOB_FIELDS: &[Field] = &[
    Field::Queue,
    Field::Priority,
    Field::LeaseMs,
    Field::Meta,
    Field::ReceivedAt,
    Field::ChangedAt,
    Field::ReadyAt,
    Field::Attempts,
    Field::Lost,
    Field::Releases,
    Field::Buries,
    Field::Kicks,
];

/// The counted commands, in output order.
const COUNTED_COMMANDS: [(&str, CommandName); 22] = [
    ("put", CommandName::Put),
    ("peek", CommandName::PeekJob),
    ("peek-ready", CommandName::PeekReady),
    ("peek-delayed", CommandName::PeekDelayed),
    ("peek-buried", CommandName::PeekBuried),
    ("reserve", CommandName::Reserve),
    ("reserve-with-timeout", CommandName::ReserveWithTimeout),
    ("delete", CommandName::Delete),
    ("release", CommandName::Release),
    ("use", CommandName::Use),
    ("watch", CommandName::Watch),
    ("ignore", CommandName::Ignore),
    ("bury", CommandName::Bury),
    ("kick", CommandName::Kick),
    ("touch", CommandName::Touch),
    ("stats", CommandName::Stats),
    ("stats-job", CommandName::StatsJob),
    ("stats-tube", CommandName::StatsTube),
    ("list-tubes", CommandName::ListTubes),
    ("list-tube-used", CommandName::ListTubeUsed),
    ("list-tubes-watched", CommandName::ListTubesWatched),
    ("pause-tube", CommandName::PauseTube),
];

/// Jobs by state.
#[derive(Clone, Copy, Default)]
struct TubeJobCounts {
    ready: u64,
    reserved: u64,
    delayed: u64,
    buried: u64,
}

impl TubeJobCounts {
    fn from_queue(queue: &QueueView) -> Self {
        let mut counts = Self::default();
        for (status, count) in &queue.counts {
            match BeanstalkState::from_status(&(&**status).into()) {
                Some(BeanstalkState::Ready) => counts.ready += count,
                Some(BeanstalkState::Reserved) => counts.reserved += count,
                Some(BeanstalkState::Delayed) => counts.delayed += count,
                Some(BeanstalkState::Buried) => counts.buried += count,
                None => {}
            }
        }
        counts
    }

    fn plus(self, other: Self) -> Self {
        Self {
            ready: self.ready + other.ready,
            reserved: self.reserved + other.reserved,
            delayed: self.delayed + other.delayed,
            buried: self.buried + other.buried,
        }
    }

    fn sum(self) -> u64 {
        self.ready + self.reserved + self.delayed + self.buried
    }
}

/// Lines of `key: value`.
struct YamlWriter(String);

impl YamlWriter {
    fn new() -> Self {
        Self("---\n".to_owned())
    }

    fn add(&mut self, key: impl Display, value: impl Display) {
        self.0 += &format!("{key}: {value}\n");
    }

    fn add_text(&mut self, key: &str, value: &str) {
        self.add(key, format_args!("\"{value}\""));
    }

    fn add_job_counts(&mut self, urgent: u64, counts: TubeJobCounts) {
        self.add("current-jobs-urgent", urgent);
        self.add("current-jobs-ready", counts.ready);
        self.add("current-jobs-reserved", counts.reserved);
        self.add("current-jobs-delayed", counts.delayed);
        self.add("current-jobs-buried", counts.buried);
    }

    fn into_response(self) -> Bytes {
        format!("OK {}\r\n{}\r\n", self.0.len(), self.0).into()
    }
}

pub fn list(tubes: &[Arc<str>]) -> Bytes {
    let mut yaml = YamlWriter::new();
    tubes.iter().for_each(|tube| yaml.0 += &format!("- {tube}\n"));
    yaml.into_response()
}

async fn queues(bridge: &BridgeState) -> BackendResult<QueueList> {
    Ok(bridge.cluster.request(ListQueues).send().await?)
}

pub async fn list_tubes(bridge: &BridgeState) -> CommandResult {
    let queues = queues(bridge).await?;
    let names: Vec<Arc<str>> = bridge.tubes().update(&queues).iter().map(|tube| Arc::clone(&tube.name)).collect();
    Ok(list(&names))
}

/// Returns the tube and its cluster queue, if the tube exists.
async fn find_tube(bridge: &BridgeState, name: &str) -> BackendResult<Option<(Tube, QueueView)>> {
    let queues = queues(bridge).await?;
    let tube = bridge.tubes().update(&queues).iter().find(|tube| &*tube.name == name).cloned();
    let queue = queues.queues.into_iter().find(|queue| &*queue.name == name);
    Ok(tube.map(|tube| (tube, queue.unwrap_or_default())))
}

pub async fn tube_exists(bridge: &BridgeState, name: &str) -> BackendResult<bool> {
    Ok(name == DEFAULT || find_tube(bridge, name).await?.is_some())
}

pub async fn tube_stats(bridge: &BridgeState, name: &str) -> CommandResult {
    let (tube, queue) = find_tube(bridge, name).await?.ok_or(NOT_FOUND)?;
    let counts = TubeJobCounts::from_queue(&queue);
    let ended = queue.totals.success + queue.totals.error + queue.totals.canceled;
    let (pause_s, pause_left_s) = pause_s(&tube, &queue);

    let mut yaml = YamlWriter::new();
    yaml.add_text("name", name);
    yaml.add_job_counts(count_urgent(bridge, counts, Some(name)).await?, counts);
    yaml.add("total-jobs", counts.sum() + ended + tube.uncounted_deletes);
    yaml.add("current-using", tube.using);
    yaml.add("current-watching", tube.watching);
    yaml.add("current-waiting", tube.waiting);
    yaml.add("cmd-delete", tube.deletes);
    yaml.add("cmd-pause-tube", tube.pauses);
    yaml.add("pause", pause_s);
    yaml.add("pause-time-left", pause_left_s);
    Ok(yaml.into_response())
}

/// Returns the total and remaining pause in seconds. For a pause set by another process, only the end time is known.
fn pause_s(tube: &Tube, queue: &QueueView) -> (u64, u64) {
    if let Some(pause) = tube.active_pause() {
        return (pause.length.as_secs(), (pause.ends - Instant::now()).as_secs());
    }
    let left_ms = queue.until.map_or(0, |until| until.0.saturating_sub(Clock::system().wall_ms()));
    (left_ms / 1_000, left_ms / 1_000)
}

/// Counts the ready jobs with a priority below `URGENT_BELOW`, in one tube or in all tubes.
async fn count_urgent(bridge: &BridgeState, counts: TubeJobCounts, tube: Option<&str>) -> BackendResult<u64> {
    let fields = Some(Field::join(&[Field::Priority]));
    let mut query = JobListQuery { fields, limit: Some(PAGE_SIZE), ..ready_jobs_query(tube) };
    let mut count = 0;
    for _ in 0..URGENT_PAGES_MAX {
        if counts.ready == 0 {
            break;
        }

        let page = bridge.cluster.list(&query).await?;
        let found = page.jobs.iter().filter(|job| job.priority < URGENT_BELOW).count();
        count += found as u64;
        query.after = page.next;
        if found < page.jobs.len() || query.after.is_none() {
            break;
        }
    }
    Ok(count)
}

pub async fn server_stats(bridge: &BridgeState) -> CommandResult {
    let queues = queues(bridge).await?;
    let stats = bridge.cluster.request(ShowStats).send().await.map_err(BackendError::from)?;
    let counts =
        queues.queues.iter().map(TubeJobCounts::from_queue).fold(TubeJobCounts::default(), TubeJobCounts::plus);

    let mut yaml = YamlWriter::new();
    yaml.add_job_counts(count_urgent(bridge, counts, None).await?, counts);
    for (name, verb) in COUNTED_COMMANDS {
        yaml.add(format_args!("cmd-{name}"), bridge.counters.command_count(verb));
    }

    let timeouts = {
        let mut reservations = bridge.reservations();
        reservations.expire_all();
        reservations.timeouts
    };
    yaml.add("job-timeouts", timeouts);
    yaml.add("total-jobs", stats.totals.submitted);
    yaml.add("max-job-size", bridge.options.job_bytes_max);
    yaml.add("current-tubes", bridge.tubes().update(&queues).len());
    add_client_stats(&mut yaml, bridge);
    add_process_stats(&mut yaml, bridge);
    Ok(yaml.into_response())
}

fn add_client_stats(yaml: &mut YamlWriter, bridge: &BridgeState) {
    let counters = &bridge.counters;
    yaml.add("current-connections", counters.connections.get());
    yaml.add("current-producers", counters.producers.get());
    yaml.add("current-workers", counters.workers.get());
    yaml.add("current-waiting", counters.waiting.get());
    yaml.add("total-connections", counters.sessions.load(Ordering::Relaxed));
}

/// Adds process statistics. The binlog fields are placeholders, because the cluster has no beanstalkd binlog.
fn add_process_stats(yaml: &mut YamlWriter, bridge: &BridgeState) {
    yaml.add("pid", std::process::id());
    yaml.add_text("version", VERSION);
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let seconds = |time: nix::sys::time::TimeVal| format!("{}.{:06}", time.tv_sec(), time.tv_usec());
        yaml.add("rusage-utime", seconds(usage.user_time()));
        yaml.add("rusage-stime", seconds(usage.system_time()));
    }
    yaml.add("uptime", bridge.started.elapsed().as_secs());

    for (name, value) in [
        ("oldest-index", 0),
        ("current-index", 0),
        ("records-migrated", 0),
        ("records-written", 0),
        ("max-size", 10 << 20),
    ] {
        yaml.add(format_args!("binlog-{name}"), value);
    }

    yaml.add("draining", bridge.is_draining.load(Ordering::Relaxed));
    yaml.add("id", format_args!("{:016x}", bridge.id));
    yaml.add_text("hostname", &uname_field("hostname"));
    yaml.add_text("os", &uname_field("version"));
    yaml.add_text("platform", std::env::consts::ARCH);
}

/// Reads a `uname` field without calling into C.
fn uname_field(name: &str) -> String {
    fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap_or_default().trim_end().to_owned()
}

pub async fn job_stats(bridge: &BridgeState, id: u64) -> CommandResult {
    let job = bridge.cluster.job(id, JOB_FIELDS).await?.ok_or(NOT_FOUND)?;
    let state = BeanstalkState::of(&job).ok_or(NOT_FOUND)?;
    let ttr = ttr(job.lease_ms, JobMeta::of(&job));
    let now_ms = Clock::system().wall_ms();
    let (reservation, note) = {
        let reservations = bridge.reservations();
        (reservations.find(job.id).cloned(), reservations.notes.get(job.id))
    };

    let mut yaml = YamlWriter::new();
    yaml.add("id", id);
    yaml.add_text("tube", &job.queue);
    yaml.add("state", state.name());
    yaml.add("pri", job.priority.clamp(0, u32::MAX.into()));
    yaml.add("age", now_ms.saturating_sub(job.received_at.unwrap_or(0)) / 1_000);
    yaml.add("delay", delay_s(&job, note, state));
    yaml.add("ttr", ttr.as_secs());

    let left_s = match state {
        BeanstalkState::Reserved => {
            // This gateway knows the exact deadline only for its own reservations.
            let estimate_s = (job.changed_at.unwrap_or(0) + ttr.as_millis() as u64).saturating_sub(now_ms) / 1_000;
            reservation.as_ref().map_or(estimate_s, |own| (own.expires_at() - Instant::now()).as_secs())
        }
        BeanstalkState::Delayed => job.ready_at.unwrap_or(0).saturating_sub(now_ms) / 1_000,
        BeanstalkState::Ready | BeanstalkState::Buried => 0,
    };
    yaml.add("time-left", left_s);

    yaml.add("file", 0);
    // The cluster may not have received the job's `start` request yet.
    yaml.add("reserves", reservation.map_or(0, |own| own.reserves).max(job.attempts.into()));
    yaml.add("timeouts", job.lost);
    yaml.add("releases", u64::from(job.releases).saturating_sub(note.abandoned));
    yaml.add("buries", job.buries);
    yaml.add("kicks", job.kicks);
    Ok(yaml.into_response())
}

/// The delay with which the job was put, or last released.
fn delay_s(job: &JobRecord, note: JobStats, state: BeanstalkState) -> u64 {
    match (state, job.ready_at) {
        (BeanstalkState::Delayed, Some(ready_at)) => {
            (ready_at.saturating_sub(job.changed_at.unwrap_or(0)) + 500) / 1_000
        }
        _ => note.delay_s.or(JobMeta::of(job).delay).unwrap_or(0).into(),
    }
}
