//! The node and queue metrics served at `/metrics`. Request metrics are counted where the requests are served.

mod attempts;
mod health;
pub mod memory;
mod overload;
mod prometheus;
mod queues;
mod settings;

use std::collections::BTreeMap;

use raftq_api::HealthProblemView;
use raftq_common::{
    os::stderr,
    tls::{ActiveCertificate, TlsPorts},
};
use raftq_raft::{MemberStatus, Node, RaftRole, RaftStatus, StateView};
use raftq_types::{
    access::AuthMode,
    fail_reason,
    ids::WallMs,
    job::Status as JobStatus,
    schedule::{NextSlot, Schedule},
};

use super::views::{
    cluster::is_insecure, health::failing::FailingQueue, queues::schedules::is_in_scope, read_scope::ReadScope,
};
use crate::{
    history::activity::{SeriesCounters, SeriesKey},
    waiters::{EventLog, Waiters},
};

pub use overload::OverloadCounter;
pub use prometheus::PrometheusWriter;

/// The parts of a node that metrics are collected from.
pub struct MetricSources<'a> {
    pub node: &'a Node,
    pub waiters: &'a Waiters,
    pub tls: &'a TlsPorts,
    /// Whether clients need a token.
    pub auth: AuthMode,
    pub attempts: &'a BTreeMap<SeriesKey, SeriesCounters>,
    pub failing: &'a [FailingQueue],
    /// The result of the health check. Empty unless this node is the leader.
    pub problems: &'a [HealthProblemView],
}

/// Writes the metrics. `view` is `None` if the state can't be read right now.
pub fn write(
    sources: &MetricSources<'_>,
    view: Option<&StateView>,
    scope: Option<&ReadScope>,
    text: &mut PrometheusWriter,
) {
    let MetricSources { node, waiters, tls, auth, attempts, failing, problems } = *sources;
    health::write_problems(problems, text);
    write_replication(node, auth, text);

    if let Some(view) = view {
        write_jobs(view, text);
        let now = WallMs(node.clock().wall_ms());
        view.query(|reading| settings::SettingsSample::collect(reading.state(), now, scope)).write(text);
        write_queues_and_workers(view, now, scope, text);
        write_schedules(view, scope, text);
        let (counts, others) =
            view.query(|reading| (reading.state().state_counts(), reading.state().other_state_counts()));
        queues::write_states(counts, others, scope, text);
        view.query(|reading| attempts::write_suspected_gpus(reading.state(), scope, text));
    }

    attempts::write_attempts(attempts, scope, text);
    attempts::write_failing_queues(failing, text);
    write_failure_counters(&waiters.events, text);

    if let Some(at) = node.last_backup() {
        let help = "time of the last complete backup confirmed to this node, in seconds since 1970";
        text.single("raftq_last_backup_seconds", "gauge", help, at as f64 / 1e3);
    }

    write_waiters(waiters, text);
    write_store(node, text);
    write_certificates(tls, text);
    settings::write_output_metrics(text, node.outputs().local_store());
    settings::write_process_metrics(text);
    let dropped = "log lines that this node could not write";
    text.single("raftq_log_lines_dropped_total", "counter", dropped, stderr::dropped_line_count() as f64);
}

fn write_replication(node: &Node, auth: AuthMode, text: &mut PrometheusWriter) {
    let status = node.status();
    write_role(&status, auth, text);
    write_log_indexes(&status, text);
    write_log_writes(&status, text);
    write_disk_space(&status, text);
    write_members(&status, text);
    write_clock_skew(&status, text);
}

fn write_role(status: &RaftStatus, auth: AuthMode, text: &mut PrometheusWriter) {
    // A leader that has lost its majority reports no leader, not even itself.
    let is_leader = f64::from(u8::from(status.role == RaftRole::Leader && status.leader.is_some()));
    let has_leader = f64::from(u8::from(status.leader.is_some()));
    let is_open = f64::from(u8::from(is_insecure(status, auth)));

    text.single("raftq_is_leader", "gauge", "1 on the leader", is_leader);
    text.single("raftq_has_leader", "gauge", "1 if this node knows a leader", has_leader);
    text.single("raftq_insecure", "gauge", "1 if other machines can connect without TLS or without a token", is_open);
    text.single("raftq_term", "gauge", "election term; increases with each leader change", status.term as f64);
}

fn write_log_indexes(status: &RaftStatus, text: &mut PrometheusWriter) {
    let purged = status.purged.unwrap_or(0);
    let snapshot = status.snapshot.unwrap_or(0);

    text.single("raftq_applied_index", "gauge", "last entry applied here", status.applied as f64);
    text.single("raftq_committed_index", "gauge", "last entry known to be committed", status.committed as f64);
    text.single("raftq_last_log_index", "gauge", "last entry in the log here", status.last_log as f64);
    text.single("raftq_log_purged_index", "gauge", "last entry no longer in the log", purged as f64);
    text.single("raftq_snapshot_index", "gauge", "last entry in the newest snapshot", snapshot as f64);
}

