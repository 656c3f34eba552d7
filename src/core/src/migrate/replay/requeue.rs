//! Requeues at earlier feature levels.

use raftq_types::{
    job::{Dependency, Job, Status},
    refusal::Refusal,
};

use crate::{
    commands::{requeue, submit::depend},
    context::view::RequestView,
    query::resubmitted_list::REPLACED_PREFIX,
    rows::keys,
};

/// Rejects the requeue of a job that was replaced at feature level 10.
pub fn check_not_replaced(view: RequestView, job: &Job) -> Result<(), Refusal> {
    match replacement_reason(view, job).filter(|_| view.state.rules().list_replacement) {
        Some(reason) => Err(Refusal::Conflict { message: format!("{reason}; kick or rerun that one instead").into() }),
        None => Ok(()),
    }
}

/// Returns the cancellation reason of a job that was replaced at feature level 10, which does not store the successor.
pub fn replacement_reason(view: RequestView, job: &Job) -> Option<Box<str>> {
    let is_old = view.state.upgrade.is_none_or(|upgrade| {
        job.id <= upgrade.last_job && job.ended_at.time().is_some_and(|at| at <= upgrade.started_at)
    });
    let slot = job.reason_slots().last().filter(|_| is_old && job.status() == Status::Canceled)?;
    let reason = view.read(keys::Reason(job.id, slot))?;
    reason.text.starts_with(REPLACED_PREFIX).then_some(reason.text)
}

/// Refreshes dependencies before feature level 7, where an accepted outcome is retained even if the dependency is
/// running again.
pub fn refreshed_deps(view: RequestView, job: &Job) -> Box<[Dependency]> {
    let (deps, groups) = requeue::stored_deps(view, job);
    let check_dependency = |dep: &Dependency| match dep.group_position() {
        Some(position) if dep.is_pending() => {
            let spec = view.spec(job.id).expect("each job has a spec");
            let outcome = depend::group_outcome(view, &groups[&position], job.id, &spec, dep.accept);
            Some(Dependency { outcome, ..*dep })
        }
        Some(_) => Some(*dep),
        None => refreshed(view, *dep),
    };
    deps.iter().filter_map(check_dependency).collect()
}

fn refreshed(view: RequestView, dep: Dependency) -> Option<Dependency> {
    if dep.outcome.is_some_and(|outcome| dep.accepts(outcome)) || view.live_job(dep.on).is_some() {
        let outcome = dep.outcome.filter(|outcome| dep.accepts(*outcome));
        return Some(Dependency { outcome, ..dep });
    }
    let outcome = depend::outcome(view, dep.on)?;
    Some(Dependency { outcome: Some(outcome), ..dep })
}
