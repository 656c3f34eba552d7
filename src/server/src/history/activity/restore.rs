//! Reconstructs the latest attempts of queues with retrying jobs from the replicated state.
//!
//! A node that has missed entries can become the leader, and must then report the same failing queues as its
//! predecessor.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use raftq_core::{State, query::jobs::LiveJobFilter};
use raftq_raft::StateView;
use raftq_types::{
    ids::JobId,
    job::{JobState, Status},
};

use super::recent::{ATTEMPTS_MAX, AttemptSource, EndedAttempt, RecentAttempts};
use crate::views::jobs::select::{IdCursor, JobSelector};

/// Only the queues with the most retrying jobs are restored.
const QUEUES_MAX: usize = 50;
/// How many delayed jobs per queue are examined to find the retrying ones.
const EXAMINED_MAX: usize = 20_000;

/// This reads rows, so call it on a blocking thread.
pub fn restore_recent_attempts(view: &StateView, recent: &mut RecentAttempts) {
    let counts = view.with_state(|reading| reading.state().state_counts());
    let mut queues: Vec<_> = counts.into_iter().filter(|(_, counts)| counts[JobState::Retrying] > 0).collect();
    queues.sort_by_key(|(_, counts)| Reverse(counts[JobState::Retrying]));
    for (queue, _) in queues.into_iter().take(QUEUES_MAX) {
        let mut attempts = view.with_state(|reading| failures(reading.state(), &queue));
        attempts.extend(successes(view, &queue));
        let mut by_source: BTreeMap<AttemptSource, Vec<EndedAttempt>> = BTreeMap::new();
        for (kind, attempt) in attempts {
            AttemptSource::all_of(&queue, &kind).for_each(|source| by_source.entry(source).or_default().push(attempt));
        }
        by_source.into_iter().for_each(|(source, attempts)| recent.restore(source, attempts));
    }
}

fn failures(state: &State, queue: &str) -> Vec<(Arc<str>, EndedAttempt)> {
    let delayed = LiveJobFilter { queue: Some(queue), status: Some(Status::Delayed) };
    let jobs = state.ids_before(delayed, JobId(u64::MAX), EXAMINED_MAX).into_iter().filter_map(|id| state.job(id));
    let retrying = jobs.filter(|job| job.state() == JobState::Retrying);
    let ended = retrying.filter_map(|job| Some((job, job.current_op().runs().ended_at.time()?)));
    ended
        .map(|(job, at)| (job.current_op().kind.clone(), EndedAttempt { at: at.0, job: job.id, has_failed: true }))
        .collect()
}

fn successes(view: &StateView, queue: &Arc<str>) -> Vec<(Arc<str>, EndedAttempt)> {
    let statuses = [Status::Success].into();
    let selector = JobSelector { statuses, queue: Some(queue.to_string()), ..JobSelector::default() };
    let newest = selector.page(view, IdCursor::Before(JobId(u64::MAX)), ATTEMPTS_MAX, &[]).jobs;
    let ended = newest.iter().filter_map(|details| Some((&details.job, details.job.ended_at.time()?)));
    ended
        .map(|(job, at)| (job.current_op().kind.clone(), EndedAttempt { at: at.0, job: job.id, has_failed: false }))
        .collect()
}
