//! Keeps commit notifications off the replication connection.
//!
//! The replication connection carries one request at a time, so an entry that followed a notification would wait for
//! a whole round trip. Notifications are therefore sent on another connection, and nothing waits for their responses.
//! A notification can be lost or overtaken without harm: a follower's commit index only advances, and the next entry
//! or heartbeat repeats the index.
//!
//! openraft receives no response to a notification, so a notification never extends the leader lease or confirms a
//! read. Acknowledgments are cumulative, and the response to the next entry clears the notification from openraft's
//! list of requests in flight.

use futures::{Stream, StreamExt, future::ready};
use openraft::raft::AppendEntriesRequest;

use crate::types::TypeConfig;

type Request = AppendEntriesRequest<TypeConfig>;

/// Passes commit notifications to `notify`, and yields all other requests.
///
/// The consumer must poll for a request only after the follower has accepted the previous request. An empty request is
/// then a mere notification if it refers to the end of the previous request. Any other empty request probes the
/// follower's log, and openraft needs the response.
pub fn bypass_commits(
    requests: impl Stream<Item = Request> + Send + Unpin + 'static,
    notify: impl Fn(Request) + Send + 'static,
) -> impl Stream<Item = Request> + Send + Unpin + 'static {
    let mut accepted = None;
    requests.filter_map(move |request| {
        if request.entries.is_empty() && accepted.is_some() && request.prev_log_id == accepted {
            notify(request);
            return ready(None);
        }
        accepted = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        ready(Some(request))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::stream;
    use openraft::EntryPayload;

    use super::*;
    use crate::types::{LeaderId, LogEntry, LogId, Vote};

    /// The index before a request's entries, and the number of entries.
    type Span = (u64, u64);

    fn request((previous, count): Span) -> Request {
        let log_id = |index| LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
        let entry = |offset| LogEntry { log_id: log_id(previous + offset), payload: EntryPayload::Blank };
        let entries = (1..=count).map(entry).collect();
        Request { vote: Vote::new_committed(1, 1), prev_log_id: Some(log_id(previous)), entries, leader_commit: None }
    }

    fn span(request: &Request) -> Span {
        (request.prev_log_id.expect("set by `request`").index, request.entries.len() as u64)
    }

    /// Returns the requests that use the replication connection, and the notifications.
    async fn route(spans: Vec<Span>) -> (Vec<Span>, Vec<Span>) {
        let (sender, notifications) = mpsc::channel();
        let notify = move |request| sender.send(span(&request)).expect("the receiver exists");
        let replicated = bypass_commits(stream::iter(spans).map(request), notify).map(|request| span(&request));
        (replicated.collect().await, notifications.try_iter().collect())
    }

    #[tokio::test]
    async fn entry_does_not_wait_for_commit_notification() {
        let (replicated, notifications) = route(vec![(4, 2), (6, 0), (6, 0), (6, 1), (7, 0)]).await;
        assert_eq!(replicated, [(4, 2), (6, 1)]);
        assert_eq!(notifications, [(6, 0), (6, 0), (7, 0)]);
    }

    #[tokio::test]
    async fn empty_probe_uses_replication_connection() {
        assert_eq!(route(vec![(4, 0), (4, 0)]).await, (vec![(4, 0)], vec![(4, 0)]));
    }
}
