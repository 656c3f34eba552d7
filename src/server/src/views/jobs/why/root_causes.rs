//! Follows a job's dependencies upstream to the jobs that hold up the whole chain.

use std::collections::{BTreeSet, VecDeque};

use raftq_api::{Field, RootCauseView};
use raftq_core::{State, rows::RowReader};
use raftq_types::{ids::JobId, job::Job};

use super::obstacles::{self, Obstacle};
use crate::views::{jobs::read, redaction::Redaction};

const VISITED_MAX: usize = 100_000;
/// How many jobs have their awaited groups searched. Each search scans the suspended jobs.
const GROUP_SEARCHES_MAX: usize = 20;
const REPORTED_MAX: usize = 20;

/// Returns the jobs that `id` waits for, directly or indirectly, and that wait for no other job. Jobs that need
/// intervention come first. The search enters a group only through its suspended members, and stops at jobs that the
/// token cannot see.
pub fn find(state: &State, rows: &dyn RowReader, id: JobId, redaction: &Redaction) -> Vec<RootCauseView> {
    let (mut visited, mut pending) = (BTreeSet::from([id]), VecDeque::from([id]));
    let (mut roots, mut group_searches): (Vec<&Job>, usize) = (Vec::new(), 0);
    while visited.len() < VISITED_MAX
        && let Some(current) = pending.pop_front()
    {
        let mut blockers = state.blocked_by(current);
        if group_searches < GROUP_SEARCHES_MAX && awaits_group(state, current) {
            group_searches += 1;
            blockers.extend(state.buried_in_awaited_groups(current));
        }
        blockers.retain(|blocker| state.job(*blocker).is_some_and(|job| redaction.is_job_visible(rows, job)));
        if blockers.is_empty() && current != id {
            roots.extend(state.job(current));
        }
        pending.extend(blockers.into_iter().filter(|blocker| visited.insert(*blocker)));
    }
    roots.sort_unstable_by_key(|job| (!job.awaits_retry(), job.wait.suspension.is_none(), job.id));
    roots.into_iter().take(REPORTED_MAX).filter_map(|job| describe(state, rows, job, redaction)).collect()
}

fn awaits_group(state: &State, id: JobId) -> bool {
    state.dependencies(id).iter().any(|dependency| dependency.is_pending() && dependency.group_position().is_some())
}

fn describe(state: &State, rows: &dyn RowReader, job: &Job, redaction: &Redaction) -> Option<RootCauseView> {
    let mut parts = read::read_live_job(state, job.id, &[Field::WaitReasons])?;
    redaction.redact_blockers(rows, &mut parts);
    parts.wait_reasons.extend(obstacles::collect(state, job).iter().map(Obstacle::to_view));
    Some(RootCauseView {
        id: job.id.0,
        status: job.status().name().to_owned(),
        suspended: job.wait.suspension,
        wait_reasons: parts.wait_reasons,
    })
}
