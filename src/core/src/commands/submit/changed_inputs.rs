//! Finds the jobs that a resubmitted list must not reuse, because their inputs are no longer the same jobs
//! (docs/guides/pipelines.md, Run a pipeline again). Applies since feature level 14.

use std::collections::BTreeSet;

use raftq_types::{
    command::BatchItem,
    ids::JobId,
    job::{JobRef, Spec, Status},
};

use crate::{
    context::ApplyContext,
    query::resubmitted_list::{LineOutcome, ResubmittedList},
};

/// Adds the jobs with changed inputs to `outdated`, along with everything in the list that lies downstream.
pub fn extend_outdated(
    context: &ApplyContext,
    jobs: &[BatchItem],
    lines: &[LineOutcome],
    outdated: &mut BTreeSet<JobId>,
) {
    let job_of = |position: usize| if let LineOutcome::Job(id) = lines[position] { Some(id) } else { None };
    let reuses_dependent = |(position, job): (usize, &BatchItem)| {
        job_of(position).zip(job.as_ref().ok()).is_some_and(|(id, line)| has_inputs_to_compare(context, id, line))
    };
    if !context.state.rules().dependencies_follow_repairs || !jobs.iter().enumerate().any(reuses_dependent) {
        return;
    }

    let list = ResubmittedList::of(jobs, lines);
    let mut changed = Vec::new();
    for (position, spec) in list.specs() {
        let is_changed = match job_of(position) {
            Some(id) => {
                let input_of = |on: &JobRef| job_of(list.resolve_position(position, on)?);
                outdated.contains(&id) || has_other_inputs(context, id, spec, input_of)
            }
            // A cleanup that was not needed is new in every submission, but gives its group no new result.
            None => !spec.ops.iter().flat_map(|op| &op.depends).any(|depends| depends.accept.wants_failure()),
        };
        changed.extend(is_changed.then_some(position));
    }

    // No new job could replace one that depends on a rejected line.
    let links = list.links();
    let rejected = (0..lines.len()).filter(|position| lines[*position] == LineOutcome::Rejected).collect();
    let staying = list.with_transitive_dependents(rejected, &links, false, |_| true);
    let gets_new_job =
        |position: usize| !staying.contains(&position) && job_of(position).is_none_or(|id| can_repeat(context, id));
    outdated
        .extend(list.with_transitive_dependents(changed, &links, true, gets_new_job).into_iter().filter_map(job_of));
}

/// A keyed row describes its job completely. Any other line without dependencies says nothing about inputs.
fn has_inputs_to_compare(context: &ApplyContext, id: JobId, line: &Spec) -> bool {
    let has_inputs = |spec: &Spec| spec.awaited().next().is_some();
    has_inputs(line) || (line.revision.is_some() && context.spec(id).is_some_and(|stored| has_inputs(&stored)))
}

/// Compares the dependencies of a line with those of job `id`. `input_of` returns the existing job of another line.
fn has_other_inputs(
    context: &ApplyContext,
    id: JobId,
    line: &Spec,
    input_of: impl Fn(&JobRef) -> Option<JobId>,
) -> bool {
    let mut declared = BTreeSet::new();
    for on in line.awaited() {
        declared.insert(match on {
            JobRef::Id(input) => JobRef::Id(context.current_input(*input)),
            JobRef::Group(_) => on.clone(),
            JobRef::Back(_) | JobRef::Named(_) => match input_of(on) {
                Some(input) => JobRef::Id(input),
                None => return true,
            },
        });
    }

    // A script can name the job itself, as the last job that it submitted, which says nothing about inputs.
    if !has_inputs_to_compare(context, id, line) || declared.contains(&JobRef::Id(id)) {
        return false;
    }

    let mut stored = BTreeSet::new();
    stored.extend(context.spec(id).expect("each job has a spec").awaited().cloned());
    (stored != declared && with_continuations(context, &stored) != with_continuations(context, &declared))
        || declared.iter().any(|on| matches!(on, JobRef::Group(group) if context.has_other_members(id, line, group)))
}

/// A job and its continuations are one input.
fn with_continuations(context: &ApplyContext, inputs: &BTreeSet<JobRef>) -> BTreeSet<JobRef> {
    let mut latest = BTreeSet::new();
    latest.extend(inputs.iter().map(|on| match on {
        JobRef::Id(id) => JobRef::Id(context.follow_continuations(*id)),
        _ => on.clone(),
    }));
    latest
}

/// A hold, a workflow's steps and an unknown outcome each need a user's decision.
fn can_repeat(context: &ApplyContext, id: JobId) -> bool {
    match context.live_job(id) {
        Some(job) => !job.is_on_hold() && !job.has_steps() && !job.is_in_doubt() && context.can_change(id),
        None => context.finished_job(id).is_some_and(|job| job.status() == Status::Success),
    }
}
