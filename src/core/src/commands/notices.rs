//! Configures the command that runs when a job fails, and submits the jobs that run that command.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{Notification, PolicyChange},
    job::Spec,
    limits,
};

use crate::{
    commands::{
        admin::settings,
        submit::{self, environment},
    },
    rows::{Row, RowKey},
    step::ApplyContext,
};

/// Changes the policy and the failure command. `None` removes the command.
pub fn set_command(step: &mut ApplyContext, change: &PolicyChange, command: Option<&Arc<str>>) -> CommandResponse {
    let checked = limits::check_text("on_failure_run", command.map(|text| &**text), limits::TEXT_BYTES_MAX);
    let answer = checked.map_or_else(CommandResponse::Refused, |()| settings::update_settings(step, change));
    if !matches!(answer, CommandResponse::Done) {
        return answer;
    }
    let command = command.filter(|command| !command.trim().is_empty());
    match command {
        Some(command) => step.state.changes.put(RowKey::FailureCommand, Row::FailureCommand((&**command).into())),
        None => step.state.changes.delete(RowKey::FailureCommand),
    }
    step.state.failure_command = command.cloned();
    answer
}

/// Submits the jobs that report failures. A notice is retained if the queue cannot accept its job yet. The leader can
/// send a notice twice, so unknown notices are ignored.
pub fn submit_notifications(step: &mut ApplyContext, notifications: &[Notification]) -> CommandResponse {
    for Notification { notice, job } in notifications {
        let is_submitted = |step: &mut ApplyContext| job.as_ref().is_none_or(|job| try_submit(step, job));
        // Drop a notice that causes a panic, because the leader would otherwise resend it forever.
        if step.state.notices.contains_key(notice) && step.run_unit(is_submitted).unwrap_or(true) {
            step.state.notices.remove(notice);
            step.state.changes.delete(RowKey::Notice(*notice));
        }
    }
    CommandResponse::Done
}

/// Submits a notification job. Returns `false` if the submission should be retried later.
fn try_submit(step: &mut ApplyContext, job: &Arc<Spec>) -> bool {
    if step.state.drain.drained {
        return false;
    }
    let mut job = job.clone();
    if environment::check(step, &job).is_err() {
        Arc::make_mut(&mut job).environment = None;
    }
    // A job's failure command is authorized as the job's submitter. The cluster-wide command has no submitter.
    let submitter = job.submitted_by.clone().filter(|_| step.state.rules().failure_hooks_run_as_submitter);
    let submit = |step: &mut ApplyContext| submit::submit_batch(step, &[Ok(job)], false).remove(0);
    let result = step.with_permissions_of(submitter.as_deref(), submit);
    !result.is_err_and(|refusal| matches!(refusal.code(), "queue_full" | "busy"))
}
