//! Stores a notice for each failure that has a failure command ([`raftq_types::notice`]).

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{FailureRule, Job, RunPolicy, Status},
    notice::{FailureNotice, NoticeId},
    refusal::Refusal,
};

use crate::{
    context::{ApplyContext, attempt::append_reason, authorized_job::AuthorizedJob, writer::JobRowWriter},
    rows::{FinishedPlace, keys, workflow::failure_job_key},
};

const REASON_SOURCE: &str = "on_failure_job";

impl ApplyContext<'_> {
    /// Records the handler of a job's latest failure. The row is deleted with the failed job.
    pub fn record_failure_job(&mut self, failed: JobId, handler: JobId) {
        self.list_as_not_plain(failed);
        self.state.changes.put(failure_job_key(failed), handler.0);
    }

    /// Adds the cause to the reasons of the failed job, because no caller is left to receive it.
    pub fn record_rejected_failure_job(&mut self, failed: JobId, refusal: &Refusal) {
        // Only the code is stored, because the wording of a refusal changes without a feature level.
        let text = format!("the failure job was rejected: {}", refusal.error_code().as_str());
        let append = |job: &mut Job, writer: &mut JobRowWriter| append_reason(job, writer, REASON_SOURCE, &text);

        self.list_as_not_plain(failed);
        if self.live_job(failed).is_some() {
            self.change_silently(AuthorizedJob::system(failed), append);
        } else if let Some(mut ended) = self.finished_row(failed) {
            let rules = self.state.rules();
            append(&mut ended.job, &mut JobRowWriter::new(&mut self.state.changes, self.rows, self.clocks, rules));
            self.state.changes.put(FinishedPlace::of(&ended.job).key_of(failed), ended);
        }
    }
}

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
