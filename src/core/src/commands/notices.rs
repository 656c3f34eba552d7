//! Configures the command that runs when a job fails, and submits the jobs that run that command.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{Notification, PolicyChange},
    error_code::ErrorCode,
    ids::JobId,
    job::Spec,
    limits,
    notice::{FailureNotice, NoticeId},
    refusal::Refusal,
};

use crate::{
    commands::{
        admin::settings,
        failure_job,
        submit::{self, environment},
    },
    context::ApplyContext,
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

/// Submits the jobs that report failures. A notice is retained if the queue cannot accept its job yet. The leader can
/// send a notice twice, so unknown notices are ignored.
pub fn submit_notifications(context: &mut ApplyContext, notifications: &[Notification]) -> CommandResponse {
    for Notification { notice, job } in notifications {
        match context.state.notices.get(notice) {
            None => {}
            Some(&FailureNotice::FailureJob(failed)) => drop(failure_job::submit(context, *notice, failed)),
            Some(_) => drop(resolve(context, *notice, |context| {
                job.as_ref().is_none_or(|job| try_submit(context, job).is_some())
            })),
        }
    }
    CommandResponse::Done
}

/// Removes a notice unless `submit` returns false. Returns whether the notice was removed.
pub(super) fn resolve(
    context: &mut ApplyContext,
    id: NoticeId,
    submit: impl FnOnce(&mut ApplyContext) -> bool,
) -> bool {
    // Drop a notice that causes a panic, because the leader would otherwise resend it forever.
    let is_resolved = context.run_unit(submit).unwrap_or(true);
    if is_resolved {
        context.state.notices.remove(&id);
        context.state.changes.delete(keys::Notice(id));
    }
    is_resolved
}

/// Submits the job that reacts to a failure. Returns `None` while the cluster is full or drained.
pub(super) fn try_submit(context: &mut ApplyContext, job: &Arc<Spec>) -> Option<Result<JobId, Refusal>> {
    if context.state.drain.drained {
        return None;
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
    match result {
        Err(refusal) if matches!(refusal.error_code(), ErrorCode::QueueFull | ErrorCode::Busy) => None,
        result => Some(result.map(|submitted| submitted.id)),
    }
}
