//! Follows a job's dependencies, and the children of its steps, to the jobs that hold up the whole chain.

use std::collections::{BTreeSet, VecDeque};

use raftq_api::{Field, RootCauseView};
use raftq_core::{State, rows::RowReader};
use raftq_types::{
    ids::JobId,
    job::{Job, Status},
};

use super::obstacles::{self, Obstacle};
use crate::views::{jobs::read, redaction::Redaction, stepwise::Stepwise};

const VISITED_MAX: usize = 100_000;
/// How many jobs have their awaited groups searched. Each search scans the suspended jobs.
const GROUP_SEARCHES_MAX: usize = 20;
const REPORTED_MAX: usize = 20;

#[derive(Debug, Default)]
pub struct RootCauses {
    pub listed: Vec<RootCauseView>,
    /// Whether the search reached a limit, so that it may have missed the job that needs intervention.
    pub is_partial: bool,
}

/// Returns the jobs that `id` waits for, directly or indirectly, and that wait for no other job. Jobs that need
/// intervention come first. The search enters a group only through its suspended members, and stops at jobs that the
/// token cannot see.
pub fn find(view: &impl Stepwise, id: JobId, redaction: &Redaction) -> RootCauses {
    let mut visited = BTreeSet::from([id]);
    let mut pending = VecDeque::from([id]);
    let mut roots = Vec::new();
    let mut group_searches = 0;

    view.repeat(|state, rows| {
        let current = pending.pop_front()?;
        let mut blockers = state.blocked_by(current);
        if awaits_group(state, current) {
            group_searches += 1;
            if group_searches <= GROUP_SEARCHES_MAX {
                blockers.extend(state.suspended_in_awaited_groups(current));
            }
        }
        blockers.extend(stalled_children(state, current));
        blockers.retain(|blocker| state.job(*blocker).is_some_and(|job| redaction.is_job_visible(rows, job)));

        if blockers.is_empty() && current != id {
            roots.extend(state.job(current).map(|job| (!job.awaits_retry(), job.wait.suspension.is_none(), job.id)));
        }
        pending.extend(blockers.into_iter().filter(|blocker| visited.insert(*blocker)));
        (visited.len() < VISITED_MAX).then_some(())
    });

    let has_skipped_suspended = group_searches > 0 && view.step(|state, _| state.is_suspended_search_partial());
    roots.sort_unstable();
    roots.truncate(REPORTED_MAX);
    RootCauses {
        listed: view.select(roots, |state, rows, (_, _, id)| describe(state, rows, state.job(id)?, redaction)),
        is_partial: !pending.is_empty() || group_searches > GROUP_SEARCHES_MAX || has_skipped_suspended,
    }
}

/// Returns the children that a suspended job waits for, except for those that are running or only wait for their turn.
/// Queued children of the same kind and shape wait for the same reasons, so the first represents the others.
fn stalled_children(state: &State, id: JobId) -> Vec<JobId> {
    if !state.job(id).is_some_and(|job| job.awaits_steps() && job.status() == Status::Blocked) {
        return Vec::new();
    }
    let mut examined = BTreeSet::new();
    let children = state.awaited_children(id).take(VISITED_MAX).filter_map(|child| state.job(child.id));
    let stalled = children.filter(|child| match child.status() {
        Status::Queued => {
            examined.insert((child.current_op().kind.clone(), child.shape.clone()))
                && !state.wait_reasons(child.id).is_empty()
        }
        _ => child.lease().is_none(),
    });
    stalled.map(|child| child.id).collect()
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
        state: Some(job.state().into()),
    })
}
