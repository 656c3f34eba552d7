//! The latest output of commands that run on remote workers. The output arrives with touches. Only the leader stores
//! the output, and only briefly.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
};

use raftq_types::ids::{JobId, LeaseId};

use super::local_pool::{LiveOutput, LiveText};

/// Several times the size of the stream tail that a report retains.
const STREAM_BYTES_MAX: usize = 32 << 10;
/// Above this number of leases, the output of the oldest lease is evicted. This bounds memory use to 64 MiB.
const LEASES_MAX: usize = 1_024;
/// How many finished leases are retained, so that clients following a command can still read the final output.
const ENDED_MAX: usize = 128;

#[derive(Default)]
pub struct LiveOutputs {
    // Held briefly, and never across an await.
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    by_lease: BTreeMap<LeaseId, (JobId, LiveOutput)>,
    ended: BTreeSet<LeaseId>,
}

impl LiveOutputs {
    /// Stores the tail of the command's output so far.
    pub fn put(&self, job: JobId, lease: LeaseId, output: LiveOutput) {
        let LiveOutput { stdout, stderr, ram_mb } = output;
        let output = LiveOutput { stdout: end_of(stdout), stderr: end_of(stderr), ram_mb };
        let mut kept = self.lock();
        kept.by_lease.insert(lease, (job, output));
        if kept.by_lease.len() > LEASES_MAX {
            kept.by_lease.pop_first();
        }
    }

    pub fn of(&self, lease: LeaseId) -> Option<LiveOutput> {
        self.lock().by_lease.get(&lease).map(|(_, output)| output.clone())
    }

    /// Marks the job's command as finished.
    pub fn ended(&self, job: JobId) {
        let mut kept = self.lock();
        let Kept { by_lease, ended } = &mut *kept;
        ended.extend(by_lease.iter().filter(|(_, (of, _))| *of == job).map(|(lease, _)| *lease));
        while ended.len() > ENDED_MAX {
            ended.pop_first().and_then(|oldest| by_lease.remove(&oldest));
        }
    }

    pub fn clear(&self) {
        *self.lock() = Kept::default();
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().expect("nothing panics under this lock")
    }
}

fn end_of(stream: LiveText) -> LiveText {
    let LiveText { text, total } = stream;
    let surplus = text.len().saturating_sub(STREAM_BYTES_MAX);
    match (surplus..=text.len()).find(|at| text.is_char_boundary(*at)) {
        Some(from) if surplus > 0 => LiveText { text: text[from..].to_owned(), total },
        _ => LiveText { text, total },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(stdout: &str) -> LiveOutput {
        LiveOutput { stdout: LiveText { text: stdout.to_owned(), total: None }, ..LiveOutput::default() }
    }

    #[test]
    fn each_lease_has_its_own_and_long_output_keeps_its_end() {
        let live_output = LiveOutputs::default();
        live_output.put(JobId(1), LeaseId(2), output("old"));
        live_output.put(JobId(1), LeaseId(3), output(&format!("{}end", "ä".repeat(STREAM_BYTES_MAX))));
        assert_eq!(live_output.of(LeaseId(2)), Some(output("old")));
        let tail = live_output.of(LeaseId(3)).unwrap().stdout.text;
        assert!(tail.ends_with("äend") && tail.len() <= STREAM_BYTES_MAX);
    }

    #[test]
    fn output_of_the_last_that_ended_is_still_there() {
        let live_output = LiveOutputs::default();
        for lease in 0..=ENDED_MAX as u64 {
            live_output.put(JobId(lease), LeaseId(lease), output("x"));
            live_output.ended(JobId(lease));
        }
        assert_eq!((live_output.of(LeaseId(0)), live_output.of(LeaseId(1))), (None, Some(output("x"))));
    }

    #[test]
    fn oldest_leases_make_room() {
        let live_output = LiveOutputs::default();
        for lease in 0..=LEASES_MAX as u64 {
            live_output.put(JobId(lease), LeaseId(lease), output("x"));
        }
        assert_eq!((live_output.of(LeaseId(0)), live_output.of(LeaseId(1))), (None, Some(output("x"))));
    }
}
