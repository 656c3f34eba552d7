//! Lets whatever waits for a job follow the job's continuation.
//!
//! Any number of steps and dependents can wait for one job, so they move through the same work lists that deliver
//! outcomes. In those lists, a continued job has the status `Running`, because its work still is.

use raftq_types::{
    ids::{JobId, WallMs},
    job::{Job, Status},
    workflow::Child,
};

use crate::{context::ApplyContext, rows::workflow::StoredChild, state::workflows::ChildSlot};

/// Returns the status with which a finished job enters the work lists.
pub fn status_of_work(job: &Job) -> Status {
    if job.continued_as().is_some() { Status::Running } else { job.status() }
}

impl ApplyContext<'_> {
    /// Returns the job that does this job's work by now, or `None` if the job has not continued or that job was deleted.
    pub fn latest_continuation(&self, job: &Job) -> Option<JobId> {
        self.state.latest_continuation(self.rows, job)
    }

    /// Returns the job whose outcome counts in place of job `id`, which is usually that job itself.
    pub fn follow_continuations(&self, id: JobId) -> JobId {
        self.state.follow_continuations(self.rows, id)
    }

    /// Returns whether the job has started a chain whose latest job still exists. Readers of the workflow know only this
    /// job's ID, and a rerun needs its spec.
    pub fn is_start_of_stored_chain(&self, job: &Job) -> bool {
        self.state.rules().ids_name_current_jobs && job.starts_chain() && self.latest_continuation(job).is_some()
    }

    /// Hides an archived job from retention until [`Self::release_start_of_chain`].
    pub fn retain_start_of_chain(&mut self, id: JobId, ended_at: WallMs) {
        let state = &mut *self.state;
        state.ended_index.remove_archived(&mut state.changes, self.rows, ended_at, id);
    }

    /// Returns the first job of a chain to retention. Call this when the latest job is deleted.
    pub fn release_start_of_chain(&mut self, id: JobId) {
        if !self.state.rules().ids_name_current_jobs {
            return;
        }
        let Some(job) = self.finished_job(id).filter(|job| job.archived) else { return };
        let ended_at = job.ended_at.time().expect("a finished job has a finish time");

        // Retention may not have reached the job yet, and it must not be listed twice.
        self.retain_start_of_chain(id, ended_at);
        self.index_for_queue_retention(&job);
        let state = &mut *self.state;
        state.ended_index.add_archived(&mut state.changes, self.rows, ended_at, id);
    }

    /// Makes a step wait for the continuation of its child. Returns false if that job was deleted.
    pub(super) fn await_continuation(&mut self, slot: ChildSlot) -> bool {
        let old = self.state.waits.child(slot);
        let child = Child { id: self.follow_continuations(old.id), ..old };
        if child != old {
            self.replace_child(slot, child);
        }
        child != old
    }

    /// Makes a step wait for another job, which may have ended already.
    pub(super) fn replace_child(&mut self, slot: ChildSlot, child: Child) {
        let (step, index) = slot;
        self.state.waits.remove_child(&mut self.state.changes, slot);
        self.state.waits.add_child(&mut self.state.changes, slot, child);
        self.state.changes.put(step.child_key(index), StoredChild::Awaited(child));

        if self.state.waits.outcome(child.id).is_none() {
            self.report_to_parents(child.id);
        }
    }

    /// Makes a dependent of a continued job wait for the continuation, which may have ended already.
    pub(super) fn redirect_dependent(&mut self, dependent: JobId, continued: JobId) {
        let latest = self.follow_continuations(continued);
        self.state.dependencies.redirect(&mut self.state.changes, dependent, continued, latest);

        match self.live_job(latest).map(Job::awaits_retry) {
            Some(false) => {}
            Some(true) => self.state.dependencies.on_failed(&mut self.state.changes, latest),
            None => {
                let status = self.finished_job(latest).map_or(Status::Canceled, |job| final_status(&job));
                self.state.dependencies.on_finished(&mut self.state.changes, latest, status);
            }
        }
    }

    pub fn first_of_chain(&self, id: JobId) -> Option<JobId> {
        self.find_unchecked(id).map(|found| found.job().first_of_chain())
    }
}

/// Returns the outcome of a finished job that has no continuation to follow. If it had one, that job was deleted.
pub fn final_status(job: &Job) -> Status {
    if job.continued_as().is_some() { Status::Canceled } else { job.status() }
}
