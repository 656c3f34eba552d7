//! Deferred children: jobs that came with a finish call while the queue was full or draining. They are stored with
//! their parent, without IDs, and a tick submits them once the queue accepts submissions and has capacity.
//!
//! The finish call does not wait for the submission, because a full queue regains capacity only when jobs finish.
//! Children are deferred only if the holder opts in with
//! [`raftq_types::command::LeaseAction::SuccessKeepingJobs`]. Other finish calls receive the errors.
//!
//! Since feature level 3, deferred jobs count toward the live job limit. Otherwise later submissions would use all
//! capacity that becomes free, and the deferred jobs would starve.
//!
//! Since feature level 7, a tick submits as many deferred jobs as fit, in dependency order. Since feature level 8, they
//! are also authorized at that time, like the children of any finish call.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    sync::Arc,
};

use raftq_types::{
    batch::{self, DependencyTarget},
    command::BatchItem,
    ids::JobId,
    job::{ChildResult, Depends, FinalStatuses, Job, JobRef, Spec, Status},
    refusal::{FieldCause, Refusal, StateCause},
};

use super::children::{rejected_child, to_child_results};
use crate::{
    commands::submit::{self, environment},
    context::{ApplyContext, batches::Parent},
    migrate::replay,
    query::{deferred_children::next_parent, grants::GrantUse},
    rows::keys,
};

/// Defers the children of a finish call. Returns the entries for the parent's result, which explain why each child has
/// not been submitted yet.
pub fn defer(context: &mut ApplyContext, parent: JobId, jobs: Vec<Arc<Spec>>, cause: &Refusal) -> Vec<ChildResult> {
    let op = context.live_job(parent).expect("a job under a lease is live").current() as u32;
    let is_typed = context.state.rules().typed_rejections;
    let result = if is_typed { ChildResult::deferred(cause) } else { replay::rejections::deferred_child(cause) };
    let children = vec![result; jobs.len()];
    let jobs: Vec<_> = jobs.into_iter().map(|spec| submit::with_submitter(spec, &context.principal)).collect();

    context.state.deferred_children.insert(parent, op, &jobs);
    context.batches().reserve_for_deferred_children(parent);
    context.state.changes.put(keys::DeferredChildren(parent, op), jobs);
    children
}

/// Rejects the deletion of a live job that a deferred job depends on. Applies since feature level 10.
pub fn check_deletion(state: &crate::State, job: &Job) -> Result<(), Refusal> {
    let is_awaited = !job.status().is_final() && state.deferred_children.waiting_for(job.id).next().is_some();
    if !is_awaited || !state.rules().deferred_dependencies_are_protected {
        return Ok(());
    }
    Err(StateCause::DeferredDependent.into())
}

/// A placeholder in a deferred job for a dependency that was deleted without reaching the required status. No job has
/// this ID.
const UNMET_DEPENDENCY: JobId = JobId(0);

/// Marks unsatisfied dependencies on a job that is being deleted. Without the mark, a deferred job would drop the
/// dependency and run. Applies since feature level 10.
pub fn record_deletion(context: &mut ApplyContext, id: JobId, status: Status) {
    let is_unmet = |accept: FinalStatuses| !(status.is_final() && accept.allows(status));
    let waiting = context
        .state
        .deferred_children
        .waiting_for(id)
        .filter(|_| context.state.rules().deferred_dependencies_are_protected);
    let unmet: Vec<_> = waiting.filter(|(accept, _)| is_unmet(*accept)).collect();

    let is_affected = |depends: &Depends| depends.on == JobRef::Id(id) && is_unmet(depends.accept);
    for (accept, (parent, op)) in unmet {
        let mut jobs = context.read(keys::DeferredChildren(parent, op)).expect("deferred children have a row");
        for spec in jobs.iter_mut().filter(|spec| spec.ops.iter().flat_map(|op| &op.depends).any(is_affected)) {
            let depends = Arc::make_mut(spec).ops.iter_mut().flat_map(|op| &mut op.depends);
            depends
                .filter(|depends| is_affected(depends))
                .for_each(|depends| depends.on = JobRef::Id(UNMET_DEPENDENCY));
        }
        context.state.deferred_children.replace_dependency((id, UNMET_DEPENDENCY), accept, (parent, op));
        context.state.changes.put(keys::DeferredChildren(parent, op), jobs);
    }
}

