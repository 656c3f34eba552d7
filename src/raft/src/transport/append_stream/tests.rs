use futures::{FutureExt, stream};
use openraft::EntryPayload;
use tokio::net::TcpListener;

use super::*;
use crate::{
    rpc::{
        framing::FramedConnection,
        message::PROTOCOL_VERSION,
        pool::{ConnectionKind, PeerPool},
    },
    transport::reply::encode_response,
    types::{LeaderId, LogEntry, Vote},
};

/// The index before a request's entries, and the index of its last entry.
type Span = (u64, u64);

fn request((previous, last): Span) -> AppendEntriesRequest<TypeConfig> {
    let log_id = |index| LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
    let entries = (previous + 1..=last).map(|index| LogEntry { log_id: log_id(index), payload: EntryPayload::Blank });
    let vote = Vote::new_committed(1, 1);
    AppendEntriesRequest { vote, prev_log_id: Some(log_id(previous)), entries: entries.collect(), leader_commit: None }
}

fn span(sent: SentAppend) -> Span {
    (sent.previous.expect("set by `request`").index, sent.last.expect("set by `request`").index)
}

struct Leader {
    appends: AppendStream,
    _newest: watch::Sender<u64>,
}

impl Leader {
    async fn start(newest: u64) -> (Self, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = PeerPool::default().link(&address, ConnectionKind::Replication);
        let newest = watch::Sender::new(newest);
        let appends = AppendStream::new(link, newest.subscribe(), Duration::from_secs(60));
        (Self { appends, _newest: newest }, listener)
    }

    /// Runs a session up to its first conflict, and returns the requests whose responses were reported.
    async fn replicate(&mut self, spans: &[Span]) -> Vec<Span> {
        let envelope = || Envelope { protocol: PROTOCOL_VERSION, cluster: None, from: 1, to: 2, disk: None };
        let mut requests = Some(stream::iter(spans.to_vec()).map(request));
        let mut reported = Vec::new();
        self.appends.start_session();
        while let Some((sent, response)) = self.appends.next_response(&mut requests, envelope).await.unwrap() {
            reported.push(span(sent));
            if response == AppendResponse::Conflict {
                break;
            }
        }
        reported
    }
}

struct Follower(FramedConnection);

impl Follower {
    async fn accept(listener: &TcpListener) -> Self {
        let mut follower = Self(FramedConnection::new(listener.accept().await.unwrap().0).unwrap());
        follower.read_body().await;
        follower.0.send_response(encode_response(&Ok(()))).await.unwrap();
        follower
    }

    async fn read_body(&mut self) -> Bytes {
        let mut next = async || self.0.next_frame().await.unwrap().unwrap();
        [next().await, next().await, next().await][1].clone()
    }

    async fn expect(&mut self, spans: &[Span]) {
        for expected in spans {
            let request: AppendRequest = codec::decode(Format::PEER, &self.read_body().await).unwrap();
            assert_eq!(span((&request).into()), *expected);
        }
    }

    /// Both sides run in one task, so the leader has sent whatever it can once it is polled a few times.
    async fn expect_nothing(&mut self) {
        for _ in 0..100 {
            tokio::task::yield_now().await;
            assert!(self.0.next_frame().now_or_never().is_none(), "the leader did not wait");
        }
    }

    async fn respond(&mut self, response: AppendResponse, count: usize) {
        let frame = encode_response(&Ok(response));
        for _ in 0..count {
            self.0.send_response(frame.clone()).await.unwrap();
        }
    }
}

#[tokio::test]
async fn window_fills_before_any_response_and_is_bounded() {
    let spans: Vec<Span> = (0..=WINDOW_REQUESTS as u64).map(|index| (index, index + 1)).collect();
    let (mut leader, listener) = Leader::start(u64::MAX).await;

    let (reported, ()) = tokio::join!(leader.replicate(&spans), async {
        let mut follower = Follower::accept(&listener).await;
        follower.expect(&spans[..WINDOW_REQUESTS]).await;
        follower.expect_nothing().await;
        follower.respond(AppendResponse::Success, WINDOW_REQUESTS).await;
        follower.expect(&spans[WINDOW_REQUESTS..]).await;
        follower.respond(AppendResponse::Success, 1).await;
    });

    assert_eq!(reported, spans);
}

#[tokio::test]
async fn commit_notification_waits_for_an_empty_window() {
    let spans = [(0, 1), (1, 1)];
    let (mut leader, listener) = Leader::start(1).await;

    let (reported, ()) = tokio::join!(leader.replicate(&spans), async {
        let mut follower = Follower::accept(&listener).await;
        for span in spans {
            follower.expect(&[span]).await;
            follower.expect_nothing().await;
            follower.respond(AppendResponse::Success, 1).await;
        }
    });

    assert_eq!(reported, spans);
}

#[tokio::test]
async fn responses_around_a_notification_are_reported_in_order() {
    let spans = [(0, 1), (1, 1), (1, 2)];
    let (mut leader, listener) = Leader::start(2).await;
    let (reported, ()) = tokio::join!(leader.replicate(&spans), async {
        let mut follower = Follower::accept(&listener).await;
        follower.expect(&spans).await;
        follower.respond(AppendResponse::Success, 3).await;
    });
    assert_eq!(reported, spans);
}

#[tokio::test]
async fn session_after_a_conflict_reuses_the_connection_and_skips_old_responses() {
    let (mut leader, listener) = Leader::start(9).await;
    let sessions = async { [leader.replicate(&[(7, 8), (8, 9)]).await, leader.replicate(&[(3, 6), (6, 9)]).await] };

    let (reported, ()) = tokio::join!(sessions, async {
        let mut follower = Follower::accept(&listener).await;
        follower.expect(&[(7, 8), (8, 9)]).await;
        follower.respond(AppendResponse::Conflict, 2).await;
        follower.expect(&[(3, 6), (6, 9)]).await;
        follower.respond(AppendResponse::Success, 2).await;
    });

    assert_eq!(reported, [vec![(7, 8)], vec![(3, 6), (6, 9)]]);
}
