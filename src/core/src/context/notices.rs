//! Stores a notice for each failure that has a failure command ([`raftq_types::notice`]).

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{FailureRule, RunPolicy, Status},
    notice::{FailureNotice, NoticeId},
};

use crate::{context::ApplyContext, rows::keys};

/// Stores a notice if the job's new status is a failure. A requeued job can fail again immediately.
pub fn record_job_failure(context: &mut ApplyContext, id: JobId, policy: &RunPolicy, status: Status) {
    if !matches!(status, Status::Suspended | Status::Error) {
        return;
    }
    if has_failure_command(context, &policy.on_failure) {
        store(context, FailureNotice::Job(id));
    }
    if context.state.rules().outcomes_reach_callers && context.spec(id).is_some_and(|spec| spec.failure_job.is_some()) {
        store(context, FailureNotice::FailureJob(id));
    }
}

/// Stores a notice that a schedule did not submit a job for a slot.
pub fn record_skipped_slot(context: &mut ApplyContext, schedule: &Arc<str>, notice: FailureNotice) {
    let Some(spec) = context.read(keys::ScheduleSpec(schedule.clone())) else { return };
    if has_failure_command(context, &spec.policy.on_failure) {
        store(context, notice);
    }
}

/// Stores a notice for the schedule's own hook. The cluster's hook already learns of the job that failed.
pub fn record_failed_run(context: &mut ApplyContext, schedule: &Arc<str>, notice: FailureNotice) {
    let Some(spec) = context.read(keys::ScheduleSpec(schedule.clone())) else { return };
    if spec.policy.on_failure.command().is_some() && has_failure_command(context, &spec.policy.on_failure) {
        store(context, notice);
    }
}

fn has_failure_command(context: &ApplyContext, rule: &FailureRule) -> bool {
    let has_hook =
        || rule.command().map_or(context.state.failure_command.is_some(), |command| !command.trim().is_empty());
    context.state.rules().failure_hooks && has_hook()
}

fn store(context: &mut ApplyContext, notice: FailureNotice) {
    let last = context.state.notices.last_key_value().map(|(id, _)| *id).filter(|id| id.index == context.index);
    let id = NoticeId { index: context.index, number: last.map_or(0, |id| id.number + 1) };
    context.state.changes.put(keys::Notice(id), notice.clone());
    context.state.notices.insert(id, notice);
}
