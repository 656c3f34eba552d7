//! Under load, tells openraft that a chunk is applied only when the next entry has woken the consensus thread anyway.
//!
//! Callers and readers do not wait for that report, because the apply thread notifies them itself. The next chunk does
//! not wait either, because its entries are appended before they are committed. Only a snapshot operation can start
//! later, by at most [`REPORT_DELAY_MAX`].

use std::time::Duration;

use openraft::EntryPayload;
use tokio::{
    sync::watch,
    time::{Interval, MissedTickBehavior, interval},
};

use crate::state::apply::ApplyItem;

const REPORT_DELAY_MAX: Duration = Duration::from_millis(25);

pub struct ReportDelay {
    /// The index of the last entry that was appended since startup.
    last_index: watch::Receiver<u64>,
    /// All chunks share one timer, because setting a timer can cost a system call. It is created on first use, so that
    /// it belongs to the consensus thread's runtime.
    ticks: Option<Interval>,
}

impl ReportDelay {
    pub fn new(last_index: watch::Receiver<u64>) -> Self {
        Self { last_index, ticks: None }
    }

    /// Returns a future that completes when the report of `chunk` is due.
    pub fn wait<'a>(&'a mut self, chunk: &[ApplyItem]) -> impl Future<Output = ()> + use<'a> {
        // Raft's own entries are reported at once, because a new leader waits for the report of its first entry.
        let can_wait = chunk.iter().all(|(entry, _)| matches!(entry.payload, EntryPayload::Normal(_)));
        let chunk_end = chunk.last().filter(|_| can_wait).map(|(entry, _)| entry.log_id.index);

        async move {
            let Some(chunk_end) = chunk_end else { return };
            let ticks = self.ticks.get_or_insert_with(start_ticks);
            tokio::select! {
                biased;
                // The index is lower during the replay at startup, which must not wait either.
                _ = self.last_index.wait_for(|&last_index| last_index != chunk_end) => {}
                _ = ticks.tick() => {}
            }
        }
    }
}

fn start_ticks() -> Interval {
    let mut ticks = interval(REPORT_DELAY_MAX);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt, poll};

    use super::*;
    use crate::types::{EntryBody, LeaderId, LogEntry, LogId, Payload};

    fn blank(index: u64) -> ApplyItem {
        let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
        (LogEntry { log_id, payload: EntryPayload::Blank }, None)
    }

    fn normal(index: u64) -> ApplyItem {
        let (mut entry, responder) = blank(index);
        entry.payload = EntryPayload::Normal(Payload::new(EntryBody::HashMark));
        (entry, responder)
    }

    #[tokio::test(start_paused = true)]
    async fn report_waits_only_for_normal_entries_at_the_end_of_the_log() {
        let last_index = watch::Sender::new(5);
        let mut delay = ReportDelay::new(last_index.subscribe());
        // The first tick is immediate. The second shows that a report does not depend on another entry.
        for _ in 0..2 {
            delay.wait(&[normal(5)]).await;
        }

        assert!(delay.wait(&[normal(4)]).now_or_never().is_some(), "another chunk may be waiting");
        assert!(delay.wait(&[normal(6)]).now_or_never().is_some(), "the log is being replayed");
        assert!(delay.wait(&[blank(4), normal(5)]).now_or_never().is_some(), "a leader is taking over");

        let mut report = pin!(delay.wait(&[normal(5)]));
        assert!(poll!(&mut report).is_pending());
        last_index.send_replace(6);
        assert!(poll!(&mut report).is_ready());
    }
}
