//! Approximates the states of jobs on nodes that report only API statuses. Such nodes do not distinguish scheduled jobs
//! from retrying jobs.

use raftq_api::{
    JobState, JobStatus, QueueView, Suspension,
    full::{JobRecord, StatsResponse},
};
use raftq_types::job::Status;

use crate::requests::{
    job_json,
    states::{self, Counts},
};

pub fn of_job(job: &JobRecord) -> Option<JobState> {
    infer(&job.status, job_json::suspension(job))
}

pub fn infer(status: &JobStatus, suspension: Option<Suspension>) -> Option<JobState> {
    match (status, suspension) {
        (JobStatus::Buried, Some(Suspension::OnHold | Suspension::Unschedulable)) => Some(JobState::OnHold),
        (JobStatus::Delayed, _) => Some(JobState::Waiting),
        _ => states::of_status(status),
    }
}

pub fn queue_counts(queue: &QueueView) -> Counts {
    let totals = [(Status::Success.name(), queue.totals.success), (Status::Canceled.name(), queue.totals.canceled)];
    let live = queue.counts.iter().map(|(status, count)| (&**status, *count));
    counts(&live.chain(totals).collect::<Vec<_>>(), queue.aside)
}

pub fn cluster_counts(stats: &StatsResponse) -> Counts {
    counts(&stats.live.iter().map(|(status, count)| (status.as_str(), *count)).collect::<Vec<_>>(), stats.aside)
}

/// Returns a filter that is false for the jobs in `state`, which is on hold or scheduled.
pub fn exclusion(state: JobState) -> &'static str {
    match state {
        JobState::OnHold => "(status != buried or suspended = failed)",
        _ => "(status != delayed or attempts > 0)",
    }
}

/// `on_hold` is the number of buried jobs that did not fail.
fn counts(by_status: &[(&str, u64)], on_hold: u64) -> Counts {
    Counts::from_fn(|state| {
        let matching = by_status.iter().filter(|(status, _)| infer(&(*status).into(), None) == Some(state));
        let count: u64 = matching.map(|(_, count)| count).sum();
        match state {
            JobState::Failed => count.saturating_sub(on_hold),
            JobState::OnHold => on_hold,
            _ => count,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_statuses_of_older_node_separates_holds_from_failures() {
        let live = [("queued", 2), ("delayed", 3), ("blocked", 1), ("reserved", 1), ("canceling", 1), ("buried", 5)];
        assert_eq!(counts(&live, 2).describe(&JobState::ALL), "6 waiting, 2 running, 3 failed, 2 on hold");
        assert_eq!(infer(&"added_later".into(), None), None);
    }
}
