//! Stores a notice for each failure that has a failure command ([`raftq_types::notice`]).

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{FailureRule, RunPolicy, Status},
    notice::{FailureNotice, NoticeId},
};

use crate::{
    rows::{Row, RowKey},
    step::ApplyContext,
};

/// Stores a notice if the job's new status is a failure. A kicked job can fail again immediately.
pub fn record_job_failure(step: &mut ApplyContext, id: JobId, policy: &RunPolicy, status: Status) {
    if matches!(status, Status::Buried | Status::Error) && has_failure_command(step, &policy.on_failure) {
        store(step, FailureNotice::Job(id));
    }
}

/// Stores a notice that a schedule did not submit a job for a slot.
pub fn record_skipped_slot(step: &mut ApplyContext, schedule: &Arc<str>, notice: FailureNotice) {
    let Some(Row::Spec(spec)) = step.read(&RowKey::ScheduleSpec(schedule.clone())) else { return };
    if has_failure_command(step, &spec.policy.on_failure) {
        store(step, notice);
    }
}

fn has_failure_command(step: &ApplyContext, rule: &FailureRule) -> bool {
    let has_hook = || rule.command().map_or(step.state.failure_command.is_some(), |command| !command.trim().is_empty());
    step.state.rules().failure_hooks && has_hook()
}

fn store(step: &mut ApplyContext, notice: FailureNotice) {
    let last = step.state.notices.last_key_value().map(|(id, _)| *id).filter(|id| id.index == step.index);
    let id = NoticeId { index: step.index, number: last.map_or(0, |id| id.number + 1) };
    step.state.changes.put(RowKey::Notice(id), Row::Notice(notice.clone()));
    step.state.notices.insert(id, notice);
}