fn write_log_writes(status: &RaftStatus, text: &mut PrometheusWriter) {
    text.family("raftq_log_sync_seconds", "summary", "time to make a batch of log entries durable");
    text.sample("raftq_log_sync_seconds_sum", "", status.sync.total_micros as f64 / 1e6);
    text.sample("raftq_log_sync_seconds_count", "", status.sync.count as f64);

    let slowest_s = status.sync.max_micros as f64 / 1e6;
    text.single("raftq_log_sync_max_seconds", "gauge", "duration of the slowest log sync", slowest_s);

    text.family("raftq_entry_requests", "summary", "requests per log entry proposed by this node");
    text.sample("raftq_entry_requests_sum", "", status.proposed_requests as f64);
    text.sample("raftq_entry_requests_count", "", status.proposed_entries as f64);
}

fn write_disk_space(status: &RaftStatus, text: &mut PrometheusWriter) {
    text.single("raftq_disk_free_bytes", "gauge", "free space on the disk of data_dir", status.disk.free as f64);
    let help = "new jobs are rejected if a majority of the nodes has less free space";
    text.single("raftq_disk_low_bytes", "gauge", help, status.disk.low as f64);
}

fn write_members(status: &RaftStatus, text: &mut PrometheusWriter) {
    text.family("raftq_member_lag", "gauge", "entries that a member is missing; reported by the leader");
    for member in &status.members {
        if let Some(lag) = member.lag {
            text.sample("raftq_member_lag", &format!("member=\"{}\"", member.id), lag as f64);
        }
    }

    // A leader without a majority may already have been replaced. It reports no leader, and its view of the members is
    // skipped.
    let is_leader = status.role == RaftRole::Leader && status.leader.is_some();
    let members = if is_leader { status.members.as_slice() } else { &[] };

    text.family("raftq_member_reachable", "gauge", "1 if a member responds to the leader; reported by the leader");
    write_member_flags("raftq_member_reachable", members, |member| member.reachable, text);
    text.family("raftq_member_healthy", "gauge", "1 if a member responds and stores entries; reported by the leader");
    write_member_flags("raftq_member_healthy", members, |member| member.healthy, text);
}

fn write_member_flags(
    name: &str,
    members: &[MemberStatus],
    flag: fn(&MemberStatus) -> Option<bool>,
    text: &mut PrometheusWriter,
) {
    for member in members {
        if let Some(value) = flag(member) {
            text.sample(name, &format!("member=\"{}\"", member.id), f64::from(u8::from(value)));
        }
    }
}

fn write_certificates(ports: &TlsPorts, text: &mut PrometheusWriter) {
    let ends = "expiry time of an active certificate, in seconds since 1970";
    text.family("raftq_certificate_expires_seconds", "gauge", ends);
    for ActiveCertificate { purpose, ends, .. } in ports.certificates() {
        text.sample("raftq_certificate_expires_seconds", &format!("use=\"{purpose}\""), ends as f64);
    }
    let failed = f64::from(u8::from(ports.has_reload_failed()));
    text.single("raftq_certificate_reload_failed", "gauge", "1 while new certificates can't be used", failed);
}

/// A leader whose clock is off submits no scheduled jobs and triggers nothing else by wall time.
fn write_clock_skew(status: &RaftStatus, text: &mut PrometheusWriter) {
    text.family(
        "raftq_wall_clock_ahead_seconds",
        "gauge",
        "offset of a member's wall clock from the majority; reported by the leader",
    );
    for member in &status.members {
        if let Some(ahead_ms) = member.clock_ahead_ms {
            let labels = format!("member=\"{}\"", member.id);
            text.sample("raftq_wall_clock_ahead_seconds", &labels, ahead_ms as f64 / 1e3);
        }
    }
}

fn write_jobs(view: &StateView, text: &mut PrometheusWriter) {
    let (counts, totals, pool) = view.with_state(|reading| {
        (reading.state().status_counts(), *reading.state().counters(), reading.state().pool_running())
    });

    text.family("raftq_jobs", "gauge", "live jobs by status");
    for (status, count) in JobStatus::ALL.into_iter().zip(counts).filter(|(status, _)| !status.is_final()) {
        text.sample("raftq_jobs", &format!("status=\"{}\"", status.name()), count as f64);
    }

    text.family("raftq_jobs_ended_total", "counter", "finished jobs by status");
    let ended = [("success", totals.ends.success), ("error", totals.ends.error), ("canceled", totals.ends.canceled)];
    for (status, count) in ended {
        text.sample("raftq_jobs_ended_total", &format!("status=\"{status}\""), count as f64);
    }

    text.single("raftq_jobs_submitted_total", "counter", "job IDs assigned", totals.last_job.0 as f64);
    text.single("raftq_leases_granted_total", "counter", "leases granted", totals.last_lease.0 as f64);
    text.single("raftq_pool_running", "gauge", "jobs that the built-in pool holds", pool as f64);
}

