//! Submits the children of steps, and retries the children of a step that a worker sends again.
//!
//! A drain accepts these jobs, because their parents could not finish otherwise.

use std::collections::BTreeSet;

use raftq_types::{
    command::BatchItem,
    ids::JobId,
    job::{JobRef, OnConflict, Status},
    refusal::Refusal,
    workflow::{Child, StepStatus},
};

use super::{cycles, orphans, record::PlannedStep, undo};
use crate::{
    commands::{requeue, submit},
    context::{ApplyContext, batches::Parent},
    rows::workflow::{StepId, StoredChild},
};

/// The children that one step must wait for.
#[derive(Default)]
pub struct AwaitedChildren {
    /// The children by index. A child that has succeeded earlier is not included.
    pub pending: Vec<(u32, Child)>,
    /// The number of children that have failed earlier and cannot run again.
    pub failed: u32,
}

/// What happens to one child of a step.
enum ChildPlan {
    Submit,
    Await(Child),
    KeepSuccess,
    KeepFailure,
}

/// Submits the jobs of all planned steps, or none of them. Returns the children of each step.
pub fn submit(
    context: &mut ApplyContext,
    parent: JobId,
    planned: &[PlannedStep],
) -> Result<Vec<AwaitedChildren>, Refusal> {
    let mut awaited: Vec<_> = planned.iter().map(|_| AwaitedChildren::default()).collect();
    if planned.iter().all(|planned| planned.jobs.is_empty()) {
        return Ok(awaited);
    }

    // The new children of all steps form one batch, so that one rejection stops them all.
    let mut jobs = Vec::new();
    let mut child_slots = Vec::new();
    let mut retried = Vec::new();

    for (step_index, planned) in planned.iter().enumerate() {
        for (index, job) in (0..).zip(planned.jobs) {
            match plan_child(context, planned, index, job) {
                ChildPlan::Submit => {
                    jobs.push(job.clone());
                    child_slots.push((step_index, index));
                }
                ChildPlan::Await(child) => {
                    if child.is_owned {
                        retried.push(child.id);
                    }
                    awaited[step_index].pending.push((index, child));
                }
                ChildPlan::KeepSuccess => {}
                ChildPlan::KeepFailure => awaited[step_index].failed += 1,
            }
        }
    }

    submit::children::check_forced_user(context, parent, &jobs)?;
    let jobs = submit::children::with_inherited_defaults(context, parent, &jobs);
    let children = context.with_submitter_of(parent, |context| {
        let children = submit_all(context, parent, &jobs)?;

        // A retry cannot be undone, so it waits until the batch is accepted.
        retry(context, &retried);
        Ok(children)
    });
    let children = children.map_err(|(at, refusal): (usize, Refusal)| {
        let (step_index, index) = child_slots[at];
        refusal.within(&format!("steps[{}].jobs[{index}]", planned[step_index].at))
    })?;

    for ((step_index, index), child) in child_slots.into_iter().zip(children) {
        awaited[step_index].pending.push((index, child));
    }
    Ok(awaited)
}

fn plan_child(context: &ApplyContext, planned: &PlannedStep, index: u32, job: &BatchItem) -> ChildPlan {
    let stored =
        planned.old.as_ref().filter(|old| !old.is_discarded).and_then(|_| context.read(planned.id.child_key(index)));
    let (child, outcome) = match stored {
        Some(StoredChild::Awaited(child)) => (child, None),
        Some(StoredChild::Ended(child, outcome)) => (child, Some(outcome)),
        Some(StoredChild::EndedWithSharedResult(..)) => return ChildPlan::KeepSuccess,
        None => return ChildPlan::Submit,
    };
    // A child can have continued after its step stopped waiting.
    let child = Child { id: context.follow_continuations(child.id), ..child };

    // The positions and names of a batch mean nothing once only a part of it is submitted.
    let refers_to_siblings = |on: &JobRef| matches!(on, JobRef::Back(_) | JobRef::Named(_));
    let awaits_siblings = job.as_ref().is_ok_and(|spec| spec.awaited().any(refers_to_siblings));
    match outcome.map(|outcome| outcome.status) {
        Some(Status::Success) => ChildPlan::KeepSuccess,
        _ if child.is_owned && !awaits_siblings && undo::has_undone(context, child.id) => ChildPlan::Submit,
        status if (child.is_owned || status.is_none()) && context.find_unchecked(child.id).is_some() => {
            ChildPlan::Await(child)
        }
        // Submitting the job again would repeat its work, because a finished job no longer holds its unique key.
        _ if is_repaired(context, child.id) => ChildPlan::Await(child),
        _ if awaits_siblings => ChildPlan::KeepFailure,
        _ => ChildPlan::Submit,
    }
}

fn is_repaired(context: &ApplyContext, child: JobId) -> bool {
    context.state.rules().repaired_children_are_reused
        && context.finished_job(child).is_some_and(|job| job.status() == Status::Success)
}

/// Submits an atomic batch. An error includes the position of the rejected job.
fn submit_all(context: &mut ApplyContext, parent: JobId, jobs: &[BatchItem]) -> Result<Vec<Child>, (usize, Refusal)> {
    let jobs = &*submit::other_work::separate_keys(context, jobs, OnConflict::Keep);
    cycles::check(context, parent, jobs)?;
    let results = context.with_parent(Parent::Step(parent), |context| {
        submit::submit_batch(context, jobs, submit::Atomicity::AllOrNothing)
    });

    // `Aborted` only means that another job of the batch was rejected.
    let is_cause =
        |(_, result): &(usize, &Result<_, Refusal>)| matches!(result, Err(refusal) if *refusal != Refusal::Aborted);
    if let Some((at, Err(refusal))) = results.iter().enumerate().find(is_cause) {
        return Err((at, refusal.clone()));
    }
    Ok(results.iter().flatten().map(|submitted| Child { id: submitted.id, is_owned: !submitted.existed() }).collect())
}

/// Retries the children that have failed or were canceled. A child that cannot be retried reports its outcome again.
fn retry(context: &mut ApplyContext, ids: &[JobId]) {
    for id in ids {
        context.state.waits.remove_orphan(&mut context.state.changes, *id);
    }

    let has_ended = |id: &JobId| context.live_job(*id).is_none_or(|job| job.awaits_retry());
    let ended: Vec<JobId> = ids.iter().copied().filter(has_ended).collect();
    requeue::requeue_all(context, &ended);
}

/// Makes an open wait follow its children, and delivers the outcomes that they already have.
pub fn begin_waiting(context: &mut ApplyContext, id: StepId, awaited: &AwaitedChildren) {
    if awaited.pending.is_empty() {
        return context.end_wait(id, if awaited.failed == 0 { StepStatus::Success } else { StepStatus::Error }, None);
    }

    for (index, child) in &awaited.pending {
        context.state.changes.put(id.child_key(*index), StoredChild::Awaited(*child));
        context.state.waits.add_child(&mut context.state.changes, (id, *index), *child);
        orphans::adopt(context, *child);
    }

    // Unique keys can make many children the same job, whose result must be read only once.
    let mut reported = BTreeSet::new();
    for (_, child) in awaited.pending.iter().filter(|(_, child)| reported.insert(child.id)) {
        context.report_to_parents(child.id);
    }
}
