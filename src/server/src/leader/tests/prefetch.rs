//! Tests of prefetching, which the pool uses while commands are short.

use std::time::Duration;

use raftq_types::{
    command::{CancelHow, Command},
    ids::JobId,
    job::{Job, Lease, Status},
};

use super::{PoolFixture, poll};
use crate::leader::{queue_handle::QueueHandle, tests::harness::InjectedFault};

impl PoolFixture {
    /// Occupies the only slot with a long job while another job is prefetched, and returns both. Short jobs run first,
    /// because the pool would not prefetch otherwise.
    async fn until_a_job_waits(&self) -> (JobId, JobId) {
        let waits =
            |job| self.queue.with_state(|state, _| state.job(job).and_then(Job::lease).map(Lease::is_prefetched));
        for _ in 0..20 {
            for _ in 0..60 {
                self.queue.submit_sleep(0.0);
            }
            let long = self.queue.submit_sleep(30.0);
            let next = self.queue.submit_sleep(0.0);

            poll(|| waits(long).is_some(), "the long job is granted").await;
            while waits(long) == Some(true) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            if waits(next) == Some(true) {
                return (long, next);
            }

            self.queue.apply(Command::Cancel { ids: vec![long], how: CancelHow::Kill, reason: None });
            self.queue.wait_for_status(long, Status::Canceled).await;
        }
        panic!("no job waits in the pool");
    }

    /// Returns the job's recorded attempts and lost attempts.
    fn counts(&self, job: JobId) -> (u32, u32) {
        let job = self.queue.job(job);
        (job.ops[0].runs().attempts, job.ops[0].runs().lost)
    }
}

#[tokio::test]
async fn canceled_prefetched_job_never_runs() {
    let fixture = PoolFixture::new(1);
    let (long, next) = fixture.until_a_job_waits().await;
    fixture.queue.apply(Command::Cancel { ids: vec![next], how: CancelHow::Kill, reason: None });
    fixture.queue.wait_for_status(next, Status::Canceled).await;
    assert_eq!(fixture.counts(next), (0, 0));
    assert_eq!(fixture.queue.status(long), Status::Running);
    fixture.duties.stop().await;
}

#[tokio::test]
async fn prefetched_job_without_slot_is_released() {
    let fixture = PoolFixture::new(1);
    let (long, next) = fixture.until_a_job_waits().await;
    fixture.queue.wait_for_status(next, Status::Queued).await;
    assert_eq!(fixture.counts(next), (0, 0));
    assert_eq!(fixture.queue.status(long), Status::Running);
    fixture.duties.stop().await;
}

#[tokio::test]
async fn finish_jobs_starts_no_prefetched_job() {
    let fixture = PoolFixture::new(1);
    let (long, next) = fixture.until_a_job_waits().await;
    let outcome = fixture.duties.drain_handle().drain(Duration::from_millis(5)).await;
    assert_eq!(outcome.interrupted, vec![long]);
    assert_eq!(fixture.queue.status(next), Status::Queued);
    assert_eq!(fixture.counts(next), (0, 0));
    fixture.duties.stop().await;
}

#[tokio::test]
async fn lost_leadership_releases_prefetched_jobs() {
    let fixture = PoolFixture::new(1);
    let (_, next) = fixture.until_a_job_waits().await;
    fixture.queue.elect_other_node();
    fixture.queue.wait_for_status(next, Status::Queued).await;
    assert_eq!(fixture.counts(next), (0, 0), "neither an attempt nor a loss");
    fixture.duties.stop().await;
}

#[tokio::test]
async fn prefetched_job_runs_once_after_leader_crash() {
    let fixture = PoolFixture::new(1);
    let (long, next) = fixture.until_a_job_waits().await;

    let PoolFixture { queue, duties, _scratch: scratch } = fixture;
    drop(duties);
    queue.elect_other_node();
    queue.apply(Command::Cancel { ids: vec![long], how: CancelHow::Kill, reason: None });
    let duties = queue.start_tasks(scratch.path(), 1);
    queue.set_leader(true);

    queue.wait_for_status(next, Status::Success).await;
    let fixture = PoolFixture { queue, duties, _scratch: scratch };
    assert_eq!(fixture.counts(next), (1, 0));

    fixture.duties.stop().await;
}

#[tokio::test]
async fn short_jobs_run_once_despite_lost_responses() {
    let fixture = PoolFixture::new(2);
    let jobs: Vec<JobId> = (0..400).map(|_| fixture.queue.submit_sleep(0.0)).collect();
    for (ended, fault) in
        [(100, InjectedFault::NotProposed), (200, InjectedFault::RequestLost), (300, InjectedFault::ResponseLost)]
    {
        fixture.queue.wait_for_status(jobs[ended], Status::Success).await;
        fixture.queue.inject_fault(fault);
    }
    for job in jobs {
        fixture.queue.wait_for_status(job, Status::Success).await;
        assert_eq!(fixture.counts(job), (1, 0), "{job}");
    }
    fixture.duties.stop().await;
}

#[tokio::test]
async fn short_job_finishes_share_entries_with_few_slots() {
    let fixture = PoolFixture::new(2);
    let index = || fixture.queue.with_state(|state, _| state.position().index.0);

    let mut entries = Vec::new();
    // Retry, because on a busy machine commands are not short and their completions cannot be batched.
    while entries.last().is_none_or(|last| *last > 130) {
        assert!(entries.len() < 20, "entries for 400 ends, by round: {entries:?}");
        let jobs: Vec<JobId> = (0..400).map(|_| fixture.queue.submit_sleep(0.0)).collect();
        let before = index();
        for job in jobs {
            fixture.queue.wait_for_status(job, Status::Success).await;
        }
        entries.push(index() - before);
    }

    fixture.duties.stop().await;
}
