//! Ends the waits of workflows. The cluster decides each wait once, and copies the outcome into the waiting job's rows.

use raftq_types::{
    command::CancelHow,
    ids::JobId,
    job::{Attempt, Job, Json, Status},
    limits,
    workflow::{Child, ChildOutcome, Step, StepStatus},
};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::{Row, RowKey, workflow::StepId},
    state::workflows::ChildSlot,
};

/// The maximum size of a child's error in its parent's rows. The limit is small because a step can have 10,000 children.
const CHILD_ERROR_BYTES_MAX: usize = 1 << 10;

/// The failure reasons that only a parent's copy of an outcome can have. The state hash covers them.
const DELETED: &str = "deleted";
const RESULT_TOO_LARGE: &str = "result_too_large";

impl ApplyContext<'_> {
    pub fn read_step(&self, id: StepId) -> Box<Step> {
        self.read(&id.key()).and_then(Row::into_step).expect("a job's steps are deleted only with the job")
    }

    /// Records the outcome of an open wait, and resumes the job.
    pub fn end_wait(&mut self, id: StepId, status: StepStatus, result: Option<Json>) {
        self.state.waits.remove(&mut self.state.changes, id);
        let mut step = self.read_step(id);
        let order = self.change(AuthorizedJob::system(id.job), |job, _| {
            let workflow = job.workflow_mut();
            (workflow.has_news, workflow.is_suspended) = (true, false);
            workflow.next_order(step.step_type)
        });
        (step.status, step.order, step.result, step.ended_at) = (status, Some(order), result, Some(self.wall()));
        self.state.changes.put(id.key(), Row::Step(step));
    }

    /// Cancels the open waits of a job or op that has ended, and schedules the cancellation of the children that those
    /// steps created.
    pub fn cancel_waits(&mut self, id: JobId, kills_children: bool) {
        let how = if kills_children { CancelHow::Kill } else { CancelHow::AfterOp };
        let open: Vec<StepId> = self.state.waits.of_job(id).map(|(id, _)| id).collect();
        for id in open {
            let children = self.state.waits.remove(&mut self.state.changes, id);
            for child in children.into_iter().filter(|child| child.is_owned) {
                self.state.waits.add_orphan(&mut self.state.changes, child.id, how);
            }
            let mut step = self.read_step(id);
            (step.status, step.ended_at) = (StepStatus::Canceled, Some(self.wall()));
            self.state.changes.put(id.key(), Row::Step(step));
        }
    }

    /// Applies the end of a job, which has finished or was deleted, to its own waits and to the waits for it.
    pub fn settle_waits(&mut self, id: JobId, kills_children: bool) {
        self.state.waits.remove_orphan(&mut self.state.changes, id);
        self.cancel_waits(id, kills_children);
        self.report_to_parents(id);
    }

    /// Delivers a job's outcome to the steps that wait for it, unless the job has no outcome yet.
    ///
    /// This happens immediately instead of through a work list, because the same call can delete the job's result.
    pub fn report_to_parents(&mut self, id: JobId) {
        let slots: Vec<ChildSlot> = self.state.waits.slots_of(id).collect();
        if slots.is_empty() {
            return;
        }
        let Some(outcome) = self.child_outcome(id) else { return };
        for slot in slots {
            let child = self.state.waits.remove_child(&mut self.state.changes, slot);
            self.store_child_outcome(slot, child, outcome.clone());
        }
    }

    fn store_child_outcome(&mut self, (id, at): ChildSlot, child: Child, mut outcome: ChildOutcome) {
        self.change_silently(AuthorizedJob::system(id.job), |job, _| {
            let workflow = job.workflow_mut();
            if !workflow.has_room_for(outcome.bytes()) {
                outcome.error = None;
                if outcome.result.take().is_some() {
                    (outcome.status, outcome.fail_reason) = (Status::Error, Some(RESULT_TOO_LARGE.into()));
                }
            }
            workflow.bytes += outcome.bytes();
        });
        let mut wait = self.state.waits.get(id).expect("an awaited child has an open wait").clone();
        wait.pending -= 1;
        wait.failed += u32::from(outcome.status != Status::Success);
        self.state.changes.put(id.child_key(at), Row::Child(child, Some(Box::new(outcome))));
        match (wait.pending, wait.failed) {
            (0, 0) => self.end_wait(id, StepStatus::Success, None),
            (0, _) => self.end_wait(id, StepStatus::Error, None),
            _ => self.state.waits.put(&mut self.state.changes, id, wait),
        }
    }

    /// Returns the outcome of a job that has finished, has failed or no longer exists. A hold is not an outcome.
    fn child_outcome(&self, id: JobId) -> Option<ChildOutcome> {
        if let Some(job) = self.live_job(id) {
            return job.awaits_retry().then(|| self.describe_outcome(job, Status::Error, None));
        }
        Some(match self.finished_row(id) {
            Some(ended) => self.describe_outcome(&ended.job, ended.job.status(), ended.attempt),
            None => ChildOutcome {
                status: Status::Canceled,
                result: None,
                fail_reason: Some(DELETED.into()),
                error: None,
                run_ms: None,
            },
        })
    }

    fn describe_outcome(&self, job: &Job, status: Status, only_attempt: Option<Box<Attempt>>) -> ChildOutcome {
        let (op, runs) = (job.current() as u32, job.current_op().runs());
        let ended_at = runs.ended_at.time();
        let run_ms = job.started_at.time().zip(ended_at).map(|(start, end)| end.0.saturating_sub(start.0));
        let mut outcome = ChildOutcome { status, result: None, fail_reason: None, error: None, run_ms };
        if status == Status::Success {
            if let Some(Row::Result(stored)) = self.read(&RowKey::Result(job.id, op)) {
                outcome.result = stored.result;
            }
        } else if status == Status::Error {
            let last =
                || match self.read(&RowKey::Attempt(job.id, op, runs.recorded.checked_sub(1)? % limits::ATTEMPTS_KEPT))
                {
                    Some(Row::Attempt(attempt)) => Some(attempt),
                    _ => None,
                };
            if let Some(attempt) = only_attempt.or_else(last) {
                (outcome.error, outcome.fail_reason) = (error_text(&attempt), attempt.fail_reason);
            }
        }
        outcome
    }
}

/// Returns the worker's error, which a parent can catch, or else the last line of the output that explains the failure.
fn error_text(attempt: &Attempt) -> Option<Box<str>> {
    let last_line = || attempt.error_texts().find_map(|text| text.lines().rfind(|line| !line.trim().is_empty()));
    let text = attempt.error.as_deref().or_else(last_line)?;
    Some(limits::truncate_text(text, CHILD_ERROR_BYTES_MAX).into())
}
