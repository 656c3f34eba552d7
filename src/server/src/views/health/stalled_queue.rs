//! Detects a queue that is stalled because its running jobs occupy all slots.
//!
//! Only the owner knows whether the jobs are hung or just long, so this is reported as a note rather than a problem.

use raftq_core::{State, query::jobs::LiveJobFilter};
use raftq_types::{
    ids::{JobId, WallMs},
    job::{Job, Status},
};

use crate::views::{jobs::why::obstacles::busy_slots, read_scope::ReadScope};

/// A queue is stalled after this many minutes without a job starting or finishing.
const STALLED_AFTER_MINUTES: u64 = 5;
/// Queues with more running jobs than this are skipped, because some job finishes every so often.
const RUNNING_MAX: usize = 1000;

/// A queue in which no job has started or finished for some time.
struct Stall<'a> {
    queue: &'a str,
    minutes: u64,
    waiting: usize,
    first_waiting: &'a Job,
}

/// Describes the queue that has been stalled the longest.
pub fn stalled_queue_problem(state: &State, now: WallMs, scope: Option<&ReadScope>) -> Option<String> {
    let is_open = |queue: &str| !state.is_paused(queue) && scope.is_none_or(|scope| scope.includes_queue(queue));
    let open_queues = state.queues().filter(|(queue, _)| is_open(queue));
    let mut stalls: Vec<_> = open_queues.filter_map(|(queue, counts)| find_stall(state, queue, counts, now)).collect();
    stalls.sort_by_key(|stall| stall.minutes);

    // Checking the slots reads the workers, so stop at the first match.
    let Stall { queue, minutes, waiting, .. } =
        stalls.into_iter().rfind(|stall| busy_slots(state, stall.first_waiting).is_some())?;
    Some(format!(
        " No job in queue {queue} has started or finished for {minutes} min: all slots are busy, and {waiting} more {} \
         waiting.",
        if waiting == 1 { "is" } else { "are" }
    ))
}

/// `counts` has the queue's number of jobs in each status.
fn find_stall<'a>(
    state: &'a State,
    queue: &'a str,
    counts: [usize; Status::ALL.len()],
    now: WallMs,
) -> Option<Stall<'a>> {
    let waiting = counts[Status::Queued as usize];
    let running = counts[Status::Running as usize];
    if waiting == 0 || !(1..=RUNNING_MAX).contains(&running) {
        return None;
    }

    let ids = |status, max| state.ids(LiveJobFilter { queue: Some(queue), status: Some(status) }, JobId(0), max);
    let first_waiting = state.job(*ids(Status::Queued, 1).first()?)?;
    let running_jobs = ids(Status::Running, RUNNING_MAX).into_iter().filter_map(|id| state.job(id));
    let since = running_jobs.map(|job| job.changed_at).max()?.max(first_waiting.changed_at);

    let minutes = now.0.saturating_sub(since.0) / 60_000;
    (minutes >= STALLED_AFTER_MINUTES).then_some(Stall { queue, minutes, waiting, first_waiting })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::views::testing::TestQueue;

    #[test]
    fn long_saturated_queue_is_reported() {
        let mut queue = TestQueue::default();
        queue.register("w", &json!({ "slots": 1, "ttl_ms": 60_000, "metadata": { "queues": ["mail"] } }));
        queue.submit_all(&vec![json!({ "kind": "x", "queue": "mail" }); 3]);
        let later = |queue: &TestQueue, minutes: u64| {
            let now = WallMs(queue.state().position().clocks.wall.0 + minutes * 60_000);
            stalled_queue_problem(queue.state(), now, None)
        };

        assert_eq!(later(&queue, 7), None, "a worker may be about to come");

        queue.claim(&json!({ "worker": { "id": "w" }, "queues": ["mail"], "start": true }));
        assert_eq!(later(&queue, 4), None);
        let expected =
            " No job in queue mail has started or finished for 7 min: all slots are busy, and 2 more are waiting.";
        assert_eq!(later(&queue, 7).as_deref(), Some(expected));
    }
}
