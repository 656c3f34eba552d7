//! Under load, piggybacks commit notifications on the next entry.
//!
//! openraft sends a follower two requests for each entry: the first carries the entry, and an empty request follows
//! once a majority has stored it. Each request costs both sides two system calls and a pass through openraft. Under
//! load, the next entry follows within milliseconds and also carries the commit index. After two entries in quick
//! succession, the next request is therefore delayed until another entry exists or [`COMMIT_DELAY_MAX`] has elapsed.
//!
//! Applying a chunk of entries costs a follower about the same regardless of its size. A request with entries therefore
//! repeats the previous commit index if that index was sent less than [`COMMIT_DELAY_MAX`] ago. Raft allows this.
//!
//! As a result, a follower applies entries slightly later, and a new leader applies a few more entries before it serves
//! requests. The leader's responses are not delayed. Linearizable reads are not delayed either, because they trigger
//! heartbeats, which use a separate connection and always carry the newest commit index.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::types::{LogId, TypeConfig};

/// The maximum delay of a commit notification. Entries that are closer together than this are in quick succession. With
/// one submission in flight, the delay saves a sixth of the leader's work. With 64 in flight, entries can be 4 ms
/// apart, and 10 ms gave 1.1 to 1.2 times the throughput of 3 ms.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(10);

type Request = AppendEntriesRequest<TypeConfig>;

/// The stream of requests to one follower.
struct DelayedCommitStream<S> {
    requests: S,
    /// The index of the last entry in the leader's log.
    last_index: watch::Receiver<u64>,
    /// The last entry that was sent to the follower.
    sent_index: u64,
    sent_at: Option<Instant>,
    /// Whether the last request had entries, and closely followed another request with entries.
    is_busy: bool,
    /// The newest commit that was sent to the follower.
    sent_commit: Option<SentCommit>,
    delay_max: Duration,
}

#[derive(Clone, Copy)]
struct SentCommit {
    log_id: LogId,
    sent_at: Instant,
}

/// Wraps `requests` to delay commit notifications. Each request is created when the stream is polled.
pub fn delay_commits<S>(
    requests: S,
    last_index: watch::Receiver<u64>,
) -> impl Stream<Item = Request> + Send + Unpin + 'static
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    DelayedCommitStream {
        requests,
        last_index,
        sent_index: 0,
        sent_at: None,
        is_busy: false,
        sent_commit: None,
        delay_max: COMMIT_DELAY_MAX,
    }
    .stream()
}

