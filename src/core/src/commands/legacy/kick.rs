//! Kicks at earlier feature levels.

use raftq_types::{
    job::{Dependency, Job, Status},
    refusal::Refusal,
};

use crate::{
    commands::{kick, submit::depend},
    query::resubmitted_list::REPLACED_PREFIX,
    rows::{Row, RowKey},
    step::ApplyContext,
};

/// Rejects the kick of a job that was replaced at feature level 10.
pub fn check_not_replaced(step: &ApplyContext, job: &Job) -> Result<(), Refusal> {
    match replacement_reason(step, job).filter(|_| step.state.rules().list_replacement) {
        Some(reason) => Err(Refusal::Conflict { message: format!("{reason}; kick or rerun that one instead").into() }),
        None => Ok(()),
    }
}

/// Returns the cancellation reason of a job that was replaced at feature level 10, which does not store the successor.
pub fn replacement_reason(step: &ApplyContext, job: &Job) -> Option<Box<str>> {
    let is_old = step.state.upgrade.is_none_or(|upgrade| {
        job.id <= upgrade.last_job && job.ended_at.time().is_some_and(|at| at <= upgrade.started_at)
    });
    let slot = job.reason_slots().last().filter(|_| is_old && job.status() == Status::Canceled)?;
    let Row::Reason(reason) = step.read(&RowKey::Reason(job.id, slot))? else { return None };
    reason.text.starts_with(REPLACED_PREFIX).then_some(reason.text)
}

/// Refreshes dependencies before feature level 7, where an accepted outcome is retained even if the dependency is
/// running again.
pub fn refreshed_deps(step: &ApplyContext, job: &Job) -> Box<[Dependency]> {
    let (deps, groups) = kick::stored_deps(step, job);
    let check_dependency = |dep: &Dependency| match dep.group_position() {
        Some(position) if dep.is_pending() => {
            let (spec, _) = step.spec(job.id).expect("each job has a spec");
            let outcome = depend::group_outcome(step, &groups[&position], (job.id, &spec), dep.accept);
            Some(Dependency { outcome, ..*dep })
        }
        Some(_) => Some(*dep),
        None => refreshed(step, *dep),
    };
    deps.iter().filter_map(check_dependency).collect()
}

fn refreshed(step: &ApplyContext, dep: Dependency) -> Option<Dependency> {
    if dep.outcome.is_some_and(|outcome| dep.accepts(outcome)) || step.live_job(dep.on).is_some() {
        let outcome = dep.outcome.filter(|outcome| dep.accepts(*outcome));
        return Some(Dependency { outcome, ..dep });
    }
    let outcome = depend::outcome(step, dep.on)?;
    Some(Dependency { outcome: Some(outcome), ..dep })
}
