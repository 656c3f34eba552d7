//! Delivers the outcome of a child to the steps that wait for it.
//!
//! Any number of steps can wait for one job, so its end only adds the outcome to a work list, which
//! [`crate::commands::settle`] empties. The outcome is captured immediately, because the same call can delete the job.

use raftq_types::{
    command::panic_record::BackgroundTask,
    ids::JobId,
    job::{Attempt, Job, Status},
    limits,
    workflow::{ChildOutcome, StepStatus, WaitRole},
};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob, continuations::status_of_work},
    rows::{
        FinishedPlace, keys,
        workflow::{PendingOutcome, StoredChild},
    },
    state::workflows::ChildSlot,
};

/// The maximum size of a child's error in its parent's rows. The limit is small because a step can have 10,000 children.
const CHILD_ERROR_BYTES_MAX: usize = 1 << 10;

/// The failure reasons that only a parent's copy of an outcome can have. The state hash covers them.
const DELETED: &str = "deleted";
const RESULT_TOO_LARGE: &str = "result_too_large";

impl ApplyContext<'_> {
    /// Schedules the delivery of a job's outcome to the steps that wait for it, unless the job has no outcome yet.
    pub fn report_to_parents(&mut self, id: JobId) {
        if !self.state.waits.is_awaited(id) {
            return;
        }
        if !self.state.rules().entry_budget {
            return self.copy_outcome_to_parents(id);
        }
        let Some(outcome) = self.child_outcome(id) else { return };
        let pending = self.share_result(id, outcome);
        let replaced = self.state.waits.put_outcome(&mut self.state.changes, id, pending);
        self.release_pending_result(id, replaced);
    }

    /// Drops a job's pending outcome. If the job runs again, the steps that have not received it continue to wait.
    pub(super) fn withdraw_outcome(&mut self, id: JobId) {
        let pending = self.state.waits.remove_outcome(&mut self.state.changes, id);
        self.release_pending_result(id, pending);
    }

    /// Delivers one pending outcome to one step, and returns whether there was anything to do.
    pub fn deliver_next_outcome(&mut self) -> bool {
        match self.next_delivery() {
            None => return false,
            Some((child, None)) => self.withdraw_outcome(child),
            Some((child, Some(slot))) => {
                let pending = self.state.waits.outcome(child).expect("the child is on the work list").clone();
                let parent = BackgroundTask::Job(slot.0.job);
                self.run_background_task(parent, |context| context.deliver_outcome(slot, pending));
            }
        }
        true
    }

    /// Returns a child with a pending outcome, and the next step that waits for it, if one is left.
    fn next_delivery(&self) -> Option<(JobId, Option<ChildSlot>)> {
        let waits = &self.state.waits;
        waits.ended_children().find_map(|child| {
            let slot = waits.slots_of(child).find(|(step, _)| !self.state.faults.is_job_suspended(step.job));
            (slot.is_some() || !waits.is_awaited(child)).then_some((child, slot))
        })
    }

    /// Stores a child's outcome with its step, and ends the wait if this was the last child.
    pub fn deliver_outcome(&mut self, slot: ChildSlot, mut pending: PendingOutcome) {
        let (id, child_index) = slot;
        if pending.outcome.status == Status::Running {
            if self.await_continuation(slot) {
                return;
            }
            pending.outcome = outcome_of_deleted_job();
        }
        if pending.outcome.status != Status::Success && self.follow_successor(slot) {
            return;
        }

        let child = self.state.waits.remove_child(&mut self.state.changes, slot);
        let mut wait = self.state.waits.get(id).expect("an awaited child has an open wait").clone();
        wait.pending -= 1;
        if self.is_wait_of_closed_step(id, &wait) {
            return match wait.pending {
                0 => self.end_stopped_wait(id),
                _ => self.state.waits.put(&mut self.state.changes, id, wait),
            };
        }

        // A parent that has stopped its child never receives the child's failure, such as that of a compensation.
        let is_received = child.is_owned && wait.role != WaitRole::Stopping;
        if is_received && pending.outcome.status == Status::Error && self.state.rules().reliable_compensation {
            self.assign_failure(child.id, id.job);
        }

        let PendingOutcome { outcome, shared_bytes } = self.fit_into_parent(id.job, pending);
        wait.failed += u32::from(outcome.status != Status::Success);
        let row = if shared_bytes.is_some() {
            self.use_shared_result(id.job, child.id);
            StoredChild::EndedWithSharedResult(child, Box::new(outcome))
        } else {
            StoredChild::Ended(child, Box::new(outcome))
        };
        self.state.changes.put(id.child_key(child_index), row);

        match (wait.pending, wait.failed) {
            (0, 0) => self.end_wait(id, StepStatus::Success, None),
            (0, _) if wait.role == WaitRole::Stopping => self.end_stopped_wait(id),
            (0, _) => self.end_wait(id, StepStatus::Error, None),
            _ => self.state.waits.put(&mut self.state.changes, id, wait),
        }
    }

    /// Records that the parent handles this failure. Retrying only the child could pack an order that was refunded.
    fn assign_failure(&mut self, child: JobId, parent: JobId) {
        if self.state.rules().retention_spares_children && self.find_unchecked(child).is_some() {
            // Retention must read the job to learn whether a user has repaired it since.
            self.list_as_not_plain(child);
        }
        // Only the child's own retry finishes its compensation, so that failure must stay visible.
        if self.find_unchecked(child).is_some_and(|found| has_failed_compensation(found.job())) {
            return;
        }

        if self.live_job(child).is_some() {
            self.change_silently(AuthorizedJob::system(child), |job, _| job.lineage_mut().failure_owner = Some(parent));
        } else if let Some(mut finished) = self.finished_row(child) {
            finished.job.lineage_mut().failure_owner = Some(parent);
            self.state.changes.put(FinishedPlace::of(&finished.job).key_of(child), finished);
        }
    }

    /// Counts the outcome toward the parent's size limit. A shared result counts too, because each replay loads it.
    fn fit_into_parent(&mut self, parent: JobId, mut pending: PendingOutcome) -> PendingOutcome {
        self.change_silently(AuthorizedJob::system(parent), |job, _| {
            let PendingOutcome { outcome, shared_bytes } = &mut pending;
            if !job.history_has_room_for(outcome.bytes() + shared_bytes.unwrap_or(0)) {
                outcome.error = None;
                outcome.summary = None;
                if outcome.result.take().is_some() || shared_bytes.take().is_some() {
                    outcome.status = Status::Error;
                    outcome.fail_reason = Some(RESULT_TOO_LARGE.into());
                }
            }
            job.workflow_mut().bytes += outcome.bytes() + shared_bytes.unwrap_or(0);
        });
        pending
    }

    /// Returns the outcome of a job that has finished, has failed or no longer exists. A hold is not an outcome.
    pub fn child_outcome(&self, id: JobId) -> Option<ChildOutcome> {
        if let Some(job) = self.live_job(id) {
            return job.awaits_retry().then(|| self.describe_outcome(job, Status::Error, None));
        }
        Some(match self.finished_row(id) {
            Some(ended) => self.describe_outcome(&ended.job, status_of_work(&ended.job), ended.attempt),
            None => outcome_of_deleted_job(),
        })
    }

    fn describe_outcome(&self, job: &Job, status: Status, only_attempt: Option<Box<Attempt>>) -> ChildOutcome {
        let op = job.current() as u32;
        let runs = job.current_op().runs();
        let ended_at = runs.ended_at.time();
        let run_ms = job.started_at.time().zip(ended_at).map(|(start, end)| end.0.saturating_sub(start.0));
        let mut outcome = ChildOutcome { status, result: None, fail_reason: None, error: None, run_ms, summary: None };

        if status == Status::Success {
            if let Some(stored) = self.read(keys::Result(job.id, op)) {
                outcome.result = stored.result;
            }
        } else if status == Status::Error {
            let last = || self.read(keys::Attempt(job.id, op, runs.recorded.checked_sub(1)? % limits::ATTEMPTS_KEPT));
            if let Some(attempt) = only_attempt.or_else(last) {
                outcome.error = error_text(&attempt);
                if self.state.rules().applications {
                    outcome.summary = summary(&attempt).filter(|line| outcome.error.as_ref() != Some(line));
                }
                outcome.fail_reason = attempt.fail_reason;
            }
        }
        outcome
    }
}

