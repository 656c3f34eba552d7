//! A node can read, replicate and restore anything that was ever written, regardless of size.

use raftq_types::{
    command::{IdempotencyKey, QueueEntry},
    job::LeaderTerm,
    refusal::Refusal,
};
use tokio::sync::oneshot;

use super::{snapshots::small_logs, *};
use crate::types::{EntryBody, Payload as Content, ProposalCallback};

/// Larger than the maximum frame between nodes.
const BYTES: usize = 70 << 20;

/// A request whose response is just as large, and is stored under its idempotency key.
fn large() -> CommandRequest {
    let refusal = Refusal::TooLarge { message: "x".repeat(BYTES).into() };
    let key = Some(IdempotencyKey { name: "large".into(), number: 1, digest: 1 });
    CommandRequest { key, ..request(Command::Submit { jobs: vec![Err(refusal)], atomic: false }) }
}

/// Writes a request without checking its size, as released versions did.
async fn write_unchecked(leader: &Node, request: CommandRequest) -> CommandResponse {
    let core = leader.core();
    let led = core.own_leadership().unwrap();
    let leader_term = LeaderTerm { term: led.term, node: led.node_id, incarnation: core.incarnation };
    let entry = QueueEntry { clocks: leader.inner_clocks(), leader_term, requests: vec![request] };
    let (sender, answered) = oneshot::channel();
    let callback = ProposalCallback::new(|result| drop(sender.send(result)));
    let written = core.raft.write(Content::new(EntryBody::Queue(entry))).responder(callback).with_leader(led).await;
    written.unwrap();
    answered.await.unwrap().unwrap().data.0.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_request_is_rejected_before_append() {
    let cluster = TestCluster::bootstrapped(2, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;

    assert_eq!(leader.propose(large(), test_deadline()).await, Err(ProposeError::TooLarge));
    assert_eq!(follower.propose_or_forward(large(), test_deadline()).await, Err(ProposeError::TooLarge));
    assert!(leader.log_bytes() < 1 << 20, "nothing of it is in the log");

    // A large request within the limit commits, although it takes a different encoding path.
    let refusal = Refusal::TooLarge { message: "x".repeat(4 << 20).into() };
    let long = || request(Command::Submit { jobs: vec![Err(refusal.clone())], atomic: false });
    for node in [&leader, &follower] {
        let answer = node.propose_or_forward(long(), test_deadline()).await.unwrap().answer;
        assert_eq!(answer, CommandResponse::Submitted(vec![Err(refusal.clone())]));
    }

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_entry_and_row_replicate_and_read_back() {
    let mut cluster = TestCluster::bootstrapped(3, small_logs()).await;
    let leader = cluster.leader().await;
    let away = cluster.follower().await.id();
    cluster.halt(away).await;

    let answer = write_unchecked(&leader, large()).await;
    cluster.wait_for_convergence().await;

    // Only a snapshot can bring the row to this node.
    snapshots::write_until_cut(&leader, leader.status().applied).await;
    cluster.restart(away).await;
    cluster.wait_for_convergence().await;

    drop(leader);
    for id in 1..=3 {
        cluster.halt(id).await;
        cluster.restart(id).await;
    }
    let leader = cluster.leader().await;
    assert!(write_unchecked(&leader, large()).await == answer, "a repeat reads the row");

    cluster.shutdown().await;
}
