//! Retains the log entries that follow a snapshot while the snapshot is being sent.
//!
//! A follower that has installed a snapshot needs the subsequent entries. If they were purged during the transfer, the
//! follower would need another snapshot, and under steady load this would repeat indefinitely.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use raftq_common::sync::Mutex;
use tokio::time::Instant;

/// How long the log is retained after a transfer. By then Raft knows the follower's index, which protects the entries.
const LINGER: Duration = Duration::from_secs(2);

/// All transfers in progress.
#[derive(Clone, Debug, Default)]
pub struct LogRetention(Arc<Mutex<RetainedIndexes>>);

#[derive(Debug, Default)]
struct RetainedIndexes {
    /// Maps each transfer number to the snapshot's index and, once the transfer has finished, an expiration time.
    retained: BTreeMap<u64, (u64, Option<Instant>)>,
    last: u64,
}

/// A guard for a transfer in progress. Dropping it marks the transfer as finished.
#[derive(Debug)]
pub struct LogRetentionGuard {
    number: u64,
    all: LogRetention,
}

impl LogRetention {
    pub fn add(&self, index: u64) -> LogRetentionGuard {
        let mut indices = self.0.lock();
        indices.last += 1;
        let number = indices.last;
        indices.retained.insert(number, (index, None));
        LogRetentionGuard { number, all: self.clone() }
    }

    /// The lowest snapshot index whose subsequent entries must be retained.
    pub fn lowest(&self, now: Instant) -> Option<u64> {
        let mut indices = self.0.lock();
        indices.retained.retain(|_, (_, until)| until.is_none_or(|until| now < until));
        indices.retained.values().map(|(index, _)| *index).min()
    }
}

impl Drop for LogRetentionGuard {
    fn drop(&mut self) {
        let mut indices = self.all.0.lock();
        let (_, until) = indices.retained.get_mut(&self.number).expect("an entry stays until its reader has dropped");
        *until = Some(Instant::now() + LINGER);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_includes_active_and_recent_transfers() {
        let all = LogRetention::default();
        let now = Instant::now();
        assert_eq!(all.lowest(now), None);

        let first = all.add(7);
        let second = all.add(9);
        assert_eq!(all.lowest(now), Some(7));

        drop(first);
        assert_eq!(all.lowest(now), Some(7));
        let later = Instant::now() + LINGER;
        assert_eq!(all.lowest(later), Some(9));

        drop(second);
        assert_eq!(all.lowest(later + LINGER), None);
    }
}
