//! State carried between reconciliation rounds. Losing this state is harmless.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{
    allocation_time::TIME_OVERHEAD_S,
    backend::exec::BackendError,
    backoff::Backoff,
    launch::Obstacle,
    partition::{Allocation, AllocationRequest, Partition, choose, round_up},
    plan::WorkerCounts,
    size::{WorkerSize, describe},
};

/// Submissions of a size back off after this many attempts without a worker being observed running.
const FAILED_SUBMISSIONS_MAX: u32 = 3;
/// How long to remember a limit that was learned from a rejection. Relearning a time limit takes several rounds.
const LEARNED_TIME_LIMIT_TTL: Duration = Duration::from_secs(3600);
const CLOSED_PARTITION_TTL: Duration = Duration::from_secs(600);
/// The shortest time limit to try for jobs of unknown duration.
const TIME_LIMIT_MIN_S: u64 = 600;

#[derive(Default)]
pub struct ControllerState {
    pub surplus: BTreeMap<WorkerSize, u64>,
    /// The sizes that the batch system rejected, with the error message.
    refused: BTreeMap<WorkerSize, (Backoff, String)>,
    submitted: BTreeMap<WorkerSize, SubmissionCount>,
    /// The limits that the partition list does not show, such as those of a QOS, by size and partition.
    restrictions: BTreeMap<WorkerSize, BTreeMap<String, Restriction>>,
    partitions: Vec<Partition>,
    pub partitions_fetched_at: Option<Instant>,
}

struct Restriction {
    /// The time limit to try next, or `None` if the partition is closed to this size.
    time_s: Option<u64>,
    reason: String,
    expires_at: Instant,
}

/// The submissions of a size since a worker was last observed running, or all workers were observed pending.
#[derive(Clone, Copy, Default)]
struct SubmissionCount {
    times: u32,
    /// The number of workers after the last submission.
    workers: u64,
}

impl ControllerState {
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    pub fn set_partitions(&mut self, partitions: Vec<Partition>) {
        self.partitions = partitions;
        self.partitions_fetched_at = Some(Instant::now());
        self.restrictions.retain(|_, by_partition| {
            by_partition.retain(|_, restriction| restriction.expires_at > Instant::now());
            !by_partition.is_empty()
        });
    }

    /// Returns the allocation to request for a worker of this size.
    pub fn allocation_for(&self, size: WorkerSize, request: &AllocationRequest) -> Option<Allocation> {
        let Some(restrictions) = self.restrictions.get(&size) else { return choose(&self.partitions, size, request) };
        let restricted = |partition: &Partition| {
            let Some(restriction) = restrictions.get(&partition.name) else { return Some(partition.clone()) };
            let time_s = restriction.time_s?.min(partition.time_s.unwrap_or(u64::MAX));
            Some(Partition { time_s: Some(time_s), ..partition.clone() })
        };
        choose(&self.partitions.iter().filter_map(restricted).collect::<Vec<_>>(), size, request)
    }

    /// Returns the size to request for jobs that need exactly this size. The rounded time is given up if the site's
    /// limits allow only the exact time.
    pub fn preferred_size(&self, exact: WorkerSize, request: &AllocationRequest) -> WorkerSize {
        let rounded = round_up(&self.partitions, exact, request);
        let shorter = WorkerSize { time_s: exact.time_s, ..rounded };
        [rounded, shorter].into_iter().find(|size| self.allocation_for(*size, request).is_some()).unwrap_or(rounded)
    }

    /// Records that a partition refused a worker with the limit `time_s`. The next worker of this size requests half of
    /// that time if the time was the obstacle and the jobs allow it, and otherwise goes to another partition.
    pub fn restrict(&mut self, size: WorkerSize, (partition, time_s): (&str, u64), obstacle: Obstacle, reason: &str) {
        let shortest_s = if size.time_s == 0 { TIME_LIMIT_MIN_S } else { size.time_s + TIME_OVERHEAD_S };
        let shorter_s = (time_s / 2).next_multiple_of(60).max(shortest_s);
        let time_s = (obstacle == Obstacle::TimeLimit && shorter_s < time_s).then_some(shorter_s);
        let ttl = if time_s.is_some() { LEARNED_TIME_LIMIT_TTL } else { CLOSED_PARTITION_TTL };
        let restrictions = self.restrictions.entry(size).or_default();
        // An older worker can be refused after a newer worker with a shorter limit.
        if restrictions.get(partition).is_none_or(|known| time_s < known.time_s) {
            let restriction = Restriction { time_s, reason: reason.to_owned(), expires_at: Instant::now() + ttl };
            restrictions.insert(partition.to_owned(), restriction);
        }
        // The refused workers disappear, but not because they exited.
        self.submitted.remove(&size);
    }

