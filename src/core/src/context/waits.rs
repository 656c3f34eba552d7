//! Ends the waits of workflows. The cluster decides each wait once, and stores the outcome in the waiting job's rows.

use raftq_types::{
    command::CancelHow,
    ids::JobId,
    job::{Job, Json},
    workflow::{OpenWait, Step, StepStatus, WaitRole},
};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::{mailbox::QueuedSignal, workflow::StepId},
};

impl ApplyContext<'_> {
    pub fn read_step(&self, id: StepId) -> Box<Step> {
        self.read(id.key()).expect("a job's steps are deleted only with the job")
    }

    /// Records the outcome of an open wait, and resumes the job.
    pub fn end_wait(&mut self, id: StepId, status: StepStatus, result: Option<Json>) {
        let step = Step { status, result, ..*self.read_step(id) };
        self.store_outcome(id, step);
    }

    pub fn end_wait_with_signal(&mut self, id: StepId, signal: QueuedSignal) {
        let arrival = Some(signal.arrival);
        let step = Step { status: StepStatus::Success, result: signal.value, arrival, ..*self.read_step(id) };
        self.store_outcome(id, step);
    }

    fn store_outcome(&mut self, id: StepId, step: Step) {
        self.state.waits.remove(&mut self.state.changes, id);
        let resumes = !self.awaits_stopping_children(id.job);
        self.change(AuthorizedJob::system(id.job), |job, writer| {
            let order = job.next_order(step.step_type);
            writer.put_step(job, id, Box::new(Step { order: Some(order), ended_at: Some(writer.clocks.wall), ..step }));

            // A run suspends only after it has received every outcome, even if its worker sends no receipts.
            if writer.rules.receipts && job.awaits_steps() {
                job.step_state_mut().received.get_or_insert(order);
            }

            job.workflow_mut().has_news = true;
            if resumes {
                job.resume();
            }
            job.restart_time_limit(writer.clocks.cluster);
        });
    }

    /// Removes an open wait without an outcome, and schedules the cancellation of the children that its step created.
    pub fn close_wait(&mut self, id: StepId, how: CancelHow) {
        let children = self.state.waits.remove(&mut self.state.changes, id);
        for child in children.into_iter().filter(|child| child.is_owned) {
            self.state.waits.add_orphan(&mut self.state.changes, child.id, how);
        }
    }

    /// Cancels the open waits of a job or op that has ended. Children that undo its work continue.
    pub fn cancel_waits(&mut self, id: JobId, how: CancelHow) {
        let open: Vec<_> = self.state.waits.of_job(id).map(|(id, wait)| (id, wait.role)).collect();
        for (id, role) in open {
            if role == WaitRole::Compensation {
                self.state.waits.remove(&mut self.state.changes, id);
            } else {
                self.close_wait(id, how);
            }
            self.mark_canceled(id);
        }
    }

    /// Makes a step void whose wait has been removed, unless the step was closed before.
    pub(super) fn mark_canceled(&mut self, id: StepId) {
        let mut step = self.read_step(id);
        if step.status != StepStatus::Waiting && self.state.rules().workflows_keep_history {
            return;
        }
        step.status = StepStatus::Canceled;
        step.ended_at = Some(self.wall());

        // In all other cases, the next run starts a new generation of the history, and reads it in full.
        if self.live_job(id.job).is_some_and(|job| job.is_compensating() || self.has_stopping_final_run(job)) {
            self.change_silently(AuthorizedJob::system(id.job), |job, writer| writer.put_step(job, id, step));
        } else {
            self.state.changes.put(id.key(), step);
        }
    }

    /// Lets the end of the job stop its compensation too.
    pub fn expose_compensations(&mut self, id: JobId) {
        let protected = self.state.waits.of_job(id).filter(|(_, wait)| wait.role == WaitRole::Compensation);
        let protected: Vec<_> = protected.map(|(id, wait)| (id, wait.clone())).collect();
        for (id, wait) in protected {
            self.state.waits.put(&mut self.state.changes, id, OpenWait { role: WaitRole::Ordinary, ..wait });
        }
    }

    /// Applies the end of a job, which has finished or was deleted, to its own waits and to the waits for it.
    pub fn settle_waits(&mut self, id: JobId, how: CancelHow) {
        self.state.waits.remove_orphan(&mut self.state.changes, id);
        self.cancel_waits(id, how);
        self.report_to_parents(id);
    }
}

/// Returns how a job's children are canceled when the job stops waiting for them.
pub(super) fn child_cancellation(job: &Job) -> CancelHow {
    if job.workflow().is_some_and(|workflow| workflow.kills_children) { CancelHow::Kill } else { CancelHow::AfterOp }
}
