//! Rejects children that their parent must not wait for: jobs that wait for the parent, and jobs that the parent's
//! submitter cannot see. Only a dependency or a unique key can lead to such a job.

use std::cell::LazyCell;

use raftq_types::{
    command::BatchItem,
    ids::JobId,
    job::{Depends, JobRef, OnConflict, Spec},
    refusal::{Constraint, Refusal, StateCause},
};

use crate::{
    commands::submit::depend::stored_statuses,
    context::ApplyContext,
    query::{once, waiters::Waiters},
};

/// An error includes the position of the rejected job.
pub fn check(context: &ApplyContext, parent: JobId, jobs: &[BatchItem]) -> Result<(), (usize, Refusal)> {
    let waiters = LazyCell::new(|| Waiters::of(context.state, parent));
    for (position, spec) in jobs.iter().enumerate().filter_map(|(position, job)| Some((position, job.as_ref().ok()?))) {
        let holder = key_holder(context, spec);
        if holder.is_some_and(|id| !context.view().is_visible(id)) {
            return Err((position, StateCause::UniqueKeyTaken.into()));
        }
        if holder.is_some_and(|id| waiters.jobs.contains(&id)) {
            return Err((position, Constraint::WaitCycle.at("unique")));
        }

        let waits_for_parent = |depends: &Depends| match &depends.on {
            JobRef::Id(id) => waiters.jobs.contains(&context.follow_continuations(context.view().current_input(*id))),
            JobRef::Group(name) if stored_statuses(context, depends).is_empty() => waiters.groups.contains_key(name),
            JobRef::Group(name) => {
                let batches = context.state.batches_for(context.rows, name, spec.submitted_by.as_deref());
                batches.iter().any(|batch| waiters.batches.contains_key(&batch.id))
            }
            JobRef::Back(_) | JobRef::Named(_) => false,
        };
        if spec.ops.iter().flat_map(|op| &op.depends).any(waits_for_parent) {
            return Err((position, Constraint::WaitCycle.at("depends")));
        }
    }
    Ok(())
}

/// Returns the existing job that a submission of this spec can find.
fn key_holder(context: &ApplyContext, spec: &Spec) -> Option<JobId> {
    let state = &*context.state;
    let succeeded = || once::find_completed(&state.changes, context.rows, state.level, spec);
    let live = state.indexes.job_with_unique_key(spec.unique.as_ref()?);
    live.or_else(|| (spec.on_conflict == Some(OnConflict::SkipSucceeded)).then(succeeded)?)
}
