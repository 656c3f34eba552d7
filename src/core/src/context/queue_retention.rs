//! Tells a queue's own retention about the jobs that fail, finish, are retried or are deleted.
//! [`crate::commands::queue_retention`] does the work in ticks.

use std::sync::Arc;

use raftq_types::{
    ids::{JobId, WallMs},
    job::Job,
};

use crate::{
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob},
    rows::{JobSpan, keys},
};

/// The source of the reason that a job gets when retention finishes it.
const REASON_SOURCE: &str = "retention";

impl ApplyContext<'_> {
    /// Indexes a finished job if its queue has its own deletion age.
    pub fn index_for_queue_retention(&mut self, job: &Job) {
        if self.state.retention.overrides_deletion(&job.shape.queue) {
            let end = job.ended_at.time().expect("a finished job has a finish time");
            self.add_to_retention_index(&job.shape.queue, end, job.id);
            // The cluster's policy deletes plain jobs without looking at their queue.
            self.list_as_not_plain(job.id);
        }
    }

    pub fn add_to_retention_index(&mut self, queue: &Arc<str>, end: WallMs, id: JobId) {
        let job = JobSpan::from(id);
        let state = &mut *self.state;
        state.changes.update_bits(self.rows, keys::QueueEndedAt(queue.clone(), end, job.span), |bits| bits | job.bits);
        state.retention.edit(&mut state.changes, queue, |record| {
            record.oldest_end = Some(record.oldest_end.map_or(end, |oldest| oldest.min(end)));
        });
    }

    pub fn remove_from_retention_index(&mut self, queue: &Arc<str>, end: WallMs, jobs: JobSpan) {
        if self.state.retention.get(queue).oldest_end.is_some() {
            let key = keys::QueueEndedAt(queue.clone(), end, jobs.span);
            self.state.changes.update_bits(self.rows, key, |bits| bits & !jobs.bits);
        }
    }

    /// Records when the queue's oldest failed job must finish. If that job leaves earlier, the tick finds nothing to do
    /// and calls this method again.
    pub fn schedule_failure_expiry(&mut self, queue: &Arc<str>) {
        let due = self.next_failure_to_finish(queue).map(|(due, _)| due);
        self.state.retention.edit(&mut self.state.changes, queue, |record| record.failures_due = due);
    }

    /// Returns the failed job that the queue's retention finishes next, and when.
    pub fn next_failure_to_finish(&self, queue: &str) -> Option<(WallMs, JobId)> {
        let settings = self.state.retention.all().get(queue)?.settings;
        let failed = &self.state.indexes.queue_index(queue)?.failed;
        let (failed_at, id) = *failed.first()?;
        if settings.failed_jobs_max.is_some_and(|max| failed.len() as u64 > max) {
            return Some((failed_at.min(self.wall()), id));
        }
        Some((WallMs(failed_at.0.saturating_add(settings.finish_failed_after_ms?)), id))
    }

    /// Finishes a failed job as if its policy had been `error`. Its failure hook does not run a second time.
    pub fn finish_failed_job(&mut self, id: JobId) {
        // The index of failed jobs cannot depend on the feature level, so an older job leaves it only now.
        if self.state.rules().workflows_keep_history && self.state.live[&id].outlasts_failure_limits() {
            return self
                .change_silently(AuthorizedJob::system(id), |job, _| job.step_state_mut().replay.is_strict = true);
        }

        self.reported_failure = Some(id);
        self.change(AuthorizedJob::system(id), |job, writer| {
            attempt::append_reason(job, writer, REASON_SOURCE, "the queue no longer keeps this failed job for a retry");
            attempt::fail(job, writer);
        });
        self.reported_failure = None;
    }
}