/// Returns whether a retry of this failed job would continue to undo its steps. Always false below feature level 15.
///
/// Pending undos do not suffice. After a bug in its handler, a job has not begun them, and a retry continues its work.
fn has_failed_compensation(job: &Job) -> bool {
    let is_undoing = job.step_state().is_some_and(|state| state.is_undoing);
    let has_failed_step = job.workflow().is_some_and(|workflow| !workflow.failed_steps.is_empty());
    (is_undoing && has_failed_step) || job.is_undoing()
}

fn outcome_of_deleted_job() -> ChildOutcome {
    ChildOutcome {
        status: Status::Canceled,
        result: None,
        fail_reason: Some(DELETED.into()),
        error: None,
        run_ms: None,
        summary: None,
    }
}

/// Returns the worker's error, which a parent can catch, or else the last line of the output that explains the failure.
fn error_text(attempt: &Attempt) -> Option<Box<str>> {
    let last_line = || attempt.error_texts().find_map(|text| text.lines().rfind(|line| !line.trim().is_empty()));
    let text = attempt.error.as_deref().or_else(last_line)?;
    Some(limits::truncate_text(text, CHILD_ERROR_BYTES_MAX).into())
}

fn summary(attempt: &Attempt) -> Option<Box<str>> {
    Some(limits::truncate_text(attempt.error_lines().next()?, limits::SUMMARY_BYTES_MAX).into())
}
