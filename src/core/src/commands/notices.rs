//! Configures the command that runs when a job fails, and submits the jobs that run that command.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{Notification, PolicyChange},
    error_code::ErrorCode,
    job::Spec,
    limits,
    refusal::Refusal,
};

use crate::{
    commands::{
        admin::settings,
        submit::{self, cardinality, environment},
    },
    context::{ApplyContext, view::RequestView},
    query::grants::GrantUse,
    rows::keys,
};

/// Changes the policy and the failure command. `None` removes the command.
pub fn set_command(context: &mut ApplyContext, change: &PolicyChange, command: Option<&Arc<str>>) -> CommandResponse {
    let checked = limits::check_text("on_failure_run", command.map(|text| &**text), limits::TEXT_BYTES_MAX);
    let response = checked.map_or_else(CommandResponse::Refused, |()| settings::update_settings(context, change));
    if !matches!(response, CommandResponse::Done) {
        return response;
    }
    let command = command.filter(|command| !command.trim().is_empty());
    match command {
        Some(command) => context.state.changes.put(keys::FailureCommand, (&**command).into()),
        None => context.state.changes.delete(keys::FailureCommand),
    }
    context.state.failure_command = command.cloned();
    response
}

/// Rejects a spec whose failure job could not be submitted, while the submitter can still be told.
pub fn check_failure_job(view: RequestView, spec: &Spec) -> Result<(), Refusal> {
    let Some(job) = &spec.failure_job else { return Ok(()) };
    view.authorize_new_job(&job.queue, None)?;
    cardinality::check_cardinality(view.state, job).map_err(|refusal| refusal.within("on_failure_job"))
}

/// Submits the jobs that report failures. A notice is retained if the queue cannot accept its job yet. The leader can
/// send a notice twice, so unknown notices are ignored.
pub fn submit_notifications(context: &mut ApplyContext, notifications: &[Notification]) -> CommandResponse {
    for Notification { notice, job } in notifications {
        let is_submitted = |context: &mut ApplyContext| job.as_ref().is_none_or(|job| try_submit(context, job));
        // Drop a notice that causes a panic, because the leader would otherwise resend it forever.
        if context.state.notices.contains_key(notice) && context.run_unit(is_submitted).unwrap_or(true) {
            context.state.notices.remove(notice);
            context.state.changes.delete(keys::Notice(*notice));
        }
    }
    CommandResponse::Done
}

/// Submits a notification job. Returns `false` if the submission should be retried later.
fn try_submit(context: &mut ApplyContext, job: &Arc<Spec>) -> bool {
    if context.state.drain.drained {
        return false;
    }
    let mut job = job.clone();
    if environment::check(context.state, &job).is_err() {
        Arc::make_mut(&mut job).environment = None;
    }
    // A job's failure command has that job's grant. The cluster's command has no rights, but must be submitted.
    let source = Arc::clone(&job);
    let submit =
        |context: &mut ApplyContext| submit::submit_batch(context, &[Ok(job)], submit::Atomicity::PerJob).remove(0);
    let result = if source.submitted_by.is_none() || !context.state.rules().failure_hooks_run_as_submitter {
        submit(context)
    } else {
        context.with_rights_of(&source, GrantUse::Submitter, submit)
    };
    !result.is_err_and(|refusal| matches!(refusal.error_code(), ErrorCode::QueueFull | ErrorCode::Busy))
}