fn write_queues_and_workers(view: &StateView, now: WallMs, scope: Option<&ReadScope>, text: &mut PrometheusWriter) {
    let (mut queues, workers, troubled_workers, workers_losing_output) = view.query(|reading| {
        let state = reading.state();
        (
            queues::sample_queues(state, now.0),
            queues::count_workers(state, now.0),
            queues::count_unhealthy(state),
            queues::count_losing_output(state),
        )
    });
    queues.retain(|queue| scope.is_none_or(|scope| scope.includes_queue(&queue.name)));
    queues::write_queues(&queues, text);
    queues::write_workers(workers, text);
    queues::write_unhealthy(troubled_workers, text);
    queues::write_losing_output(workers_losing_output, text);
}

/// One sample for each schedule: their number is limited, and an alert is about one schedule.
fn write_schedules(view: &StateView, scope: Option<&ReadScope>, text: &mut PrometheusWriter) {
    let known = view.query(|reading| {
        let known = reading.state().schedules().all().iter();
        let known = known.filter(|(name, _)| scope.is_none_or(|scope| is_in_scope(&**reading.rows(), name, scope)));
        known
            .map(|(name, schedule)| (PrometheusWriter::label("schedule", name), ScheduleSample::new(schedule)))
            .collect::<Vec<_>>()
    });

    let paused = known.iter().filter(|(_, sample)| sample.paused).count();
    text.family("raftq_schedules", "gauge", "schedules by whether they are paused");
    text.sample("raftq_schedules", "state=\"active\"", (known.len() - paused) as f64);
    text.sample("raftq_schedules", "state=\"paused\"", paused as f64);

    text.family("raftq_schedule_slots_total", "counter", "schedule occurrences by whether they submitted a job");
    for (label, sample) in &known {
        for (outcome, count) in [("submitted", sample.submitted), ("skipped", sample.skipped)] {
            let labels = format!("{label},outcome=\"{outcome}\"");
            text.sample("raftq_schedule_slots_total", &labels, count as f64);
        }
    }

    text.family("raftq_schedule_next_slot_seconds", "gauge", "when the next slot is due, in seconds since 1970");
    for (label, sample) in &known {
        if let Some(WallMs(next)) = sample.next {
            text.sample("raftq_schedule_next_slot_seconds", label, next as f64 / 1e3);
        }
    }
}

struct ScheduleSample {
    paused: bool,
    submitted: u64,
    skipped: u64,
    next: Option<WallMs>,
}

impl ScheduleSample {
    fn new(schedule: &Schedule) -> Self {
        let next = match schedule.next {
            NextSlot::Slot(slot) => Some(slot),
            NextSlot::Unplanned | NextSlot::Never => None,
        };
        Self { paused: schedule.paused, submitted: schedule.submitted, skipped: schedule.skipped, next }
    }
}

/// Writes the losses that this node has observed since it started.
fn write_failure_counters(events: &EventLog, text: &mut PrometheusWriter) {
    let losses = events.failure_counters();
    let expired = "leases that expired since this node started";
    text.single("raftq_leases_expired_total", "counter", expired, losses.leases_expired as f64);
    let help = "jobs that failed permanently since this node started, by reason";
    text.family("raftq_jobs_given_up_total", "counter", help);
    for reason in fail_reason::TERMINAL_REASONS {
        let count = losses.given_up.get(reason).copied().unwrap_or(0);
        text.sample("raftq_jobs_given_up_total", &format!("reason=\"{reason}\""), count as f64);
    }
}

fn write_waiters(waiters: &Waiters, text: &mut PrometheusWriter) {
    text.single("raftq_waiting_claims", "gauge", "claims that wait for work here", waiters.claims.count() as f64);
    text.single(
        "raftq_waiting_for_jobs",
        "gauge",
        "requests that wait for a job to change",
        (waiters.jobs.count() + waiters.settled_jobs.count() + waiters.lists.count()) as f64,
    );
}

fn write_store(node: &Node, text: &mut PrometheusWriter) {
    let usage = node.store_usage();
    text.family("raftq_store_memory_bytes", "gauge", "memory used by the state store");
    for (part, bytes) in [("rows", usage.memtable_bytes), ("cache", usage.cache_bytes), ("indexes", usage.index_bytes)]
    {
        text.sample("raftq_store_memory_bytes", &format!("of=\"{part}\""), bytes as f64);
    }
    let files = "level 0 files awaiting compaction; writes slow down at 20";
    text.single("raftq_store_level_0_files", "gauge", files, usage.level_0_files as f64);
    let due = "bytes that compaction has yet to rewrite";
    text.single("raftq_store_compaction_due_bytes", "gauge", due, usage.compaction_bytes_due as f64);
}
