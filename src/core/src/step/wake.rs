//! Propagates the outcomes of finished jobs to their dependents ([`crate::state::dependencies`]) and groups.

use raftq_types::{
    ids::JobId,
    job::{
        Status,
        dependency::{DependencyState, evaluate},
    },
};

use crate::step::{ApplyContext, authorized_job::AuthorizedJob, resolve_dependencies::is_subject_to_dependencies};

/// Wakes the dependents of finished jobs, up to the entry's remaining budget.
pub fn dependents(step: &mut ApplyContext) {
    step.hold_failed_groups();
    step.halt_batches();
    loop {
        while step.wakes_left > 0
            && let Some(dependent) = resolve_next(step)
        {
            step.wakes_left -= 1;
            wake(step, dependent);
            step.halt_batches();
        }
        // The list of changed groups is not stored, so it must be emptied regardless of the budget.
        let Some(group) = step.state.dependencies.groups.pop_changed_with_callbacks() else { return };
        if step.state.group_counts(step.rows, &group).outcome() == Some(Status::Error) {
            for callback in step.state.dependencies.resolve_group_failure(&mut step.state.changes, &group) {
                wake(step, callback);
            }
        }
    }
}

/// Delivers one pending outcome and returns the dependent that received it.
fn resolve_next(step: &mut ApplyContext) -> Option<JobId> {
    let state = &mut *step.state;
    if let Some(dependent) = state.dependencies.resolve_next(&mut state.changes) {
        return Some(dependent);
    }
    let Some((group, dependent)) = state.dependencies.groups.first_ready() else {
        return step.resolve_next_callback();
    };
    // Since feature level 12, these dependencies have no status and ignore the outcome.
    let outcome = state.legacy_group(step.rows, &group, |_| true).counts.worst_status();
    state.dependencies.resolve_group(&mut state.changes, &group, dependent, outcome);
    Some(dependent)
}

fn wake(step: &mut ApplyContext, dependent: JobId) {
    let job = step.live_job(dependent).expect("a dependent is live");
    let is_due = match evaluate(step.state.dependencies.for_job(dependent), job.current()) {
        DependencyState::Pending => false,
        DependencyState::Satisfied => job.status() == Status::Blocked,
        DependencyState::Failed(_) => is_subject_to_dependencies(job, step.state.rules()),
    };
    if is_due {
        // If this unit is skipped after a panic, the job is left unchanged.
        step.run_unit(|step| step.change(AuthorizedJob::system(dependent), |_, _| ()));
    }
}