/// Submits the deferred jobs of the oldest parent, if the queue accepts them. The next tick continues with the rest.
pub fn submit_next(context: &mut ApplyContext) {
    let Some((parent, op)) = next_parent(context.state) else { return };
    let jobs = context.read(keys::DeferredChildren(parent, op)).expect("deferred children have a row");
    context.state.deferred_children.remove(parent, op, &jobs);
    context.state.changes.delete(keys::DeferredChildren(parent, op));

    if context.state.rules().deferred_children_are_reauthorized {
        let first = jobs.first().expect("a list of deferred children is not empty");
        context.with_parent(Parent::Deferred(parent), |context| {
            context.with_rights_of(first, GrantUse::Credential, |context| submit_part(context, parent, op, &jobs));
        });
        return context.batches().release_deferred_children(parent);
    }
    if context.state.rules().deferred_children_submit_in_parts {
        return submit_part(context, parent, op, &jobs);
    }

    // Before feature level 7, all of the jobs are submitted at once.
    let jobs: Vec<BatchItem> = jobs.into_iter().map(Ok).collect();
    let results = submit::submit_deferred(context, &jobs);
    let children = to_child_results(results, context.state.rules());
    store_child_results(context, parent, op, children);
}

/// Submits as many of the jobs as fit, and defers the rest again.
fn submit_part(context: &mut ApplyContext, parent: JobId, op: u32, jobs: &[Arc<Spec>]) {
    let capacity = context.state.live_jobs_limit().saturating_sub(context.state.live.len() as u64);
    let dependencies = list_dependencies(jobs);
    let mut selected = select_in_dependency_order(&dependencies, capacity);
    if selected.is_empty() && context.state.rules().deferred_cycles_are_rejected {
        // Jobs in a cycle have no dependency order. Submit them all, so that they are rejected as in a regular request.
        selected = (0..jobs.len()).collect();
    }

    let part = selected.iter().map(|position| {
        drop_deleted_references(
            context,
            rewrite_references(&jobs[*position], *position, &dependencies, &selected, |_| None),
        )
    });
    let part: Vec<BatchItem> = part.collect();
    let results = submit::submit_deferred(context, &part);

    let results = to_child_results(results, context.state.rules());
    let mut children: BTreeMap<usize, ChildResult> = selected.iter().copied().zip(results).collect();
    reject_dependents(context, &dependencies, &mut children);

    defer_remaining(context, parent, op, jobs, &dependencies, &children);
    update_deferred_results(context, parent, op, children);
}

/// Defers the jobs that have no result in `children`. The list shrinks, so their references must be rewritten.
fn defer_remaining(
    context: &mut ApplyContext,
    parent: JobId,
    op: u32,
    jobs: &[Arc<Spec>],
    dependencies: &[Vec<Option<usize>>],
    children: &BTreeMap<usize, ChildResult>,
) {
    let remaining: BTreeSet<usize> = (0..jobs.len()).filter(|position| !children.contains_key(position)).collect();
    let submitted = |on: usize| children.get(&on).and_then(ChildResult::id);
    let deferred: Vec<_> = remaining
        .iter()
        .map(|position| rewrite_references(&jobs[*position], *position, dependencies, &remaining, submitted))
        .collect();

    if !deferred.is_empty() {
        context.state.deferred_children.insert(parent, op, &deferred);
        context.state.changes.put(keys::DeferredChildren(parent, op), deferred);
    }
}

/// Returns, for each dependency of each job, the position of its target if the target is in the same list.
fn list_dependencies(jobs: &[Arc<Spec>]) -> Vec<Vec<Option<usize>>> {
    let members: Vec<BatchItem> = jobs.iter().cloned().map(Ok).collect();
    let names = batch::index_names(&members);
    let member = |position: usize, on: &JobRef| match batch::resolve_reference(on, position, &names) {
        Ok(DependencyTarget::Member(member)) => Some(member),
        _ => None,
    };
    let of_job = |(position, job): (usize, &Arc<Spec>)| {
        job.ops.iter().flat_map(|op| &op.depends).map(|depends| member(position, &depends.on)).collect()
    };
    jobs.iter().enumerate().map(of_job).collect()
}

