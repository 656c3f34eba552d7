//! Resolves a batch's dependencies by ID, by relative position and by name, and rejects dependencies that can never be
//! satisfied (docs/guides/pipelines.md, Dependencies).

use std::sync::Arc;

use raftq_types::{
    batch::{BatchDependencies, BatchNames, DependencyTarget, batch_targets, index_names, resolve_reference},
    command::BatchItem,
    cycles,
    ids::JobId,
    job::{Depends, FinalStatuses, JobRef, Origin, Spec, Status},
    refusal::{Constraint, FieldCause, Refusal},
};

use crate::{
    commands::submit::environment,
    context::{ApplyContext, continuations::final_status, view::RequestView},
};

/// Resolves every dependency in a batch. Rejects jobs with unknown or out-of-range references, self-references or
/// cyclic dependencies.
pub fn resolve(view: RequestView, jobs: &[BatchItem]) -> BatchDependencies {
    let names = index_names(jobs);
    let mut dependencies: BatchDependencies =
        jobs.iter().enumerate().map(|(position, job)| resolve_job(view, job, position, &names)).collect();

    reject_groups_with_forward_references(&mut dependencies);
    cycles::reject_cycles(jobs, &mut dependencies, view.state.level);
    dependencies
}

/// Rejects group dependencies in a batch that contains a forward reference. A group dependency waits for jobs with
/// lower IDs, and a forward reference from one of those jobs could create a cycle.
fn reject_groups_with_forward_references(dependencies: &mut BatchDependencies) {
    let mut jobs = dependencies.iter().enumerate();
    if !jobs.any(|(position, targets)| batch_targets(targets).any(|member| member > position)) {
        return;
    }

    for targets in dependencies {
        if targets.as_ref().is_ok_and(|targets| targets.contains(&DependencyTarget::Group)) {
            *targets = Err(Constraint::GroupWithForwardReference.at("depends"));
        }
    }
}

/// Validates the job at this position of the batch, and returns the targets of all its ops.
fn resolve_job(
    view: RequestView,
    job: &BatchItem,
    position: usize,
    names: &BatchNames,
) -> Result<Vec<DependencyTarget>, Refusal> {
    let spec = job.as_ref().map_err(Refusal::clone)?;
    spec.check_under(view.state.rules())?;
    environment::check(view.state, spec)?;
    if spec.batch_name.as_deref().is_some_and(|name| names.get(name) != Some(&position)) {
        return Err(Constraint::DuplicateBatchName.at("as"));
    }

    let mut targets = Vec::new();
    for (op_index, op) in spec.ops.iter().enumerate() {
        for (index, depends) in op.depends.iter().enumerate() {
            let target = match depends.on {
                JobRef::Id(id) if is_deleted_input(view, spec.origin, id) => Ok(DependencyTarget::Job(id)),
                _ => resolve_target(view, &depends.on, position, names),
            };
            targets.push(target.map_err(|cause| cause.at(format!("ops[{op_index}].depends[{index}]")))?);
        }
    }
    Ok(targets)
}

fn resolve_target(
    view: RequestView,
    reference: &JobRef,
    position: usize,
    names: &BatchNames,
) -> Result<DependencyTarget, FieldCause> {
    match resolve_reference(reference, position, names)? {
        // A job outside the token's scope gets the same error as a missing job, so that its existence stays hidden.
        DependencyTarget::Job(id) if !view.is_visible(id) => Err(FieldCause::UnknownJob { id }),
        DependencyTarget::Job(id) => resolve_input(view, id).map(DependencyTarget::Job),
        target => Ok(target),
    }
}

/// Returns the ID that the dependent's spec stores for a visible job.
fn resolve_input(view: RequestView, id: JobId) -> Result<JobId, FieldCause> {
    let current = view.current_input(id);
    if !view.state.rules().ids_name_current_jobs {
        return Ok(current);
    }

    let found = view.find_unchecked(current).expect("a visible job exists");
    if view.state.has_too_many_successors(view.rows, found.job()) {
        return Err(FieldCause::ReplacedTooOften { id });
    }

    // Retention deletes the jobs in the middle of a chain, but the ID of its first job always leads to the latest.
    Ok(found.job().first_of_chain())
}

/// Returns whether job `id` was an input of a rerun's original, and has been deleted. The copy does not wait for it,
/// because the dependency may only have set an order.
pub fn is_deleted_input(view: RequestView, origin: Option<Origin>, id: JobId) -> bool {
    let Some(Origin::Rerun(original)) = origin else { return false };
    view.state.rules().reruns_keep_deleted_inputs
        && view.find_unchecked(id).is_none()
        && view.spec(original).is_some_and(|spec| spec.awaited().any(|on| *on == JobRef::Id(id)))
}

/// Returns the spec with every job reference replaced by a job ID.
pub fn with_ids(mut spec: Arc<Spec>, ids: &[JobId]) -> Arc<Spec> {
    if ids.is_empty() {
        return spec;
    }
    let depends = Arc::make_mut(&mut spec).ops.iter_mut().flat_map(|op| &mut op.depends);
    for (depend, id) in depends.zip(ids).filter(|(depend, _)| !matches!(depend.on, JobRef::Group(_))) {
        depend.on = JobRef::Id(*id);
    }
    spec
}

/// Returns the statuses to store for a dependency. One on a group that lists none accepts every outcome of the batch.
/// Older feature levels store the empty list, which waits for the jobs whose specs name the group instead.
pub fn stored_statuses(context: &ApplyContext, depends: &Depends) -> FinalStatuses {
    let awaits_batch = matches!(depends.on, JobRef::Group(_)) && context.state.rules().membership_defines_batches;
    if awaits_batch && depends.accept.is_empty() { FinalStatuses::ANY } else { depends.accept }
}

/// Returns the group's outcome for job `id`, if all jobs that the dependency waits for have finished.
pub fn group_outcome(
    view: RequestView,
    group: &Arc<str>,
    id: JobId,
    spec: &Spec,
    accept: FinalStatuses,
) -> Option<Status> {
    if view.state.rules().batches && !accept.is_empty() {
        let batches = view.state.awaited_batches(view.rows, group, id, spec.submitted_by.as_deref());
        let batches: Vec<_> = batches.iter().map(|batch| batch.id).collect();
        if !batches.is_empty() {
            let is_settled = !view.state.dependencies.batches.has_moving_descendants();
            return view.state.batch_outcome(view.rows, &batches, id).filter(|_| is_settled);
        }
        let totals = view.state.legacy_group(view.rows, group, |_| true);
        return Some(totals.counts.worst_status());
    }

    let worst_status = || view.state.group_counts(view.rows, group).worst_status();
    (!view.state.dependencies.groups.blocks(group, id)).then(|| accept.group_outcome(worst_status))
}

/// Returns the outcome of job `on` as a dependent sees it. Since feature level 7, a job that was suspended after a
/// failure satisfies a dependent that waits for a failure.
pub fn known_outcome(view: RequestView, on: JobId, accept: FinalStatuses) -> Option<Status> {
    match view.live_job(on) {
        Some(job)
            if accept.wants_failure() && job.awaits_retry() && view.state.rules().live_failures_meet_dependencies =>
        {
            Some(Status::Error)
        }
        _ => outcome(view, on),
    }
}

/// Returns the job's final status. Returns `None` for a live job, and for a job of this batch that does not exist yet.
pub fn outcome(view: RequestView, on: JobId) -> Option<Status> {
    match view.live_job(on) {
        Some(_) => None,
        None => view.finished_job(on).map(|job| final_status(&job)),
    }
}
