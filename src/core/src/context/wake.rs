//! Propagates the outcomes of finished jobs to their dependents ([`crate::state::dependencies`]) and groups.

use raftq_types::{
    ids::JobId,
    job::{
        Status,
        dependency::{DependencyState, evaluate},
    },
};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob, resolve_dependencies::is_subject_to_dependencies},
    state::dependencies::Wakeup,
};

/// Wakes the dependents of finished jobs, up to the entry's remaining budget.
pub fn dependents(context: &mut ApplyContext) {
    context.hold_failed_groups();
    context.batches().enforce_failure_limits();

    loop {
        while context.can_wake()
            && let Some(dependent) = resolve_next(context)
        {
            context.count_wake();
            wake(context, dependent);
            context.batches().enforce_failure_limits();
        }

        // The list of changed groups is not stored, so it must be emptied regardless of the budget.
        let Some(group) = context.state.dependencies.groups.pop_changed_with_callbacks() else { return };
        if context.state.group_counts(context.rows, &group).outcome() == Some(Status::Error) {
            for callback in context.state.dependencies.resolve_group_failure(&mut context.state.changes, &group) {
                wake(context, callback);
            }
        }
    }
}

/// Delivers one pending outcome and returns the dependent that received it.
fn resolve_next(context: &mut ApplyContext) -> Option<JobId> {
    // The outcome of a replaced job must not reach a dependent that follows the successor.
    while context.move_next_dependent() {
        if !context.has_budget() {
            return None;
        }
    }

    let state = &mut *context.state;
    match state.dependencies.resolve_next(&mut state.changes) {
        Some(Wakeup::Delivered { dependent }) => return Some(dependent),
        Some(Wakeup::Continued { job, dependent }) => {
            context.redirect_dependent(dependent, job);
            return Some(dependent);
        }
        None => {}
    }

    let Some((group, dependent)) = state.dependencies.groups.first_ready() else {
        return context.batches().resolve_next_callback();
    };
    // Since feature level 12, these dependencies have no status and ignore the outcome.
    let outcome = state.legacy_group(context.rows, &group, |_| true).counts.worst_status();
    state.dependencies.resolve_group(&mut state.changes, &group, dependent, outcome);
    Some(dependent)
}

fn wake(context: &mut ApplyContext, dependent: JobId) {
    let job = context.live_job(dependent).expect("a dependent is live");
    let is_due = match evaluate(context.state.dependencies.for_job(dependent), job.current()) {
        DependencyState::Pending => false,
        DependencyState::Satisfied => job.status() == Status::Blocked,
        DependencyState::Failed(_) => is_subject_to_dependencies(job, context.state.rules()),
    };

    // Every change applies the outcomes of the job's dependencies, so an empty edit is enough. If this unit is skipped
    // after a panic, the job is left unchanged.
    if is_due {
        context.run_unit(|context| context.change(AuthorizedJob::system(dependent), |_, _| ()));
    }
}
