//! Lets a job's work come to rest before its final run or its undos.
//!
//! A handler that undid a child's work while the child was still running could refund before the charge. A step with
//! children is therefore treated like a running step: it is asked to stop, and keeps its outcome if it succeeds anyway.
//! Undos also wait for the children of steps that are closed already, such as the loser of a race.

use std::collections::BTreeMap;

use raftq_types::{
    command::CancelHow,
    ids::JobId,
    job::Job,
    limits,
    workflow::{Child, OpenWait, StepStatus, StepType, WaitRole},
};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::workflow::{StepId, StoredChild},
};

impl ApplyContext<'_> {
    /// Stops the waits of a job whose final run has become due, and suspends the job while children are left.
    pub fn prepare_final_run(&mut self, id: JobId, how: CancelHow) {
        let Some(job) = self.live_job(id).filter(|job| job.lease().is_none()) else { return };
        let closes_waits = job.is_winding_down();
        let mut interrupted: Vec<_> = job.running_steps().iter().map(|step| step.name.clone()).collect();

        let waits = self.state.waits.of_job(id).filter(|(_, wait)| wait.role != WaitRole::Compensation);
        let waits: Vec<_> = waits.map(|(step, wait)| (step, wait.name.clone(), wait.step_type)).collect();
        for (step, name, step_type) in waits {
            interrupted.push(name);
            if step_type == StepType::Children {
                self.state.waits.stop_children(&mut self.state.changes, step, how);
            } else if closes_waits {
                self.close_wait(step, how);
                self.mark_canceled(step);
            }
        }

        // The list stays in memory, and a worker that gets none assumes that any step may have been interrupted.
        let interrupted = (interrupted.len() <= limits::RUNNING_STEPS_MAX).then_some(interrupted);
        let target = AuthorizedJob::system(id);
        self.change_silently(target, |job, _| job.step_state_mut().interrupted = interrupted);
        self.await_children_of_closed_steps(id);
        if self.awaits_stopping_children(id) {
            self.change(target, |job, _| job.workflow_mut().is_suspended = true);
        }
    }

    /// Opens a wait again for each closed step whose children are still stopping, if the job is about to run its undos.
    fn await_children_of_closed_steps(&mut self, id: JobId) {
        let job = &self.state.live[&id];
        let Some(workflow) = job.workflow().filter(|_| job.is_undoing()) else { return };

        let mut unfinished: BTreeMap<StepId, Vec<(u32, Child)>> = BTreeMap::new();
        let first = StepId { job: id, position: workflow.first_step }.child_key(0);
        self.state.changes.scan_prefix(self.rows, first).for_each(|key, stored| {
            let (step, index) = key.slot();
            if let StoredChild::Awaited(child @ Child { is_owned: true, .. }) = stored
                && self.state.waits.get(step).is_none()
            {
                unfinished.entry(step).or_default().push((index, child));
            }
        });

        for (step, mut children) in unfinished {
            children.retain_mut(|(_, child)| {
                child.id = self.follow_continuations(child.id);
                self.live_job(child.id).is_some_and(|job| !job.awaits_retry())
            });
            if children.is_empty() {
                continue;
            }

            let wait = OpenWait {
                name: self.read_step(step).name,
                step_type: StepType::Children,
                deadline: None,
                signal: None,
                pending: children.len() as u32,
                failed: 0,
                role: WaitRole::Stopping,
            };
            self.state.waits.put(&mut self.state.changes, step, wait);
            for (index, child) in children {
                self.state.waits.add_child(&mut self.state.changes, (step, index), child);
            }
        }
    }

    /// Returns whether this wait only delays the undos. Its step is closed, and takes no outcome from its children.
    pub(super) fn is_wait_of_closed_step(&self, id: StepId, wait: &OpenWait) -> bool {
        self.state.rules().workflows_keep_history
            && wait.role == WaitRole::Stopping
            && self.read_step(id).status != StepStatus::Waiting
    }

    /// Returns whether the job must stay suspended, whatever else happens to its steps.
    pub fn awaits_stopping_children(&self, id: JobId) -> bool {
        self.live_job(id).is_some_and(|job| self.has_stopping_final_run(job))
            && self.state.waits.has_wait_with_role(id, WaitRole::Stopping)
    }

    /// Ends the wait of children that were stopped before all had succeeded. The final run fails that step.
    pub(super) fn end_stopped_wait(&mut self, id: StepId) {
        self.state.waits.remove(&mut self.state.changes, id);
        self.mark_canceled(id);

        if !self.awaits_stopping_children(id.job) {
            self.change(AuthorizedJob::system(id.job), |job, _| job.resume());
        }
    }

    pub(super) fn has_stopping_final_run(&self, job: &Job) -> bool {
        self.state.rules().final_runs_follow_work && (job.final_run().is_some() || job.is_undoing())
    }
}
