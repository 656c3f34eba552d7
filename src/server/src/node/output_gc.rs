//! Background maintenance of the output store: eviction, deletion of obsolete output, and second copies.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use raftq_core::rows::{RowReader, TypedRows, keys};
use raftq_output::{AttemptId, IoClass, JobGroup, OutputStore};
use raftq_raft::{Node, cache_size};
use raftq_types::{
    ids::{JobId, LeaseId},
    limits::ATTEMPTS_KEPT,
};
use tokio::time::{Instant, sleep, timeout};

/// Shorter than the interval at which the leader checks free space, so that eviction usually comes first.
const EVICT_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two batches of deleted jobs, in which writes get the disk.
const CLEANUP_PAUSE: Duration = Duration::from_millis(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between two batches of copy checks, which leaves the disks time for other work.
const BATCH_PAUSE: Duration = Duration::from_millis(100);
const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(10);
const RETRY_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Periodic work that visits every run waits this long per run, so its share of the time stays small on a large store.
const INTERVAL_PER_RUN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// A worker that is alive sends the end of a finished attempt sooner than this.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// How long a graceful stop may copy output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// The part of [`FLUSH_TIMEOUT`] for output in transit, and the part for copies that were verified earlier.
const FLUSH_STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// During a stop, a finished attempt that receives nothing for this long is complete.
const FLUSH_IDLE: Duration = Duration::from_millis(250);

/// Logs a persistent error once per [`WARNING_INTERVAL`].
#[derive(Default)]
struct ThrottledWarning {
    logged_at: Option<Instant>,
}

impl ThrottledWarning {
    fn report(&mut self, result: io::Result<()>) {
        if let Err(error) = result
            && self.logged_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            self.logged_at = Some(Instant::now());
            tracing::warn!(%error, "cannot clean up old output");
        }
    }
}

/// Moves the output of a previous cluster aside, because a new cluster reuses its job IDs.
pub async fn quarantine(node: &Node) {
    match store(node).run_blocking(IoClass::Background, OutputStore::quarantine).await {
        Ok(None) => {}
        Ok(Some(place)) => tracing::warn!(
            place = %place.display(),
            "moved the output of a previous cluster aside; delete it, or copy it back after a restore"
        ),
        Err(error) => {
            tracing::error!(%error, "cannot move the output of a previous cluster aside; new jobs may show it as theirs");
        }
    }
}

/// Deletes output that is obsolete or exceeds a limit. Never returns.
pub async fn clean_up(node: Node) {
    store(&node).limit_memory(cache_size::output_index_bytes());
    // Separate loops, so that a long sweep does not delay eviction.
    tokio::join!(evict(&node), sweep(&node));
}

/// Verifies and creates second copies. Never returns.
pub async fn replicate(node: Node) {
    let outputs = store(&node);
    let cluster = node.outputs();
    let mut members = BTreeSet::new();
    let mut retried_at = Instant::now();

    loop {
        let current_members = cluster.other_members();
        let unreplicated = outputs.unreplicated_count();
        let is_retry_due = unreplicated > 0 && retried_at.elapsed() >= interval(unreplicated, RETRY_INTERVAL_MIN);
        if current_members != members || is_retry_due {
            outputs.recheck_unreplicated(&current_members);
            members = current_members;
            retried_at = Instant::now();
        }

        let has_more = cluster.replicate().await;
        sleep(if has_more { BATCH_PAUSE } else { POLL_INTERVAL }).await;
    }
}

/// Copies outstanding output to other members before a graceful stop. Does not wait for members that are down.
pub async fn flush(node: &Node) {
    let outputs = store(node);
    let cluster = node.outputs();
    let copy_due_runs = || async { while cluster.replicate().await {} };
    let flush = async {
        _ = timeout(FLUSH_STEP_TIMEOUT, close_finished_runs(node)).await;
        outputs.recheck_unreplicated(&cluster.other_members());
        copy_due_runs().await;
        outputs.recheck_all();
        _ = timeout(FLUSH_STEP_TIMEOUT, copy_due_runs()).await;
    };
    _ = timeout(FLUSH_TIMEOUT, flush).await;

    let count = outputs.unreplicated_count();
    if count > 0 && !cluster.other_members().is_empty() {
        tracing::info!(count, "stopping with outputs that have no verified second copy; keep this data directory");
    }
}

async fn evict(node: &Node) {
    let outputs = store(node);
    let mut warnings = ThrottledWarning::default();
    loop {
        sleep(if outputs.has_deleted_jobs() { CLEANUP_PAUSE } else { EVICT_INTERVAL }).await;
        if outputs.attempt_count() > 0 || outputs.has_deleted_jobs() {
            let now_ms = node.clock().real_wall_ms();
            // Deleted jobs first, because their files may free enough space.
            let eviction_task = outputs.run_blocking(IoClass::Write, move |files| {
                files.clean_up_deleted_jobs().and(files.enforce_limits(now_ms))
            });
            warnings.report(eviction_task.await);
        }
    }
}

