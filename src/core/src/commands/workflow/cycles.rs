//! Rejects children that their parent must not wait for: jobs that wait for the parent, and jobs that the parent's
//! submitter cannot see. Only a dependency or a unique key can lead to such a job.

use std::{cell::LazyCell, collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::BatchItem,
    ids::JobId,
    job::{JobRef, OnConflict, Spec},
    refusal::{Constraint, Refusal, StateCause},
};

use crate::{query::once, state::State, step::ApplyContext};

/// A job and everything that cannot end before it does.
#[derive(Default)]
struct Waiters {
    jobs: BTreeSet<JobId>,
    groups: BTreeSet<Arc<str>>,
}

/// An error includes the position of the rejected job.
pub fn check(step: &ApplyContext, parent: JobId, jobs: &[BatchItem]) -> Result<(), (usize, Refusal)> {
    let waiters = LazyCell::new(|| find_waiters(step.state, parent));
    for (at, spec) in jobs.iter().enumerate().filter_map(|(at, job)| Some((at, job.as_ref().ok()?))) {
        let holder = key_holder(step, spec);
        if holder.is_some_and(|id| !step.is_visible(id)) {
            return Err((at, StateCause::UniqueKeyTaken.into()));
        }
        if holder.is_some_and(|id| waiters.jobs.contains(&id)) {
            return Err((at, Constraint::WaitCycle.at("unique")));
        }
        let waits_for_parent = |on: &JobRef| match on {
            JobRef::Id(id) => waiters.jobs.contains(id),
            JobRef::Group(name) => waiters.groups.contains(name),
            JobRef::Back(_) | JobRef::Named(_) => false,
        };
        if spec.awaited().any(waits_for_parent) {
            return Err((at, Constraint::WaitCycle.at("depends")));
        }
    }
    Ok(())
}

/// Returns the existing job that a submission of this spec can find.
fn key_holder(step: &ApplyContext, spec: &Spec) -> Option<JobId> {
    let state = &*step.state;
    let succeeded = || once::find_completed(&state.changes, step.rows, state.level, spec);
    let live = state.indexes.job_with_unique_key(spec.unique.as_ref()?);
    live.or_else(|| (spec.on_conflict == Some(OnConflict::SkipSucceeded)).then(succeeded)?)
}

fn find_waiters(state: &State, id: JobId) -> Waiters {
    let (mut waiters, mut unvisited) = (Waiters::default(), vec![id]);
    while let Some(id) = unvisited.pop() {
        if !waiters.jobs.insert(id) {
            continue;
        }
        unvisited.extend(state.waits.slots_of(id).map(|(step, _)| step.job));
        unvisited.extend(state.dependencies.dependents_of(id));
        for group in state.dependencies.groups.groups_of(id) {
            waiters.groups.insert(group.clone());
            unvisited.extend(state.dependencies.groups.waiters_after(group, id));
        }
    }
    waiters
}