    /// Makes the next submission of this size start again with the best partition.
    pub fn lift_restrictions(&mut self, size: WorkerSize) {
        self.restrictions.remove(&size);
    }

    /// Describes the limits that workers of this size have hit.
    pub fn restrictions(&self, size: WorkerSize) -> impl Iterator<Item = String> {
        let all = self.restrictions.get(&size).into_iter().flatten();
        all.map(|(partition, Restriction { time_s, reason, .. })| match time_s {
            Some(time_s) => format!("requesting at most {} min in partition {partition} ({reason})", time_s / 60),
            None => format!("skipping partition {partition} ({reason})"),
        })
    }

    /// Resets the submission count of each healthy size. A running worker proves that the size works, and if all
    /// submitted workers are pending, none has exited immediately.
    pub fn record_existing(&mut self, existing: &BTreeMap<WorkerSize, WorkerCounts>) {
        for (size, current) in existing {
            let submitted = self.submitted.get(size).copied().unwrap_or_default();
            if current.running == 0 && current.waiting < submitted.workers.max(1) {
                continue;
            }
            self.submitted.remove(size);
            if submitted.times >= FAILED_SUBMISSIONS_MAX {
                self.refused.remove(size);
            }
        }
    }

    pub fn is_backing_off(&self, size: WorkerSize) -> bool {
        self.refused.get(&size).is_some_and(|(backoff, _)| !backoff.has_elapsed())
    }

    /// Returns the reason that no more workers of this size are being submitted, if any.
    pub fn problem(&self, size: WorkerSize) -> Option<String> {
        self.refused.get(&size).map(|(_, problem)| problem.clone())
    }

    /// Records a submission, and notes a problem if it failed or if workers appear to exit immediately after starting.
    /// `before` is the number of workers of this size before the submission.
    pub fn record_submission(&mut self, size: WorkerSize, before: u64, submitted: Result<u64, BackendError>) {
        let count = match submitted {
            Err(error) => return self.back_off(size, &error.to_string()),
            // The local machine had no free capacity.
            Ok(0) => return,
            Ok(count) => count,
        };

        let submissions = self.submitted.entry(size).or_default();
        *submissions = SubmissionCount { times: submissions.times + 1, workers: before + count };
        if submissions.times < FAILED_SUBMISSIONS_MAX {
            self.refused.remove(&size);
        } else {
            let problem = format!("workers for {} appear to exit immediately; use --log to see why", describe(size));
            self.back_off(size, &problem);
        }
    }

