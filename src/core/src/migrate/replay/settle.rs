//! The consequences of a request below feature level 13.

use crate::{
    commands::{cancel, workflow::orphans::PARENT_ENDED},
    context::{ApplyContext, wake},
};

/// Wakes dependents, and cancels the children of jobs that have ended, even if other steps wait for them.
pub fn after_request(context: &mut ApplyContext) {
    wake::dependents(context);
    let rights = context.rights.take();
    while context.can_wake()
        && let Some((id, how)) = context.state.waits.first_orphan(context.state.rules())
    {
        context.count_wake();
        context.state.waits.remove_orphan(&mut context.state.changes, id);
        context.run_unit(|context| cancel::cancel_one(context, id, how, Some(PARENT_ENDED)).ok());
        wake::dependents(context);
    }
    context.rights = rights;
}

/// Wakes the dependents that a request's lease calls have unblocked. Orphans are canceled only after the claim.
pub fn after_lease_calls(context: &mut ApplyContext) {
    if !context.state.rules().settles_before_claims {
        wake::dependents(context);
    }
}