async fn sweep(node: &Node) {
    let outputs = store(node);
    let mut warnings = ThrottledWarning::default();
    let mut swept_at: Option<Instant> = None;

    loop {
        let is_due = swept_at.is_none_or(|at| at.elapsed() >= interval(outputs.attempt_count(), SWEEP_INTERVAL_MIN));
        if outputs.take_sweep_request() || is_due {
            let now_ms = node.clock().real_wall_ms();
            warnings.report(outputs.run_blocking(IoClass::Background, move |files| files.scan(now_ms)).await);
            drop(outputs.take_changed_jobs());
            for group in outputs.groups() {
                warnings.report(remove_obsolete_in(node, group).await);
            }
            outputs.recheck_all();
            swept_at = Some(Instant::now());
        }

        warnings.report(close_idle_runs(node, ABANDONED_AFTER).await);
        warnings.report(remove_obsolete(node, outputs.take_changed_jobs()).await);
        sleep(POLL_INTERVAL).await;
    }
}

async fn remove_obsolete_in(node: &Node, group: JobGroup) -> io::Result<()> {
    let jobs = store(node).run_blocking(IoClass::Background, move |files| files.list_jobs(group)).await?;
    remove_obsolete(node, jobs).await
}

/// Deletes the output of deleted `jobs`, and attempts that their job no longer records.
async fn remove_obsolete(node: &Node, jobs: BTreeSet<JobId>) -> io::Result<()> {
    if jobs.is_empty() {
        return Ok(());
    }

    let outputs = store(node);
    let rows = node.with_state(|reading| Arc::clone(reading.rows()));
    let removal = outputs.run_blocking(IoClass::Background, move |files| {
        let Some(counters) = rows.read(keys::Counters) else { return Ok(()) };

        let mut removed = Ok(());
        // This node may not have applied the newest jobs yet.
        for job in jobs.into_iter().filter(|job| *job <= counters.last_job) {
            if rows.read(keys::Spec(job)).is_none() {
                removed = removed.and(files.remove_job(job));
                continue;
            }

            let recorded = recorded_leases(&*rows, job);
            // Saves listing the files of almost every job.
            if recorded.len() >= ATTEMPTS_KEPT as usize {
                removed = removed.and(files.remove_attempts(job, |lease| is_superseded(lease, &recorded)));
            }
        }
        removed
    });
    removal.await
}

fn recorded_leases(rows: &dyn RowReader, job: JobId) -> Vec<LeaseId> {
    rows.scan_prefix(keys::Attempt(job, 0, 0)).map_all(|_, attempt| attempt.lease)
}

/// Whether newer attempts have replaced the record of this one. A lease above all recorded ones may still be running.
fn is_superseded(lease: LeaseId, recorded: &[LeaseId]) -> bool {
    recorded.len() >= ATTEMPTS_KEPT as usize
        && !recorded.contains(&lease)
        && recorded.iter().any(|newer| *newer > lease)
}

/// Waits for the last pieces of attempts that have just finished.
async fn close_finished_runs(node: &Node) {
    while !finished_open_runs(node).is_empty() {
        drop(close_idle_runs(node, FLUSH_IDLE).await);
        sleep(FLUSH_IDLE / 10).await;
    }
}

/// Closes the runs of finished attempts whose sender has been silent for `idle`.
async fn close_idle_runs(node: &Node, idle: Duration) -> io::Result<()> {
    let outputs = store(node);
    for (run, silence) in finished_open_runs(node) {
        if silence >= idle {
            let close = outputs.run_blocking(IoClass::Write, move |files| {
                files.close_attempt(run);
                Ok(())
            });
            close.await?;
        }
    }
    Ok(())
}

/// Returns the open runs whose lease is no longer active, each with the time since its last piece.
fn finished_open_runs(node: &Node) -> Vec<(AttemptId, Duration)> {
    let mut runs = store(node).open_attempts();
    if !runs.is_empty() {
        node.with_state(|reading| {
            let lease = |job| reading.state().job(job).and_then(|job| job.lease()).map(|lease| lease.id);
            runs.retain(|(run, _)| lease(run.job) != Some(run.lease));
        });
    }
    runs
}

fn interval(runs: usize, minimum: Duration) -> Duration {
    INTERVAL_PER_RUN.saturating_mul(u32::try_from(runs).unwrap_or(u32::MAX)).clamp(minimum, INTERVAL_MAX)
}

fn store(node: &Node) -> Arc<OutputStore> {
    Arc::clone(node.outputs().local_store())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_older_than_all_records_is_removed() {
        let recorded: Vec<LeaseId> = (11..=20).map(LeaseId).collect();
        assert_eq!([10, 11, 20, 21].map(|lease| is_superseded(LeaseId(lease), &recorded)), [true, false, false, false]);
        assert!(!is_superseded(LeaseId(10), &recorded[1..]), "no record has been replaced yet");
    }

    #[test]
    fn interval_grows_with_the_store_within_bounds() {
        assert_eq!([0, 6000, usize::MAX].map(|runs| interval(runs, SWEEP_INTERVAL_MIN).as_secs()), [10, 60, 3600]);
    }
}
