//! Handles Ctrl-C while a command waits for jobs. The wait stops, but the jobs keep running.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    io::{self, IsTerminal},
};

use nix::sys::signal::Signal;
use raftq_common::os::signals;
use tokio::signal::unix::{SignalKind, signal};

use crate::{context::CliContext, parse::units::IdRange};

/// The jobs that a command still waits for.
pub struct PendingJobs(RefCell<BTreeSet<u64>>);

impl PendingJobs {
    pub fn new(ids: &[u64]) -> Self {
        Self(RefCell::new(ids.iter().copied().collect()))
    }

    pub fn add(&self, id: u64) {
        self.0.borrow_mut().insert(id);
    }

    /// Removes the job from the awaited set.
    pub fn mark_settled(&self, id: u64) {
        self.0.borrow_mut().remove(&id);
    }

    /// Awaits `waiting`. On SIGINT, reports that the jobs keep running and terminates the process with that signal, so
    /// that a shell reports 130 and stops the script. If the parent process ignores SIGINT, the signal stays ignored.
    pub async fn unless_interrupted<T>(&self, context: &CliContext, waiting: impl Future<Output = T>) -> T {
        let ignored = signals::is_ignored(Signal::SIGINT);
        let Some(mut interrupt) = (!ignored).then(|| signal(SignalKind::interrupt()).ok()).flatten() else {
            return waiting.await;
        };
        tokio::select! {
            outcome = waiting => outcome,
            _ = interrupt.recv() => {
                if io::stderr().is_terminal() {
                    // The terminal has written `^C` into this line.
                    context.output.raw_stderr("\n");
                }
                if let Some(sentence) = interrupt_message(&self.0.borrow()) {
                    context.output.note(&sentence);
                }
                signals::exit_with_signal(Signal::SIGINT)
            }
        }
    }
}

/// The maximum number of ranges to list. With more ranges, the user has to specify the jobs.
const RANGES_MAX: usize = 5;

fn interrupt_message(open: &BTreeSet<u64>) -> Option<String> {
    let ranges: Vec<String> = IdRange::covering(open).iter().map(IdRange::to_string).collect();
    let named = if ranges.len() > RANGES_MAX { "ID...".to_owned() } else { ranges.join(" ") };
    match open.len() {
        0 => None,
        1 => Some(format!("job {named} is still active; to stop it: raftq cancel --kill {named}")),
        count => Some(format!("{count} jobs are still active; to stop them: raftq cancel --kill {named}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_jobs_are_listed_as_cancel_arguments() {
        for (ids, expected) in [
            (vec![], None),
            (vec![17], Some("job 17 is still active; to stop it: raftq cancel --kill 17")),
            (vec![3, 4, 5, 9], Some("4 jobs are still active; to stop them: raftq cancel --kill 3-5 9")),
            (vec![1, 3, 5, 7, 9, 11], Some("6 jobs are still active; to stop them: raftq cancel --kill ID...")),
        ] {
            assert_eq!(interrupt_message(&ids.into_iter().collect()).as_deref(), expected);
        }
    }
}
