//! Enforces `max_fails`. A member is put on hold if its batch is at the member's limit when another member fails, or
//! when the member arrives or is requeued. Lifting a hold is neither, so a user can still let a job run.

use raftq_types::{
    command::panic_record::BackgroundTask,
    ids::JobId,
    job::{Job, Suspension},
};

use super::Batches;
use crate::{
    context::{attempt::append_reason, authorized_job::AuthorizedJob},
    query::groups::MAX_FAILS_SOURCE,
    rows::batches::{Batch, BatchId},
    state::batches::failure_limit,
};

impl Batches<'_, '_> {
    /// Schedules a check of a live job's failure limit. The check waits for the end of the request, which may also
    /// retry the failures.
    pub fn note_arrival(&mut self, id: JobId) {
        let has_limit = |job: &Job| job.policy.max_fails.is_some();
        if self.rules.batches && self.context.live_job(id).is_some_and(has_limit) {
            self.context.batch_scope.arrivals.insert(id);
        }
    }

    /// Holds the jobs whose limits are reached. If the entry's budget runs out, the next tick does the rest.
    pub fn enforce_failure_limits(&mut self) {
        while let Some(id) = self.context.batch_scope.arrivals.pop_first() {
            if let Some(batch) = self.halted_batch(id, |_| true) {
                self.context.run_unit(|context| context.batches().hold(id, &batch));
            }
        }
        while self.context.can_wake()
            && let Some(batch) = self.index().halting.pending.first()
        {
            let batch = self.batch(*batch);
            if self
                .context
                .run_background_task(BackgroundTask::HoldFailedGroups, |context| context.batches().halt(&batch))
                .is_none()
            {
                return;
            }
        }
    }

    /// Holds a job that a claim is about to grant, if its hold was postponed. Returns whether the hold was due.
    pub fn hold_if_due(&mut self, id: JobId) -> bool {
        // Once a halt is complete, a member is ready only because a user has lifted its hold.
        let pending = &self.index().halting.pending;
        if !self.rules.splits_preserve_results || pending.is_empty() {
            return false;
        }
        let Some(batch) = self.halted_batch(id, |batch| pending.contains(&batch)) else { return false };

        // The hold is not the claimant's request, so the claimant's permissions must not restrict it.
        let rights = self.context.rights.take();
        self.context.run_background_task(BackgroundTask::Job(id), |context| context.batches().hold(id, &batch));
        self.context.rights = rights;
        true
    }

    fn halted_batch(&self, id: JobId, is_candidate: impl Fn(BatchId) -> bool) -> Option<Batch> {
        let job = self.context.live_job(id)?;
        self.index().counted_memberships(id).into_iter().find_map(|membership| {
            let limit = failure_limit(job, membership).filter(|_| is_candidate(membership.batch))?;
            let batch = self.batch(membership.batch);
            (self.failures(&batch) >= u64::from(limit)).then_some(batch)
        })
    }

    fn halt(&mut self, batch: &Batch) {
        let failures = self.failures(batch);

        // Reading the batch may have spent the budget, and every attempt must make progress.
        let mut can_wait = !self.rules.splits_preserve_results;
        while let Some(id) = self.index().first_stoppable(batch.id, failures) {
            if can_wait && !self.context.can_wake() {
                return;
            }
            can_wait = true;
            self.context.count_wake();
            self.hold(id, batch);
        }
        self.index_mut().halting.pending.remove(&batch.id);
    }

    fn failures(&self, batch: &Batch) -> u64 {
        self.context.state.batch_counts(batch, |_| true).failures()
    }

    fn hold(&mut self, id: JobId, batch: &Batch) {
        let reason = format!("group {} reached its failure limit", batch.group);
        self.context.change(AuthorizedJob::system(id), |job, writer| {
            append_reason(job, writer, MAX_FAILS_SOURCE, &reason);
            job.wait.suspend(Suspension::OnHold);
        });
    }
}