/// Selects up to `capacity` jobs in dependency order, always choosing the earliest job whose dependencies are already
/// selected.
fn select_in_dependency_order(dependencies: &[Vec<Option<usize>>], capacity: u64) -> BTreeSet<usize> {
    let mut waiters: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    let mut unmet_counts: Vec<usize> = vec![0; dependencies.len()];
    for (position, on) in dependencies.iter().enumerate() {
        for on in on.iter().flatten() {
            waiters.entry(*on).or_default().push(position);
            unmet_counts[position] += 1;
        }
    }

    let mut ready: BinaryHeap<Reverse<usize>> =
        (0..unmet_counts.len()).filter(|position| unmet_counts[*position] == 0).map(Reverse).collect();
    let mut chosen = BTreeSet::new();
    while (chosen.len() as u64) < capacity
        && let Some(Reverse(position)) = ready.pop()
    {
        chosen.insert(position);
        for waiter in waiters.remove(&position).unwrap_or_default() {
            unmet_counts[waiter] -= 1;
            if unmet_counts[waiter] == 0 {
                ready.push(Reverse(waiter));
            }
        }
    }
    chosen
}

/// Rewrites a spec's references for a list that contains only `members`. References to `submitted` jobs become IDs.
fn rewrite_references(
    spec: &Arc<Spec>,
    position: usize,
    dependencies: &[Vec<Option<usize>>],
    members: &BTreeSet<usize>,
    submitted: impl Fn(usize) -> Option<JobId>,
) -> Arc<Spec> {
    if dependencies[position].iter().all(Option::is_none) {
        return spec.clone();
    }

    let mut spec = spec.clone();
    let depends = Arc::make_mut(&mut spec).ops.iter_mut().flat_map(|op| &mut op.depends);
    for (depends, on) in depends.zip(&dependencies[position]) {
        match (on.map(|on| (on, submitted(on))), &depends.on) {
            (Some((_, Some(id))), _) => depends.on = JobRef::Id(id),
            (Some((on, None)), JobRef::Back(_)) => {
                depends.on = JobRef::Back(members.range(on..position).count() as u32);
            }
            _ => {}
        }
    }
    spec
}

/// Drops references to jobs and environments that were deleted while the job was deferred, so that the job is not lost.
/// Rejects the job if a deleted dependency could never have been satisfied.
fn drop_deleted_references(context: &ApplyContext, mut spec: Arc<Spec>) -> BatchItem {
    if context.state.rules().deferred_dependencies_are_protected
        && spec.awaited().any(|on| *on == JobRef::Id(UNMET_DEPENDENCY))
    {
        return Err(FieldCause::DependencyDeleted.at("depends"));
    }

    let is_gone = |on: &JobRef| matches!(on, JobRef::Id(id) if context.find_unchecked(*id).is_none());
    if spec.ops.iter().flat_map(|op| &op.depends).any(|depends| is_gone(&depends.on)) {
        for op in &mut Arc::make_mut(&mut spec).ops {
            op.depends.retain(|depends| !is_gone(&depends.on));
        }
    }

    if environment::check(context.state, &spec).is_err() {
        Arc::make_mut(&mut spec).environment = None;
    }
    Ok(spec)
}

/// Rejects the remaining jobs that depend on a rejected job, as a regular request does.
fn reject_dependents(
    context: &ApplyContext,
    dependencies: &[Vec<Option<usize>>],
    children: &mut BTreeMap<usize, ChildResult>,
) {
    let mut newly_rejected = children.values().filter(|child| child.id().is_none()).count();
    while newly_rejected > 0 {
        newly_rejected = 0;
        for (position, on) in dependencies.iter().enumerate() {
            let is_rejected = |on: &&usize| children.get(on).is_some_and(|child| child.id().is_none());
            if !children.contains_key(&position)
                && let Some(on) = on.iter().flatten().find(is_rejected)
            {
                children.insert(position, rejected_child(batch::rejected_dependency_error(*on), context.state.rules()));
                newly_rejected += 1;
            }
        }
    }
}

/// Updates the parent's result for some of its deferred jobs. The keys of `children` are positions among the jobs that were
/// still deferred.
fn update_deferred_results(context: &mut ApplyContext, parent: JobId, op: u32, children: BTreeMap<usize, ChildResult>) {
    let Some(result) = context.read(keys::Result(parent, op)) else { return };
    let mut jobs = result.jobs;
    let deferred = jobs.iter_mut().filter(|job| job.is_deferred());
    for (position, job) in deferred.enumerate() {
        if let Some(child) = children.get(&position) {
            job.clone_from(child);
        }
    }
    store_child_results(context, parent, op, jobs);
}

/// Replaces the children's outcomes in the parent's result. Does nothing if the parent was deleted.
fn store_child_results(context: &mut ApplyContext, parent: JobId, op: u32, jobs: Vec<ChildResult>) {
    if let Some(mut result) = context.read(keys::Result(parent, op)) {
        result.jobs = jobs;
        context.state.changes.put(keys::Result(parent, op), result);
    }
}
