//! Ends the waits of workflows. The cluster decides each wait once, and stores the outcome in the waiting job's rows.

use raftq_types::{
    command::CancelHow,
    ids::JobId,
    job::Json,
    workflow::{Step, StepStatus},
};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::{Row, workflow::StepId},
};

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
}
