//! Sorts the processes that outlive a command's main process.
//!
//! A shell does not wait for the `gzip` in `producer > >(gzip > out.gz)`, although the output is incomplete without it.
//! An orphan whose standard input is a pipe is therefore a *filter*, and the job continues until its filters reach the
//! end of their input and exit. All other orphans are terminated, which closes the pipes that they hold open.

use std::collections::{HashMap, HashSet};

use raftq_common::clock::boottime::Boottime;

use super::super::sys::process_tree::{Process, is_starting, reads_from_pipe};

#[derive(Default)]
pub struct Leftovers {
    /// A filter remains one if it closes its input.
    filters: HashSet<i32>,
    /// Whether an orphan is unsorted because it may not have redirected its input yet.
    has_unsorted: bool,
    /// The processes to terminate. Those that have received TERM have a time for KILL.
    others: HashMap<i32, Option<Boottime>>,
}

/// The leftover processes for which a signal is due.
#[derive(Default)]
pub struct DueSignals {
    pub terminate: Vec<Process>,
    pub kill: Vec<Process>,
}

impl Leftovers {
    /// Takes all current orphans of the job, and returns the new filters among them.
    pub fn sort(&mut self, orphans: &[i32]) -> Vec<i32> {
        self.filters.retain(|pid| orphans.contains(pid));
        self.has_unsorted = false;

        let mut new_filters = Vec::new();
        for &pid in orphans {
            if self.filters.contains(&pid) || self.others.contains_key(&pid) {
                continue;
            }
            if is_starting(pid) {
                self.has_unsorted = true;
            } else if reads_from_pipe(pid) {
                self.filters.insert(pid);
                new_filters.push(pid);
            } else {
                self.others.insert(pid, None);
            }
        }
        new_filters
    }

    /// Whether a process may still be doing the command's work.
    pub fn is_working(&self) -> bool {
        self.has_unsorted || !self.filters.is_empty()
    }

    pub fn is_filter(&self, pid: i32) -> bool {
        self.filters.contains(&pid)
    }

    pub fn has_terminated(&self, pid: i32) -> bool {
        self.others.get(&pid).is_some_and(Option::is_some)
    }

    /// Returns the signals for the other orphans and their descendants. `tree` lists parents before their children.
    pub fn take_due_signals(&mut self, tree: &[Process], now: Boottime, grace_ms: u64) -> DueSignals {
        // Processes that have exited are forgotten, because their IDs can be reused.
        let known = std::mem::take(&mut self.others);
        let mut due = DueSignals::default();
        for process in tree {
            if !known.contains_key(&process.pid) && !self.others.contains_key(&process.parent) {
                continue;
            }

            let kill_at = known.get(&process.pid).copied().flatten();
            match kill_at {
                None => due.terminate.push(process.clone()),
                Some(kill_at) if now >= kill_at => due.kill.push(process.clone()),
                Some(_) => {}
            }
            self.others.insert(process.pid, Some(kill_at.unwrap_or(now.after_ms(grace_ms))));
        }
        due
    }
}
