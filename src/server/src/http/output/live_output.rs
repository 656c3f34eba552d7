//! The latest output of commands that run on remote workers. The output arrives with touches. Only the leader stores
//! the output, and only briefly.

use std::collections::{BTreeMap, BTreeSet};

use raftq_common::sync::Mutex;
use raftq_raft::cache_size;
use raftq_types::ids::{JobId, LeaseId};

use super::local_pool::{LiveOutput, LiveText};

/// Several times the size of the stream tail that a report retains.
const STREAM_BYTES_MAX: usize = 32 << 10;
/// Above this number of leases or the cache's share of memory, the output of the oldest lease is evicted.
const LEASES_MAX: usize = 1_024;
/// How many finished leases are retained, so that clients following a command can still read the final output.
const FINISHED_MAX: usize = 128;

pub struct LiveOutputCache {
    bytes_max: usize,
    // Held briefly, and never across an await.
    cache: Mutex<CacheState>,
}

#[derive(Default)]
struct CacheState {
    by_lease: BTreeMap<LeaseId, (JobId, LiveOutput)>,
    /// The same leases. Every job that finishes is looked up here.
    by_job: BTreeSet<(JobId, LeaseId)>,
    ended: BTreeSet<LeaseId>,
    bytes: usize,
}

impl Default for LiveOutputCache {
    fn default() -> Self {
        Self { bytes_max: cache_size::live_output_bytes(), cache: Mutex::default() }
    }
}

impl LiveOutputCache {
    /// Stores the tail of the command's output so far.
    pub fn put(&self, job: JobId, lease: LeaseId, output: LiveOutput) {
        let LiveOutput { stdout, stderr, ram_mb } = output;
        let output = LiveOutput { stdout: truncate_to_tail(stdout), stderr: truncate_to_tail(stderr), ram_mb };
        let mut cache = self.cache.lock();
        cache.remove(lease);
        cache.bytes += text_bytes(&output);
        cache.by_lease.insert(lease, (job, output));
        cache.by_job.insert((job, lease));

        while (cache.by_lease.len() > LEASES_MAX || cache.bytes > self.bytes_max)
            && let Some(&oldest) = cache.by_lease.keys().next()
        {
            cache.remove(oldest);
        }
    }

    pub fn get(&self, lease: LeaseId) -> Option<LiveOutput> {
        self.cache.lock().by_lease.get(&lease).map(|(_, output)| output.clone())
    }

    /// Marks the job's command as finished.
    pub fn mark_finished(&self, job: JobId) {
        let mut cache = self.cache.lock();
        let CacheState { by_job, ended, .. } = &mut *cache;
        ended.extend(by_job.range((job, LeaseId(0))..=(job, LeaseId(u64::MAX))).map(|(_, lease)| *lease));

        while cache.ended.len() > FINISHED_MAX
            && let Some(oldest) = cache.ended.pop_first()
        {
            cache.remove(oldest);
        }
    }

    pub fn clear(&self) {
        *self.cache.lock() = CacheState::default();
    }
}

impl CacheState {
    fn remove(&mut self, lease: LeaseId) {
        if let Some((job, output)) = self.by_lease.remove(&lease) {
            self.bytes -= text_bytes(&output);
            self.by_job.remove(&(job, lease));
        }
    }
}

fn text_bytes(output: &LiveOutput) -> usize {
    output.stdout.text.len() + output.stderr.text.len()
}

fn truncate_to_tail(stream: LiveText) -> LiveText {
    let LiveText { text, total } = stream;
    let from = text.ceil_char_boundary(text.len().saturating_sub(STREAM_BYTES_MAX));
    LiveText { text: if from > 0 { text[from..].to_owned() } else { text }, total }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(stdout: &str) -> LiveOutput {
        LiveOutput { stdout: LiveText { text: stdout.to_owned(), total: None }, ..LiveOutput::default() }
    }

    #[test]
    fn output_is_per_lease_and_retains_tail() {
        let live_output = LiveOutputCache::default();
        live_output.put(JobId(1), LeaseId(2), output("old"));
        live_output.put(JobId(1), LeaseId(3), output(&format!("{}end", "ä".repeat(STREAM_BYTES_MAX))));
        assert_eq!(live_output.get(LeaseId(2)), Some(output("old")));
        let tail = live_output.get(LeaseId(3)).unwrap().stdout.text;
        assert!(tail.ends_with("äend"));
        assert!(tail.len() <= STREAM_BYTES_MAX);
    }

    #[test]
    fn recently_finished_output_is_retained() {
        let live_output = LiveOutputCache::default();
        for lease in 0..=FINISHED_MAX as u64 {
            live_output.put(JobId(lease), LeaseId(lease), output("x"));
            live_output.mark_finished(JobId(lease));
        }
        assert_eq!(live_output.get(LeaseId(0)), None);
        assert_eq!(live_output.get(LeaseId(1)), Some(output("x")));
    }

    #[test]
    fn put_beyond_the_memory_limit_evicts_the_oldest_lease() {
        let live_output = LiveOutputCache { bytes_max: 8, ..LiveOutputCache::default() };

        for lease in [1, 2, 2, 3] {
            live_output.put(JobId(lease), LeaseId(lease), output("text"));
        }

        assert_eq!([1, 2, 3].map(|lease| live_output.get(LeaseId(lease)).is_some()), [false, true, true]);
    }

    #[test]
    fn oldest_leases_are_evicted() {
        let live_output = LiveOutputCache::default();
        for lease in 0..=LEASES_MAX as u64 {
            live_output.put(JobId(lease), LeaseId(lease), output("x"));
        }
        assert_eq!(live_output.get(LeaseId(0)), None);
        assert_eq!(live_output.get(LeaseId(1)), Some(output("x")));
    }
}
