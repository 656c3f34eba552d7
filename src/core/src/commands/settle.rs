//! Applies the consequences of earlier changes, before every claim and after every request.
//!
//! A change that affects other jobs only adds to a stored work list. If the entry's budget runs out, the lists keep the
//! next tick due, so the work continues on whichever node leads then.

use crate::{
    commands::{batch, failure_job, removal, workflow::orphans},
    context::{ApplyContext, budget::Account, wake},
    migrate::replay,
};

pub fn settle(context: &mut ApplyContext) {
    if !context.state.rules().settles_before_claims {
        return replay::settle::after_request(context);
    }

    // This cannot be left to a later entry, so the request pays for it and later requests wait instead.
    context.batches().recheck_callbacks();

    // Earlier changes decide the consequences, so the token of the current request must not restrict them.
    let rights = context.rights.take();
    context.charge_to(Account::Consequences, run_work_lists);
    context.rights = rights;
}

/// Like [`settle`], except that older feature levels do not settle here.
pub fn settle_before_claim(context: &mut ApplyContext) {
    if context.state.rules().settles_before_claims {
        settle(context);
    }
}

/// Returns whether [`settle`] has left work that can make a blocked job ready. Work that is suspended after a panic
/// stays on its list for an hour, so nothing may wait for it.
pub fn has_postponed_wakeups(context: &ApplyContext) -> bool {
    let state = &*context.state;
    let has_work = state.dependencies.has_pending_wakeups()
        || state.waits.ended_children().next().is_some()
        || state.waits.first_orphan(state.rules()).is_some();
    has_work && state.faults.suspended().is_empty()
}

fn run_work_lists(context: &mut ApplyContext) {
    loop {
        while context.has_budget() && batch::move_next_descendants(context) {}
        while advance_workflows(context) {}
        wake::dependents(context);
        while context.has_budget() && removal::release_next_inputs(context) {}

        // Waking a job can end it, which orphans its children and gives its parents an outcome.
        if !advance_workflows(context) {
            return failure_job::submit_new(context);
        }
    }
}

/// Cancels one orphan or delivers one child's outcome. Returns false if there is no such work, or no budget.
///
/// Orphans come first, so that neither an outcome nor a dependency starts a job that is about to be canceled.
fn advance_workflows(context: &mut ApplyContext) -> bool {
    context.has_budget() && (orphans::cancel_next(context) || context.deliver_next_outcome())
}
