//! State carried between reconciliation rounds. Losing this state is harmless.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::{
    backend::exec::BackendError,
    backoff::Backoff,
    partition::{Allocation, Partition, choose},
    plan::WorkerCounts,
    size::{WorkerSize, describe},
};

/// Submissions of a size back off after this many attempts without a worker being observed running.
const FAILED_SUBMISSIONS_MAX: u32 = 3;

#[derive(Default)]
pub struct ControllerState {
    pub surplus: BTreeMap<WorkerSize, u64>,
    /// The sizes that the batch system rejected, with the error message.
    refused: BTreeMap<WorkerSize, (Backoff, String)>,
    submitted: BTreeMap<WorkerSize, SubmissionCount>,
    /// For each size, the number of partitions that denied access to this user.
    closed: BTreeMap<WorkerSize, usize>,
    partitions: Vec<Partition>,
    pub partitions_fetched_at: Option<Instant>,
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
        (self.partitions, self.partitions_fetched_at) = (partitions, Some(Instant::now()));
        // Permissions may also have changed.
        self.closed.clear();
    }

    /// Returns the allocation to request for a worker of this size.
    pub fn allocation_for(&self, size: WorkerSize, unknown_s: u64) -> Option<Allocation> {
        choose(&self.partitions, size, unknown_s, self.closed.get(&size).copied().unwrap_or(0))
    }

    /// Skips the current partition because it denied access to this user. Returns `false` if no partition remains.
    pub fn skip_partition(&mut self, size: WorkerSize, unknown_s: u64) -> bool {
        *self.closed.entry(size).or_default() += 1;
        let has_more = self.allocation_for(size, unknown_s).is_some();
        if !has_more {
            self.closed.remove(&size);
        }
        has_more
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
        match submitted {
            Err(error) => self.back_off(size, &error.to_string()),
            // The local machine had no free capacity.
            Ok(0) => {}
            Ok(count) => {
                let submitted = self.submitted.entry(size).or_default();
                *submitted = SubmissionCount { times: submitted.times + 1, workers: before + count };
                if submitted.times < FAILED_SUBMISSIONS_MAX {
                    self.refused.remove(&size);
                } else {
                    let size_in_words = describe(size);
                    self.back_off(
                        size,
                        &format!("workers for {size_in_words} appear to exit immediately; use --log to see why"),
                    );
                }
            }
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
        let (mut state, size) = (ControllerState::default(), WorkerSize::default());
        (0..9).for_each(|_| state.record_submission(size, 0, Ok(0)));
        (1..FAILED_SUBMISSIONS_MAX).for_each(|_| state.record_submission(size, 0, Ok(1)));
        assert!(!state.is_backing_off(size));
        state.record_submission(size, 0, Ok(1));
        let problem = state.problem(size).expect("there is one");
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
        let (mut state, size) = (ControllerState::default(), WorkerSize::default());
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
        let one = |name: &str, is_default| Partition { name: name.into(), is_default, ..Partition::default() };
        let (mut state, size) = (ControllerState::default(), WorkerSize::default());
        state.set_partitions(vec![one("open", false), one("closed", true), one("closed", true)]);
        let place = |state: &ControllerState| state.allocation_for(size, 60).expect("there is one").partition;
        assert_eq!(place(&state), "closed");
        assert!(state.skip_partition(size, 60));
        assert_eq!(place(&state), "open");
        assert!(!state.skip_partition(size, 60));
        assert_eq!(place(&state), "closed", "all have refused: from the beginning");
    }
}
