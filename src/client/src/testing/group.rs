//! The state of a group in the test cluster.

use raftq_api::{FinalStatuses, GroupCountsView};
use serde_json::{Value, json};

use super::queue::Job;
use crate::{GroupOutcome, JobStatus};

#[derive(Default)]
pub(super) struct Group {
    pub counts: GroupCountsView,
    pub total: u64,
    unfinished: u64,
    /// The members that are ready, delayed or running.
    active: u64,
}

impl Group {
    pub fn of<'a>(members: impl Iterator<Item = &'a Job>) -> Self {
        let mut group = Self::default();
        for job in members {
            let count = match job.status {
                JobStatus::Success => &mut group.counts.succeeded,
                JobStatus::Canceled => &mut group.counts.canceled,
                JobStatus::Buried if job.is_on_hold => &mut group.counts.on_hold,
                JobStatus::Buried | JobStatus::Error => &mut group.counts.failed,
                _ if job.lease.is_some() => &mut group.counts.running,
                _ => &mut group.counts.waiting,
            };
            *count += 1;
            group.total += 1;
            group.unfinished += u64::from(!job.is_finished());
            group.active +=
                u64::from(job.lease.is_some() || matches!(job.status, JobStatus::Queued | JobStatus::Delayed));
        }
        group
    }

    pub fn is_settled(&self) -> bool {
        self.active == 0
    }

    /// Returns the status that a dependency on this group forces on its job, or `None` if the dependency is met.
    pub fn dependent_status(&self, accept: FinalStatuses) -> Option<JobStatus> {
        let is_accepted = self.outcome().is_some_and(|outcome| match outcome {
            GroupOutcome::Success => accept.success,
            GroupOutcome::Error => accept.error,
            GroupOutcome::Canceled => accept.canceled,
        });
        match self.unfinished {
            _ if is_accepted => None,
            0 if accept.is_empty() => None,
            0 => Some(JobStatus::Canceled),
            _ => Some(JobStatus::Blocked),
        }
    }

    pub fn view(&self, name: &str) -> Value {
        let ended = self.counts.succeeded + self.counts.failed + self.counts.canceled;
        json!({
            "name": name, "total": self.total, "counts": self.counts, "progress": ended as f64 / self.total as f64,
            "outcome": self.outcome(), "settled": self.is_settled(),
        })
    }

    fn outcome(&self) -> Option<GroupOutcome> {
        if self.counts.failed > 0 {
            return self.is_settled().then_some(GroupOutcome::Error);
        }
        let outcome = if self.counts.canceled > 0 { GroupOutcome::Canceled } else { GroupOutcome::Success };
        (self.unfinished == 0).then_some(outcome)
    }
}