impl<S> DelayedCommitStream<S>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    fn stream(self) -> impl Stream<Item = Request> + Send + Unpin + 'static {
        Box::pin(stream::unfold(self, |mut delayed| async move {
            // openraft builds the request when it is polled, so waiting first lets it include the next entry.
            delayed.wait_for_entry_if_busy().await;
            let mut request = delayed.requests.next().await?;

            delayed.record_request(&request);
            delayed.withhold_recent_commit(&mut request);
            Some((request, delayed))
        }))
    }

    async fn wait_for_entry_if_busy(&mut self) {
        if self.is_busy {
            let sent_index = self.sent_index;
            // After any outcome (a new entry, a timeout or a closed log), openraft creates the appropriate request.
            drop(timeout(self.delay_max, self.last_index.wait_for(|&last_index| last_index > sent_index)).await);
        }
    }

    fn record_request(&mut self, request: &Request) {
        let now = Instant::now();
        let follows_closely = self.sent_at.is_some_and(|before| now - before <= self.delay_max);
        self.is_busy = !request.entries.is_empty() && follows_closely;

        if let Some(last) = request.entries.last() {
            self.sent_index = last.log_id.index;
            self.sent_at = Some(now);
        }
    }

    /// Withholds a commit if the follower was recently notified of another. openraft assumes that the commit was sent,
    /// and creates a new request only for the next commit. Withholding is therefore safe only if another commit will
    /// follow, which is the case if the request's last entry is still uncommitted.
    fn withhold_recent_commit(&mut self, request: &mut Request) {
        let now = Instant::now();
        let has_uncommitted_entry = request.entries.last().map(|entry| entry.log_id) > request.leader_commit;
        if let Some(previous) = self.sent_commit
            && has_uncommitted_entry
            && now - previous.sent_at < self.delay_max
        {
            request.leader_commit = Some(previous.log_id);
            return;
        }

        if let Some(log_id) = request.leader_commit
            && self.sent_commit.is_none_or(|previous| log_id > previous.log_id)
        {
            self.sent_commit = Some(SentCommit { log_id, sent_at: now });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, poll};
    use openraft::EntryPayload;

    use super::*;
    use crate::types::{LeaderId, LogEntry, Vote};

    fn log_id(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index }
    }

    /// Builds a request with entry `index`, or an empty request if `index` is 0.
    fn request(index: u64) -> Request {
        let entry = LogEntry { log_id: log_id(index), payload: EntryPayload::Blank };
        let entries = (index > 0).then_some(entry).into_iter().collect();
        Request { vote: Vote::new_committed(1, 1), prev_log_id: None, entries, leader_commit: None }
    }

    fn delayed_by(
        delay_max: Duration,
        requests: Vec<Request>,
        last_index: &watch::Sender<u64>,
    ) -> impl Stream<Item = Request> + Send + Unpin + use<> {
        let requests = stream::iter(requests);
        let last_index = last_index.subscribe();
        DelayedCommitStream {
            requests,
            last_index,
            sent_index: 0,
            sent_at: None,
            is_busy: false,
            sent_commit: None,
            delay_max,
        }
        .stream()
    }

    /// Returns the commit indexes that a follower receives, given each request's last entry and commit index.
    async fn sent_commit(delay_max: Duration, requests: &[(u64, u64)]) -> Vec<u64> {
        let named = |&(last, commit): &(u64, u64)| Request { leader_commit: Some(log_id(commit)), ..request(last) };
        let delayed = delayed_by(delay_max, requests.iter().map(named).collect(), &watch::Sender::new(u64::MAX));
        delayed.map(|request| request.leader_commit.expect("each names one").index).collect().await
    }

    #[tokio::test]
    async fn commit_waits_for_next_entry_only_under_frequent_writes() {
        const AGES: Duration = Duration::from_secs(3600);
        let last_index = watch::Sender::new(1);
        let mut requests = delayed_by(AGES, [1, 0, 2, 0, 3].map(request).into(), &last_index);

        requests.next().now_or_never().flatten().expect("the first entry");
        requests.next().now_or_never().flatten().expect("its commit, as no entry came before it");
        requests.next().now_or_never().flatten().expect("after a request without entries nothing is held");

        let mut commit = requests.next();
        assert!(poll!(&mut commit).is_pending(), "the second came soon after the first");

        last_index.send_replace(3);
        commit.now_or_never().flatten().expect("there is a third entry to go with it");
    }

    #[tokio::test]
    async fn commit_soon_after_another_is_deferred() {
        const AGES: Duration = Duration::from_secs(3600);
        assert_eq!(sent_commit(AGES, &[(2, 1), (3, 2), (5, 3), (0, 5)]).await, [1, 1, 1, 5]);
        assert_eq!(sent_commit(AGES, &[(2, 1), (3, 3), (4, 3)]).await, [1, 3, 3], "no other commit may come after 3");
        assert_eq!(sent_commit(Duration::ZERO, &[(2, 1), (3, 2), (0, 3)]).await, [1, 2, 3]);
    }

    #[tokio::test]
    async fn commit_is_sent_without_next_entry() {
        let last_index = watch::Sender::new(2);
        let requests = delayed_by(Duration::from_millis(1), [1, 2, 0].map(request).into(), &last_index);
        assert_eq!(requests.count().await, 3);
    }
}
