//! Edits a workflow and restarts it from a step in one command, so that it never runs between the two.

use raftq_types::{
    applied::CommandResponse,
    command::JobEdit,
    ids::JobId,
    refusal::{Refusal, StateCause},
};

use super::retry_from;
use crate::{
    commands::{
        edit::{self, NeedsIntent},
        requeue::RequeueAction,
    },
    context::{ApplyContext, authorized_job::AuthorizedJob, view::RequestView},
};

pub fn edit_and_restart(
    context: &mut ApplyContext,
    id: JobId,
    edit: &JobEdit,
    needs_intent: NeedsIntent,
    step: &str,
) -> CommandResponse {
    match check(context.view(), id, edit, step) {
        Ok(_) => {}
        // As in a plain edit, the API then rebuilds the spec.
        Err(changed @ Refusal::Changed { .. }) => return CommandResponse::Refused(changed),
        Err(refusal) => return CommandResponse::Jobs(vec![Err(refusal)]),
    }

    match edit::edit(context, id, edit, needs_intent) {
        CommandResponse::Jobs(results) if results.iter().all(Result::is_ok) => {
            retry_from::retry_from(context, id, step)
        }
        rejection => rejection,
    }
}

pub fn check(view: RequestView, id: JobId, edit: &JobEdit, step: &str) -> Result<AuthorizedJob, Refusal> {
    // A new start time could end the delay that has stopped the job.
    let (_, spec) = edit::check(view, id, edit)?;
    if spec.zip(view.spec(id)).is_some_and(|(new, old)| new.when != old.when) {
        return Err(Refusal::invalid("from_step", "cannot be combined with a new start time"));
    }

    match retry_from::check(view, id, step)? {
        (_, RequeueAction::Nothing(_), ..) => Err(StateCause::NotRestartable.into()),
        (target, ..) => Ok(target),
    }
}
