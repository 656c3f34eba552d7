//! Propagates the outcomes of finished jobs to their dependents ([`crate::state::dependencies`]).

use raftq_types::job::{
    Status,
    dependency::{Verdict, verdict},
};

use crate::step::{Step, authorized_job::Named, resolve_dependencies::is_settled};

/// Wakes the dependents of finished jobs, up to the entry's remaining budget.
pub fn dependents(step: &mut Step) {
    while step.wakes_left > 0 {
        let state = &mut *step.state;
        let Some(dependent) = state.dependencies.latch_next(&mut state.changes) else { return };
        step.wakes_left -= 1;
        let job = step.live(dependent).expect("a dependent is live");
        let is_due = match verdict(step.state.dependencies.of(dependent), job.current()) {
            Verdict::Open => false,
            Verdict::Met => job.status() == Status::Blocked,
            Verdict::Failed(_) => is_settled(job, step.state.level),
        };
        if is_due {
            // If this unit is skipped after a panic, the job is left unchanged.
            step.piece(|step| step.change(Named::by_queue(dependent), |_, _| ()));
        }
    }
}
