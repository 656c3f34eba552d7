//! State carried between reconciliation rounds. Losing this state is harmless.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::{
    backend::exec::Trouble,
    backoff::Backoff,
    partition::{Allocation, Partition, choose},
    plan::Existing,
    size::{Size, in_words},
};

/// Submissions of a size back off after this many attempts without a worker being observed running.
const SUBMISSIONS_IN_VAIN: u32 = 3;

#[derive(Default)]
pub struct Memory {
    pub surplus: BTreeMap<Size, u64>,
    /// The sizes that the batch system rejected, with the error message.
    refused: BTreeMap<Size, (Backoff, String)>,
    submitted: BTreeMap<Size, Submitted>,
    /// For each size, the number of partitions that denied access to this user.
    closed: BTreeMap<Size, usize>,
    partitions: Vec<Partition>,
    pub asked_at: Option<Instant>,
}

/// The submissions of a size since a worker was last observed running, or all workers were observed pending.
#[derive(Clone, Copy, Default)]
struct Submitted {
    times: u32,
    /// The number of workers after the last submission.
    workers: u64,
}

impl Memory {
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    pub fn learn(&mut self, partitions: Vec<Partition>) {
        (self.partitions, self.asked_at) = (partitions, Some(Instant::now()));
        // Permissions may also have changed.
        self.closed.clear();
    }

    /// Returns the allocation to request for a worker of this size.
    pub fn place(&self, size: Size, unknown_s: u64) -> Option<Allocation> {
        choose(&self.partitions, size, unknown_s, self.closed.get(&size).copied().unwrap_or(0))
    }

    /// Skips the current partition because it denied access to this user. Returns `false` if no partition remains.
    pub fn close(&mut self, size: Size, unknown_s: u64) -> bool {
        *self.closed.entry(size).or_default() += 1;
        let has_more = self.place(size, unknown_s).is_some();
        if !has_more {
            self.closed.remove(&size);
        }
        has_more
    }

    /// Resets the submission count of each healthy size. A running worker proves that the size works, and if all
    /// submitted workers are pending, none has exited immediately.
    pub fn note_existing(&mut self, existing: &BTreeMap<Size, Existing>) {
        for (size, there) in existing {
            let submitted = self.submitted.get(size).copied().unwrap_or_default();
            if there.running == 0 && there.waiting < submitted.workers.max(1) {
                continue;
            }
            self.submitted.remove(size);
            if submitted.times >= SUBMISSIONS_IN_VAIN {
                self.refused.remove(size);
            }
        }
    }

    pub fn is_refused(&self, size: Size) -> bool {
        self.refused.get(&size).is_some_and(|(backoff, _)| !backoff.is_over())
    }

    /// Returns the reason that no more workers of this size are being submitted, if any.
    pub fn problem(&self, size: Size) -> Option<String> {
        self.refused.get(&size).map(|(_, problem)| problem.clone())
    }

    /// Records a submission, and notes a problem if it failed or if workers appear to exit immediately after starting.
    /// `before` is the number of workers of this size before the submission.
    pub fn note_submission(&mut self, size: Size, before: u64, submitted: Result<u64, Trouble>) {
        match submitted {
            Err(trouble) => self.refuse(size, &trouble.to_string()),
            // The local machine had no free capacity.
            Ok(0) => {}
            Ok(count) => {
                let submitted = self.submitted.entry(size).or_default();
                *submitted = Submitted { times: submitted.times + 1, workers: before + count };
                if submitted.times < SUBMISSIONS_IN_VAIN {
                    self.refused.remove(&size);
                } else {
                    let size_in_words = in_words(size);
                    self.refuse(
                        size,
                        &format!("workers for {size_in_words} seem to end as soon as they start; --log says why"),
                    );
                }
            }
        }
    }

    /// Suspends submissions of this size with exponential backoff. Further failures during the backoff are treated as
    /// the same problem.
    pub fn refuse(&mut self, size: Size, problem: &str) {
        if self.is_refused(size) {
            return;
        }
        let (backoff, text) = self.refused.entry(size).or_default();
        *text = format!("{problem} (tried again after {} s)", backoff.failed().as_secs());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn existing(size: Size, waiting: u64, running: u64) -> BTreeMap<Size, Existing> {
        BTreeMap::from([(size, Existing { waiting, running, ..Existing::default() })])
    }

    #[test]
    fn workers_that_end_at_once_are_submitted_ever_more_rarely() {
        let (mut memory, size) = (Memory::default(), Size::default());
        (0..9).for_each(|_| memory.note_submission(size, 0, Ok(0)));
        (1..SUBMISSIONS_IN_VAIN).for_each(|_| memory.note_submission(size, 0, Ok(1)));
        assert!(!memory.is_refused(size));
        memory.note_submission(size, 0, Ok(1));
        let problem = memory.problem(size).expect("there is one");
        assert!(problem.ends_with("--log says why (tried again after 15 s)"), "{problem}");
        assert!(memory.is_refused(size));
        memory.note_existing(&existing(size, 0, 1));
        assert!(!memory.is_refused(size));

        memory.note_submission(size, 0, Err(Trouble::Refused("no".to_owned())));
        assert_eq!(memory.problem(size).as_deref(), Some("no (tried again after 15 s)"));
        memory.note_existing(&existing(size, 0, 1));
        assert!(memory.is_refused(size), "others of this size say nothing about a refusal");
        memory.refuse(size, "no again");
        assert_eq!(memory.problem(size).as_deref(), Some("no (tried again after 15 s)"));
    }

    #[test]
    fn workers_that_all_wait_have_not_ended() {
        let (mut memory, size) = (Memory::default(), Size::default());
        for before in 0..9 {
            memory.note_submission(size, before, Ok(1));
            memory.note_existing(&existing(size, before + 1, 0));
            assert!(!memory.is_refused(size), "{before}");
        }
        // One of the two workers disappears in each round.
        for _ in 0..SUBMISSIONS_IN_VAIN {
            memory.note_submission(size, 1, Ok(1));
            memory.note_existing(&existing(size, 1, 0));
        }
        assert!(memory.is_refused(size));
    }

    #[test]
    fn partition_that_refuses_the_user_gives_way_to_the_next() {
        let one = |name: &str, is_default| Partition { name: name.into(), is_default, ..Partition::default() };
        let (mut memory, size) = (Memory::default(), Size::default());
        memory.learn(vec![one("open", false), one("closed", true), one("closed", true)]);
        let place = |memory: &Memory| memory.place(size, 60).expect("there is one").partition;
        assert_eq!(place(&memory), "closed");
        assert!(memory.close(size, 60));
        assert_eq!(place(&memory), "open");
        assert!(!memory.close(size, 60));
        assert_eq!(place(&memory), "closed", "all have refused: from the beginning");
    }
}
