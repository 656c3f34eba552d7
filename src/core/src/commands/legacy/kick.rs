//! Kicks at earlier feature levels.

use raftq_types::{
    job::{Dependency, Job, Status},
    refusal::Refusal,
};

use crate::{
    commands::{kick, submit::depend},
    context::ApplyContext,
    query::resubmitted_list::REPLACED_PREFIX,
    rows::keys,
};

/// Rejects the kick of a job that was replaced at feature level 10.
pub fn check_not_replaced(context: &ApplyContext, job: &Job) -> Result<(), Refusal> {
    match replacement_reason(context, job).filter(|_| context.state.rules().list_replacement) {
        Some(reason) => Err(Refusal::Conflict { message: format!("{reason}; kick or rerun that one instead").into() }),
        None => Ok(()),
    }
}

/// Returns the cancellation reason of a job that was replaced at feature level 10, which does not store the successor.
pub fn replacement_reason(context: &ApplyContext, job: &Job) -> Option<Box<str>> {
    let is_old = context.state.upgrade.is_none_or(|upgrade| {
        job.id <= upgrade.last_job && job.ended_at.time().is_some_and(|at| at <= upgrade.started_at)
    });
    let slot = job.reason_slots().last().filter(|_| is_old && job.status() == Status::Canceled)?;
    let reason = context.read(keys::Reason(job.id, slot))?;
    reason.text.starts_with(REPLACED_PREFIX).then_some(reason.text)
}

/// Refreshes dependencies before feature level 7, where an accepted outcome is retained even if the dependency is
/// running again.
pub fn refreshed_deps(context: &ApplyContext, job: &Job) -> Box<[Dependency]> {
    let (deps, groups) = kick::stored_deps(context, job);
    let check_dependency = |dep: &Dependency| match dep.group_position() {
        Some(position) if dep.is_pending() => {
            let spec = context.spec(job.id).expect("each job has a spec");
            let outcome = depend::group_outcome(context, &groups[&position], job.id, &spec, dep.accept);
            Some(Dependency { outcome, ..*dep })
        }
        Some(_) => Some(*dep),
        None => refreshed(context, *dep),
    };
    deps.iter().filter_map(check_dependency).collect()
}

fn refreshed(context: &ApplyContext, dep: Dependency) -> Option<Dependency> {
    if dep.outcome.is_some_and(|outcome| dep.accepts(outcome)) || context.live_job(dep.on).is_some() {
        let outcome = dep.outcome.filter(|outcome| dep.accepts(*outcome));
        return Some(Dependency { outcome, ..dep });
    }
    let outcome = depend::outcome(context, dep.on)?;
    Some(Dependency { outcome: Some(outcome), ..dep })
}
