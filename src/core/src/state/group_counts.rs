//! The number of jobs in a group, by status.

use raftq_types::{
    job::{Job, JobState, StateCounts, Status, Suspension},
    totals::Ends,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupCounts {
    pub ready: u64,
    pub delayed: u64,
    /// `scheduled` and `retrying` are part of `delayed`, which also includes suspended workflows.
    pub scheduled: u64,
    pub retrying: u64,
    pub blocked: u64,
    /// Jobs with a lease.
    pub running: u64,
    /// Live jobs that have failed and wait for a retry.
    pub failed: u64,
    pub on_hold: u64,
    pub unschedulable: u64,
    pub succeeded: u64,
    /// Jobs that finished with an error.
    pub errors: u64,
    pub canceled: u64,
}

impl GroupCounts {
    pub fn total(&self) -> u64 {
        self.live() + self.succeeded + self.errors + self.canceled
    }

    pub fn live(&self) -> u64 {
        self.ready + self.delayed + self.blocked + self.running + self.failed + self.on_hold + self.unschedulable
    }

    pub fn failures(&self) -> u64 {
        self.failed + self.errors
    }

    pub fn states(&self) -> StateCounts {
        let mut states = StateCounts::default();
        for (state, count) in [
            (JobState::Waiting, self.ready + self.blocked + self.delayed - self.scheduled - self.retrying),
            (JobState::Scheduled, self.scheduled),
            (JobState::Retrying, self.retrying),
            (JobState::Running, self.running),
            (JobState::Succeeded, self.succeeded),
            (JobState::Failed, self.failures()),
            (JobState::OnHold, self.on_hold + self.unschedulable),
            (JobState::Canceled, self.canceled),
        ] {
            states[state] = count;
        }
        states
    }

    /// Returns whether no member is ready, delayed or running.
    pub fn is_settled(&self) -> bool {
        self.ready + self.delayed + self.running == 0
    }

    /// Returns how the group has ended. A settled group with a failure counts as failed although members are still
    /// live, because they wait for a user.
    pub fn outcome(&self) -> Option<Status> {
        (self.live() == 0 || (self.is_settled() && self.failures() > 0)).then(|| self.worst_status())
    }

    /// Returns the outcome that the group would have if no further member failed or was canceled.
    pub fn worst_status(&self) -> Status {
        match (self.failures(), self.canceled) {
            (0, 0) => Status::Success,
            (0, _) => Status::Canceled,
            _ => Status::Error,
        }
    }

    pub(crate) fn add_live(&mut self, other: &Self) {
        self.ready += other.ready;
        self.delayed += other.delayed;
        self.scheduled += other.scheduled;
        self.retrying += other.retrying;
        self.blocked += other.blocked;
        self.running += other.running;
        self.failed += other.failed;
        self.on_hold += other.on_hold;
        self.unschedulable += other.unschedulable;
    }

    pub(crate) fn add_finished(&mut self, ends: &Ends) {
        self.succeeded += ends.success;
        self.errors += ends.error;
        self.canceled += ends.canceled;
    }

    /// Updates the counters that include this job.
    pub(crate) fn update(&mut self, job: &Job, update: impl Fn(&mut u64)) {
        update(self.of(job));
        match job.state() {
            JobState::Scheduled => update(&mut self.scheduled),
            JobState::Retrying => update(&mut self.retrying),
            _ => {}
        }
    }

    fn of(&mut self, job: &Job) -> &mut u64 {
        match (job.status(), job.wait.suspension) {
            (Status::Queued, _) => &mut self.ready,
            (Status::Delayed, _) => &mut self.delayed,
            // A suspended workflow continues without a user, like a delayed job.
            (Status::Blocked, _) if job.awaits_steps() => &mut self.delayed,
            (Status::Blocked, _) => &mut self.blocked,
            (Status::Reserved | Status::Running | Status::Canceling, _) => &mut self.running,
            (Status::Suspended, Some(Suspension::OnHold)) => &mut self.on_hold,
            (Status::Suspended, Some(Suspension::Unschedulable)) => &mut self.unschedulable,
            (Status::Suspended, _) => &mut self.failed,
            (Status::Success, _) => &mut self.succeeded,
            (Status::Error, _) => &mut self.errors,
            (Status::Canceled, _) => &mut self.canceled,
        }
    }
}