    /// Suspends submissions of this size with exponential backoff. Further failures during the backoff are treated as
    /// the same problem.
    pub fn back_off(&mut self, size: WorkerSize, problem: &str) {
        if self.is_backing_off(size) {
            return;
        }
        let (backoff, text) = self.refused.entry(size).or_default();
        *text = format!("{problem} (retrying in {} s)", backoff.record_failure().as_secs());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn existing(size: WorkerSize, waiting: u64, running: u64) -> BTreeMap<WorkerSize, WorkerCounts> {
        BTreeMap::from([(size, WorkerCounts { waiting, running, ..WorkerCounts::default() })])
    }

    #[test]
    fn workers_that_exit_immediately_trigger_backoff() {
        let mut state = ControllerState::default();
        let size = WorkerSize::default();
        (0..9).for_each(|_| state.record_submission(size, 0, Ok(0)));
        (1..FAILED_SUBMISSIONS_MAX).for_each(|_| state.record_submission(size, 0, Ok(1)));
        assert!(!state.is_backing_off(size));
        state.record_submission(size, 0, Ok(1));
        let problem = state.problem(size).expect("a problem is reported");
        assert!(problem.ends_with("use --log to see why (retrying in 15 s)"), "{problem}");
        assert!(state.is_backing_off(size));
        state.record_existing(&existing(size, 0, 1));
        assert!(!state.is_backing_off(size));

        state.record_submission(size, 0, Err(BackendError::Rejected("no".to_owned())));
        assert_eq!(state.problem(size).as_deref(), Some("no (retrying in 15 s)"));
        state.record_existing(&existing(size, 0, 1));
        assert!(state.is_backing_off(size), "others of this size say nothing about a refusal");
        state.back_off(size, "no again");
        assert_eq!(state.problem(size).as_deref(), Some("no (retrying in 15 s)"));
    }

    #[test]
    fn pending_workers_do_not_trigger_backoff() {
        let mut state = ControllerState::default();
        let size = WorkerSize::default();

        for before in 0..9 {
            state.record_submission(size, before, Ok(1));
            state.record_existing(&existing(size, before + 1, 0));
            assert!(!state.is_backing_off(size), "{before}");
        }

        // One of the two workers disappears in each round.
        for _ in 0..FAILED_SUBMISSIONS_MAX {
            state.record_submission(size, 1, Ok(1));
            state.record_existing(&existing(size, 1, 0));
        }
        assert!(state.is_backing_off(size));
    }

    #[test]
    fn partition_that_rejects_user_falls_back_to_next() {
        let named_partition =
            |name: &str, is_default| Partition { name: name.into(), is_default, ..Partition::default() };
        let mut state = ControllerState::default();
        let size = WorkerSize::default();
        state.set_partitions(vec![
            named_partition("open", false),
            named_partition("closed", true),
            named_partition("closed", true),
        ]);

        let chosen_partition =
            |state: &ControllerState| state.allocation_for(size, &request()).map(|chosen| chosen.partition);
        assert_eq!(chosen_partition(&state).as_deref(), Some("closed"));

        state.restrict(size, ("closed", 60), Obstacle::Partition, "AccountNotAllowed");
        assert_eq!(chosen_partition(&state).as_deref(), Some("open"));
        assert_eq!(state.restrictions(size).collect::<Vec<_>>(), ["skipping partition closed (AccountNotAllowed)"]);

        state.restrict(size, ("open", 60), Obstacle::Partition, "AccountNotAllowed");
        assert_eq!(chosen_partition(&state), None);

        state.lift_restrictions(size);
        assert_eq!(chosen_partition(&state).as_deref(), Some("closed"));
    }

    fn request() -> AllocationRequest {
        AllocationRequest { default_time_s: 43_200, ..AllocationRequest::default() }
    }

    #[test]
    fn refused_rounded_time_falls_back_to_the_exact_time() {
        let mut state = ControllerState::default();
        state.set_partitions(vec![Partition { name: "lab".into(), ..Partition::default() }]);
        let exact = "c1m1t5".parse().unwrap();
        let rounded = state.preferred_size(exact, &request());
        assert_eq!(rounded.to_string(), "c1m1024t30");
        state.restrict(rounded, ("lab", 33 * 60), Obstacle::TimeLimit, "QOSMaxWallDurationPerJobLimit");
        assert_eq!(state.preferred_size(exact, &request()).to_string(), "c1m1024t5");
    }

    #[tokio::test(start_paused = true)]
    async fn refused_time_limit_is_halved_while_the_jobs_fit() {
        for (size, expected) in [("c1m1024t0", &[720, 360, 180, 90, 45, 23, 12, 10][..]), ("c1m1024t30", &[63, 33])] {
            let mut state = ControllerState::default();
            let size = size.parse().unwrap();
            let partitions = vec![Partition { name: "lab".into(), ..Partition::default() }];
            state.set_partitions(partitions.clone());

            let mut minutes = Vec::new();
            while let Some(allocation) = state.allocation_for(size, &request()) {
                minutes.push(allocation.time_s / 60);
                state.restrict(size, ("lab", allocation.time_s), Obstacle::TimeLimit, "PartitionTimeLimit");
            }
            assert_eq!(minutes, expected);

            tokio::time::advance(CLOSED_PARTITION_TTL).await;
            state.set_partitions(partitions);
            assert!(state.allocation_for(size, &request()).is_some());
        }
    }
}
