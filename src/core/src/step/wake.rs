//! Propagates the outcomes of finished jobs to their dependents ([`crate::state::dependencies`]).

use raftq_types::job::{
    Status,
    dependency::{DependencyState, evaluate},
};

use crate::step::{ApplyContext, authorized_job::AuthorizedJob, resolve_dependencies::is_subject_to_dependencies};

/// Wakes the dependents of finished jobs, up to the entry's remaining budget.
pub fn dependents(step: &mut ApplyContext) {
    while step.wakes_left > 0 {
        let state = &mut *step.state;
        let Some(dependent) = state.dependencies.resolve_next(&mut state.changes) else { return };
        step.wakes_left -= 1;
        let job = step.live_job(dependent).expect("a dependent is live");
        let is_due = match evaluate(step.state.dependencies.for_job(dependent), job.current()) {
            DependencyState::Pending => false,
            DependencyState::Satisfied => job.status() == Status::Blocked,
            DependencyState::Failed(_) => is_subject_to_dependencies(job, step.state.level),
        };
        if is_due {
            // If this unit is skipped after a panic, the job is left unchanged.
            step.run_unit(|step| step.change(AuthorizedJob::system(dependent), |_, _| ()));
        }
    }
}
