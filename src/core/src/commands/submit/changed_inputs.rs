//! Finds the existing jobs that a resubmitted list must replace because their dependencies have changed
//! (docs/guides/pipelines.md, Run a pipeline again). Applies since feature level 14.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::BatchItem,
    ids::JobId,
    job::{FinalStatuses, JobRef, Origin, Spec, Status},
};

use crate::{
    context::view::RequestView,
    query::{
        declared_inputs::{DeclaredInputs, LineIdentity, is_repeatable, received_failures},
        resubmitted_list::{self, DependencyEdges, LineOutcome, ResubmittedList},
    },
};

/// Returns the jobs of the list that get successors. Submissions and their dry runs both decide this here.
pub fn outdated_jobs(
    view: RequestView,
    jobs: &[BatchItem],
    lines: &[LineOutcome],
    earlier: JobId,
    may_change: &dyn Fn(JobId) -> bool,
) -> BTreeSet<JobId> {
    let mut outdated = resubmitted_list::outdated_jobs(view.state, jobs, lines, earlier, may_change);
    extend_outdated(view, jobs, lines, may_change, &mut outdated);
    outdated
}

/// Adds the jobs with changed inputs to `outdated`, along with their direct and indirect dependents in the list.
fn extend_outdated(
    view: RequestView,
    jobs: &[BatchItem],
    lines: &[LineOutcome],
    may_change: &dyn Fn(JobId) -> bool,
    outdated: &mut BTreeSet<JobId>,
) {
    if !view.state.rules().dependencies_follow_repairs {
        return;
    }
    if !jobs.iter().zip(lines).any(|(item, line)| may_have_changed(view, item, *line)) {
        return;
    }

    let list = ResubmittedList::of(jobs, lines);
    let changed = changed_lines(view, &list, lines, outdated);
    let positions = list.lines_with_new_jobs(changed, DependencyEdges::new(), |position| {
        lines[position].job_id().is_none_or(|id| can_repeat(view, id, &jobs[position], may_change))
    });

    outdated.extend(positions.into_iter().filter_map(|position| lines[position].job_id()));
}

/// Returns whether the line has an existing job, and either declares dependencies or has dropped those of that job.
fn may_have_changed(view: RequestView, item: &BatchItem, line: LineOutcome) -> bool {
    let (Some(id), Ok(spec)) = (line.job_id(), item) else { return false };
    spec.awaited().next().is_some() || has_other_inputs(view, id, spec, |_| None)
}

/// Returns the positions of the lines that are new, are already `outdated`, or have other inputs than their jobs.
fn changed_lines(
    view: RequestView,
    list: &ResubmittedList,
    lines: &[LineOutcome],
    outdated: &BTreeSet<JobId>,
) -> Vec<usize> {
    let mut changed = Vec::new();
    // The groups in which a preceding line retries its job.
    let mut retried_groups: BTreeSet<Arc<str>> = BTreeSet::new();

    for (position, spec) in list.specs() {
        let Some(id) = lines[position].job_id() else {
            // A failure handler is canceled if nothing fails, so every submission creates it again. If that counted as
            // a change, the callbacks of its group would run again each time.
            if !is_failure_handler(spec) {
                changed.push(position);
            }
            continue;
        };

        let input_of = |on: &JobRef| list.resolve_job(position, on);
        let retries_input = spec.awaited().any(|on| match on {
            JobRef::Group(group) => retried_groups.contains(group),
            JobRef::Id(input) => is_retried(view, *input) && lines.contains(&LineOutcome::Job(*input)),
            JobRef::Back(_) | JobRef::Named(_) => input_of(on).is_some_and(|input| is_retried(view, input)),
        });
        if is_retried(view, id) {
            retried_groups.extend(spec.groups.iter().cloned());
        }

        let is_changed = outdated.contains(&id)
            || has_other_inputs(view, id, spec, input_of)
            || (retries_input && handles_failure(view, id, spec));
        if is_changed {
            changed.push(position);
        }
    }
    changed
}

fn is_failure_handler(line: &Spec) -> bool {
    line.ops.iter().flat_map(|op| &op.depends).any(|depends| depends.accept.wants_failure())
}

/// Returns whether a list that finds this job retries it.
fn is_retried(view: RequestView, id: JobId) -> bool {
    view.live_job(id).is_some_and(|job| job.awaits_retry() && !job.is_unrepeatable(view.state.rules()))
}

/// Returns whether the job of a keyed line was released by a failure.
fn handles_failure(view: RequestView, id: JobId, line: &Spec) -> bool {
    view.state.rules().keyed_work_converges
        && line.revision.is_some()
        && received_failures(view.state, view.rows, id).iter().any(|dep| dep.outcome == Some(Status::Error))
}

/// Compares the dependencies of a line with those of job `id`. `input_of` returns the existing job of another line.
fn has_other_inputs(view: RequestView, id: JobId, line: &Spec, input_of: impl Fn(&JobRef) -> Option<JobId>) -> bool {
    let mut inputs = BTreeSet::new();
    for on in line.awaited() {
        inputs.insert(match on {
            JobRef::Id(input) => JobRef::Id(view.current_input(*input)),
            JobRef::Group(_) => on.clone(),
            JobRef::Back(_) | JobRef::Named(_) => match input_of(on) {
                Some(input) => JobRef::Id(input),
                None => return true,
            },
        });
    }

    let declared = DeclaredInputs {
        inputs,
        is_keyed: line.revision.is_some(),
        owner: view.state.batch_owner(Some(line.submitted_by.as_deref().unwrap_or(view.principal))),
        sender: if let Some(Origin::RunningJob(sender)) = line.origin { Some(sender) } else { None },
    };
    let differ =
        || view.find_unchecked(id).is_some_and(|found| declared.differ_from(view.state, view.rows, found.job()));
    !declared.are_omitted() && (differ() || accepts_other_outcomes(view, id, line))
}

/// Returns whether a keyed line has changed the conditions under which its waiting job starts.
fn accepts_other_outcomes(view: RequestView, id: JobId, line: &Spec) -> bool {
    let accepted = |spec: &Spec| -> Vec<FinalStatuses> {
        let mut statuses: Vec<_> = spec.ops.iter().flat_map(|op| &op.depends).map(|depends| depends.accept).collect();
        statuses.sort_unstable();
        statuses
    };

    view.state.rules().keyed_work_converges
        && line.revision.is_some()
        && view.state.dependencies.has_pending(id)
        && line.awaited().all(|on| *on != JobRef::Id(id))
        && view.spec(id).is_some_and(|stored| accepted(&stored) != accepted(line))
}

/// Replacing a live job cancels it, which requires permission to change that job.
fn can_repeat(view: RequestView, id: JobId, line: &BatchItem, may_change: &dyn Fn(JobId) -> bool) -> bool {
    let (Some(found), Ok(line)) = (view.find_unchecked(id), line) else { return false };
    is_repeatable(found.job(), LineIdentity::of(line), view.state.rules())
        && (found.job().status().is_final() || may_change(id))
}
