//! Forms clusters, adds, removes and replaces members, and starts nodes with the wrong disks.

use futures::FutureExt;

use super::*;
use crate::{
    rpc::{
        message::{Envelope, PROTOCOL_VERSION, PeerRejection, RpcKind},
        pool::{CallError, ConnectionKind, PeerPool},
    },
    storage::{DiskId, StorageError},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_twice_is_rejected() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    assert_eq!(cluster.node(1).bootstrap(InsecurePolicy::Reject).await, Err(MembershipError::AlreadyFormed));
    wait_until("node 2 knows the cluster", async || {
        cluster.node(2).bootstrap(InsecurePolicy::Reject).await == Err(MembershipError::AlreadyFormed)
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_with_missing_initial_member_changes_nothing() {
    let mut cluster = TestCluster::started(3, RaftOptions::for_tests()).await;
    cluster.halt(3).await;
    let error = cluster.node(1).bootstrap(InsecurePolicy::Reject).await.expect_err("one is missing");
    assert!(matches!(error, MembershipError::Unreachable { .. }), "{error}");
    assert!(cluster.running().all(|node| node.cluster().is_none()));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_init_creates_one_cluster() {
    let cluster = TestCluster::started(3, RaftOptions::for_tests()).await;
    let (first, second) = tokio::join!(
        cluster.node(2).bootstrap(InsecurePolicy::Reject),
        cluster.node(3).bootstrap(InsecurePolicy::Reject)
    );
    if first.is_err() && second.is_err() {
        cluster
            .node(1)
            .bootstrap(InsecurePolicy::Reject)
            .await
            .expect("the third attempt completes what the others began");
    }
    cluster.leader().await;
    wait_until("one cluster", async || {
        let clusters: BTreeSet<_> = cluster.running().map(Node::cluster).collect();
        clusters.len() == 1 && cluster.running().all(|node| node.status().members.len() == 3)
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seek_cluster_on_all_new_nodes_creates_one_cluster() {
    let cluster = TestCluster::started(3, RaftOptions::for_tests()).await;
    for node in cluster.running() {
        node.start_cluster_discovery(true);
    }
    cluster.leader().await;
    let ids: BTreeSet<_> = cluster.running().map(Node::cluster).collect();
    assert_eq!(ids.len(), 1);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn add_promote_remove_change_the_voters_and_never_reuse_an_id() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let old = cluster.follower().await.id();
    let new = cluster.join(4).await;

    assert_eq!(leader.add_member(None, &new.peer_address()).await, Ok(4));
    assert_eq!(leader.add_member(None, &new.peer_address()).await, Ok(4), "a repeated request changes nothing");
    let wrong_id = leader.add_member(Some(5), &new.peer_address()).await;
    assert!(matches!(wrong_id, Err(MembershipError::NodeIdMismatch { found: 4, wanted: 5, .. })), "{wrong_id:?}");
    for voter in [old, leader.id()] {
        let present = leader.replace_member(old, None, &cluster.node(voter).peer_address(), test_deadline()).await;
        assert_eq!(present, Err(MembershipError::NotPristine { id: voter, peer: cluster.node(voter).peer_address() }));
    }

    leader.promote_learner(4, test_deadline()).await.unwrap();
    leader.remove_member(old, test_deadline()).await.unwrap();
    let voters: BTreeSet<_> = leader.status().members.iter().filter(|m| m.voter).map(|m| m.id).collect();
    assert_eq!(voters, (1..=4).filter(|&id| id != old).collect());

    let removed = cluster.node(old).clone();
    wait_until("the removed node stops", async || *removed.watch_fatal_error().borrow() == Some(FatalError::Removed))
        .await;
    drop(removed);
    cluster.halt(old).await;
    let error = cluster.open(old).await.err().expect("a removed node does not start again");
    assert!(matches!(error, OpenError::Removed { .. }), "{error}");

    std::fs::remove_dir_all(cluster.directory(old)).unwrap();
    let again = cluster.join(old).await;
    assert_eq!(leader.add_member(None, &again.peer_address()).await, Err(MembershipError::IdRetired { id: old }));
    leader.propose(tick(), test_deadline()).await.expect("the remaining members still commit");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promote_waits_for_sole_voter_permits() {
    let mut cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let new = cluster.join(2).await;
    assert_eq!(leader.add_member(None, &new.peer_address()).await, Ok(2));

    let permit = unlimited_permit(&leader).expect("a learner does not vote");
    let promoting = tokio::spawn({
        let leader = leader.clone();
        async move { leader.promote_learner(2, test_deadline()).await }
    });
    wait_until("nobody relies on it any more", async || unlimited_permit(&leader).is_none()).await;
    assert_eq!(leader.core().voters(), BTreeSet::from([1]));

    drop(permit);
    assert_eq!(promoting.await.expect("it ends"), Ok(()));
    assert_eq!(leader.core().voters(), BTreeSet::from([1, 2]));
    assert!(unlimited_permit(&leader).is_none());

    assert_eq!(leader.remove_member(2, test_deadline()).await, Ok(None));
    wait_until("it is alone again", async || unlimited_permit(&leader).is_some()).await;

    cluster.shutdown().await;
}

/// The leader has not yet noticed that it lost its majority, so the change never commits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn add_without_majority_fails() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let peer = cluster.join(4).await.peer_address();
    for id in (1..=3).filter(|id| *id != leader.id()) {
        cluster.halt(id).await;
    }
    let added = tokio::time::timeout(TEST_TIMEOUT, leader.add_member(None, &peer)).await.expect("it ends");
    assert!(matches!(added, Err(MembershipError::Deadline(_) | MembershipError::NotLeader { .. })), "{added:?}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promote_of_lagging_node_is_rejected() {
    let mut cluster = TestCluster::bootstrapped(3, snapshots::small_logs()).await;
    let leader = cluster.leader().await;
    let known_index = leader.propose(tick(), test_deadline()).await.unwrap().index;
    snapshots::write_until_cut(&leader, known_index).await;

    let new = cluster.join(4).await;
    let peer = new.peer_address();
    drop(new);
    assert_eq!(leader.add_member(None, &peer).await, Ok(4));
    cluster.halt(4).await;

    let lagging = leader.promote_learner(4, Instant::now() + Duration::from_secs(2)).await;
    assert_eq!(lagging, Err(MembershipError::Behind { id: 4 }));

    cluster.shutdown().await;
}

/// The learner is promoted although it is always missing the newest entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promote_while_jobs_are_submitted_succeeds() {
    let mut cluster = TestCluster::bootstrapped(3, snapshots::small_logs()).await;
    let leader = cluster.leader().await;
    let known_index = leader.propose(tick(), test_deadline()).await.unwrap().index;
    snapshots::write_until_cut(&leader, known_index).await;

    let new = cluster.join(4).await;
    assert_eq!(leader.add_member(None, &new.peer_address()).await, Ok(4));

    let busy = async {
        loop {
            leader.propose(submit(20_000), test_deadline()).await.unwrap();
        }
    };
    tokio::select! {
        promoted = leader.promote_learner(4, test_deadline()) => promoted.unwrap(),
        () = busy => {}
    }

    assert!(new.status().applied > known_index);

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_right_after_an_election_succeeds() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    for _ in 0..10 {
        cluster
            .leader()
            .await
            .transfer_leadership(None, test_deadline())
            .await
            .expect("another node becomes the leader");
    }
    cluster.shutdown().await;
    let alone = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    assert_eq!(
        alone.leader().await.transfer_leadership(None, test_deadline()).await,
        Err(MembershipError::LastVoter { id: 1 })
    );
    alone.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_to_ineligible_node_is_rejected_and_writes_continue() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let peer = cluster.join(4).await.peer_address();
    assert_eq!(leader.add_member(None, &peer).await, Ok(4));
    let down = cluster.follower().await.id();
    cluster.halt(down).await;

    for (to, refusal) in [
        (4, MembershipError::Learner { id: 4 }),
        (down, MembershipError::NoSuccessor { wanted: Some(down) }),
        (9, MembershipError::UnknownMember { id: 9, members: (1..=4).collect() }),
    ] {
        let term = leader.status().term;
        assert_eq!(leader.transfer_leadership(Some(to), test_deadline()).await, Err(refusal));
        leader.propose(tick(), Instant::now() + Duration::from_secs(2)).await.expect("the node remains the leader");
        leader.view(Consistency::Linearizable, 0, test_deadline()).await.expect("the node remains the leader");
        assert_eq!(leader.status().term, term);
    }

    assert_eq!(leader.transfer_leadership(Some(leader.id()), test_deadline()).await, Ok(leader.id()));

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_remains_after_failed_transfer() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let term = leader.status().term;

    // The follower responds to heartbeats, but the transfer request carries the vote of an earlier term.
    let vote = openraft::Vote::new_committed(term - 1, leader.id());
    let response = leader.core().trigger_election_on(follower.id(), vote, leadership::transfer::InFlight::Drain).await;

    assert_eq!(response, Ok(None));
    leader.propose(tick(), test_deadline()).await.expect("the node remains the leader");
    assert_eq!(leader.status().term, term);

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_during_submissions_loses_no_jobs() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;

    let mut submitting = Vec::new();
    for _ in 0..4 {
        let leader = cluster.leader().await;
        for _ in 0..50 {
            let leader = leader.clone();
            submitting.push(tokio::spawn(async move { leader.propose(submit(10), test_deadline()).await }));
        }
        leader.transfer_leadership(None, test_deadline()).await.expect("another node becomes the leader");
    }

    for outcome in submitting {
        let outcome = outcome.await.unwrap();
        assert!(matches!(outcome, Ok(_) | Err(ProposeError::NotLeader { .. })), "{outcome:?}");
    }

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_node_stops_and_is_replaced_under_a_new_id() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let wiped = cluster.follower().await.id();
    let job = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());

    cluster.halt(wiped).await;
    std::fs::remove_dir_all(cluster.directory(wiped)).unwrap();
    cluster.restart(wiped).await;
    let empty = cluster.node(wiped).clone();
    empty.start_cluster_discovery(true);

    wait_until("the wiped node stops", async || {
        matches!(*empty.watch_fatal_error().borrow(), Some(FatalError::Wiped(_)))
    })
    .await;
    let FatalError::Wiped(message) = empty.watch_fatal_error().borrow().clone().expect("checked above") else {
        panic!("checked above")
    };
    let command = format!("raftq cluster replace {wiped} NEW_ID --peer {} --api ", empty.peer_address());
    assert!(message.contains(&command), "{message}");
    drop(empty);
    cluster.halt(wiped).await;

    // The first start has left a data directory under the old id, which never belonged to a cluster.
    std::fs::rename(cluster.directory(wiped), cluster.directory(4)).unwrap();
    let new = cluster.join(4).await;
    let replaced = leader.replace_member(wiped, None, &new.peer_address(), test_deadline()).await;
    assert!(matches!(replaced, Ok((4, Some(_)))), "{replaced:?}");

    let view = new.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
    assert!(view.with_state(|guard| live_jobs(guard.rows())).contains(&job));
    let members: BTreeSet<_> = leader.status().members.iter().map(|member| member.id).collect();
    assert_eq!(members, (1..=4).filter(|&id| id != wiped).collect());
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replace_retried_after_interruption_completes() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let old = cluster.follower().await.id();
    let peer = cluster.join(4).await.peer_address();
    assert_eq!(leader.add_member(None, &peer).await, Ok(4));

    let voters: BTreeSet<_> = (1..=4).filter(|&id| id != old).collect();
    let raft = &leader.core().raft;
    let change = raft.change_membership(crate::types::ChangeMembers::ReplaceAllVoters(voters.clone()), false);
    assert!(change.now_or_never().is_none(), "the change completed immediately");
    let is_half_done = || {
        let metrics = leader.core().metrics();
        metrics.committed_membership_config.membership().get_joint_config().len() == 2
    };
    // The leader finishes the change automatically, in its next maintenance round at the latest.
    wait_until("the first half is done", async || is_half_done() || leader.core().voters() == voters).await;

    for _ in 0..2 {
        assert_eq!(leader.replace_member(old, Some(4), &peer, test_deadline()).await, Ok((4, None)));
        assert_eq!(leader.core().voters(), voters);
        assert!(!is_half_done());
    }

    // If the new node is only a learner, the old member was not replaced before, and is unknown.
    let peer = cluster.join(5).await.peer_address();
    assert_eq!(leader.add_member(None, &peer).await, Ok(5));
    let unknown = leader.replace_member(old, Some(5), &peer, test_deadline()).await;
    assert!(matches!(unknown, Err(MembershipError::UnknownMember { id, .. }) if id == old), "{unknown:?}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_waits_for_the_leaders_own_check() {
    let mut cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let peer = cluster.join(2).await.peer_address();

    let check = leader.core().membership_change.lock().await;
    let mut change = Box::pin(leader.add_member(None, &peer));
    assert_eq!(change.as_mut().now_or_never(), None);
    drop(check);

    assert_eq!(change.await, Ok(2));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_leader_defers_next_change_to_successor() {
    let mut cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let old = cluster.leader().await;
    let successor = cluster.join(2).await;
    let next = cluster.join(3).await.peer_address();

    assert_eq!(old.replace_member(1, None, &successor.peer_address(), test_deadline()).await, Ok((2, None)));

    let refused = old.add_member(None, &next).await;
    assert!(matches!(refused, Err(MembershipError::NotLeader { .. })), "{refused:?}");

    wait_until("the successor adds the node", async || successor.add_member(None, &next).await == Ok(3)).await;

    cluster.shutdown().await;
}

/// Older versions could start this change, because they did not check which voters were reachable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_blocked_by_a_dead_voter_is_reported_and_completes_when_it_is_back() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let down = cluster.follower().await.id();
    let removed = 6 - down - leader.id();
    cluster.halt(down).await;

    let refused = leader.remove_member(removed, test_deadline()).await;
    assert!(matches!(refused, Err(MembershipError::NoMajority(_))), "{refused:?}");

    let raft = &leader.core().raft;
    let members: std::collections::BTreeMap<_, _> =
        leader.core().membership().nodes().map(|(&id, member)| (id, member.clone())).collect();
    let voter_sets = vec![leader.core().voters(), BTreeSet::from([leader.id(), down])];
    let joint = crate::types::Membership::new(voter_sets, members).expect("every voter is a member");
    let change = raft.append_membership(joint, openraft::EntryPayload::Blank, []);
    assert!(change.now_or_never().is_none(), "the change completed without a majority");
    leader.start_cluster_discovery(false);

    for id in [leader.id(), removed] {
        let node = cluster.node(id).clone();
        let waits = async || {
            let change = node.core().probe_voter_change().await;
            change.is_some_and(|change| change.waits_for == BTreeSet::from([down]))
        };
        wait_until("the node reports the missing voter", waits).await;
    }
    let advice = format!("Restart node {down}");
    wait_until("the problem includes advice", async || {
        leader.problem().is_some_and(|problem| problem.contains(&advice))
    })
    .await;
    assert_eq!(leader.status().leader, None, "a leader needs a majority");

    cluster.restart(down).await;
    let node = cluster.node(removed).clone();
    wait_until("the removed node stops", async || *node.watch_fatal_error().borrow() == Some(FatalError::Removed))
        .await;
    drop(node);
    let rest = cluster.node(down).clone();
    wait_until("the change is complete", async || {
        rest.status().voter_change.is_none() && rest.core().voters() == BTreeSet::from([leader.id(), down])
    })
    .await;
    drop(rest);
    cluster.shutdown().await;
}

/// Replaces voters while one voter is down, and then stops the leader. The newest node and the returning node are two
/// of the three voters.
async fn elects_the_newest_after(replacements: u64) {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let away = cluster.follower().await.id();
    cluster.halt(away).await;
    for new in 4..4 + replacements {
        let leader = cluster.transfer_leadership_to(cluster.running().map(Node::id).max().expect("two run")).await;
        let other = leader.core().voters().into_iter().find(|id| ![away, leader.id()].contains(id));
        let old = other.expect("there are three");
        let peer = cluster.join(new).await.peer_address();
        assert_eq!(leader.replace_member(old, None, &peer, test_deadline()).await, Ok((new, None)));
        cluster.halt(old).await;
    }
    let leader = cluster.leader().await;
    let job = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());
    let dead = leader.id();
    drop(leader);
    cluster.halt(dead).await;
    cluster.restart(away).await;
    let view = cluster.leader().await.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
    assert!(view.with_state(|guard| live_jobs(guard.rows())).contains(&job));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_that_missed_a_replacement_elects_the_new_node() {
    elects_the_newest_after(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_that_missed_two_replacements_elects_the_new_node() {
    elects_the_newest_after(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_that_missed_removal_learns_of_it_from_vote_request() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let removed = cluster.follower().await.id();

    cluster.halt(removed).await;
    cluster.leader().await.remove_member(removed, test_deadline()).await.unwrap();

    cluster.restart(removed).await;
    let node = cluster.node(removed).clone();

    wait_until("the removed node stops", async || *node.watch_fatal_error().borrow() == Some(FatalError::Removed))
        .await;
    cluster.leader().await;

    cluster.shutdown().await;
}

/// The first release does not support this request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_needed_for_quorum_is_denied_stop_permission() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let others: Vec<Node> = cluster.running().filter(|node| node.id() != leader.id()).cloned().collect();

    assert!(leader.request_stop_permission().await, "a leader may always stop");
    assert!(others[0].request_stop_permission().await, "the other two are a majority");
    assert!(
        !others[1].request_stop_permission().await,
        "the first one has permission to stop, so the leader needs this one"
    );

    let without_jobs = leader.clone();
    let permitting = tokio::spawn(async move {
        without_jobs.wait_for_denied_stop_request().await;
        without_jobs.permit_member_stops().await;
    });
    wait_until("the leader has no jobs to lose", async || others[1].request_stop_permission().await).await;
    permitting.await.expect("the task finishes after the last stop request");

    let leading = leader.id();
    let permitted = others[0].id();
    drop(leader);
    let last = others[1].clone();
    drop(others);
    // Otherwise, this node could become the leader and need the last node.
    cluster.halt(permitted).await;
    cluster.halt(leading).await;
    wait_until("there is no leader that needs it", async || last.request_stop_permission().await).await;
    drop(last);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_wiped_node_fails_to_start() {
    for lost in ["log", "state"] {
        let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
        let node = cluster.follower().await.id();
        cluster.halt(node).await;
        std::fs::remove_dir_all(cluster.directory(node).join(lost)).expect("half wiped");
        let error = cluster.open(node).await.err().expect("half of it is gone");
        assert!(matches!(error, OpenError::Storage(StorageError::StoreMissing { .. })), "{error}");
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_for_another_node_disk_or_cluster_is_rejected() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let pristine = TestCluster::started(1, RaftOptions::for_tests()).await;
    let id = cluster.node(1).cluster();
    let disk = cluster.leader().await.member(1).unwrap().disk;
    let of = |to: u64, cluster, disk| Envelope { protocol: PROTOCOL_VERSION, cluster, from: 2, to, disk: Some(disk) };
    let wrong = DiskId(7);
    let at = &cluster.founders[0].peer;

    assert_eq!(refusal(at, &of(2, id, disk)).await, PeerRejection::OtherNode { id: 1 });
    assert_eq!(refusal(at, &of(1, id, wrong)).await, PeerRejection::OtherDisk);
    assert_eq!(refusal(at, &of(1, None, disk)).await, PeerRejection::OtherCluster);
    assert_eq!(
        refusal(at, &Envelope { protocol: 9, ..of(1, id, disk) }).await,
        PeerRejection::Protocol { known: PROTOCOL_VERSION }
    );
    let stranger = Envelope { from: 9, ..of(1, id, disk) };
    assert!(matches!(refusal(at, &stranger).await, PeerRejection::NotMember { .. }));
    let fresh = pristine.node(1).own_disk();
    assert_eq!(refusal(&pristine.founders[0].peer, &of(1, id, fresh)).await, PeerRejection::Pristine);
    pristine.shutdown().await;
    cluster.shutdown().await;
}

/// Sends a vote request in this envelope and returns the rejection.
async fn refusal(address: &str, envelope: &Envelope) -> PeerRejection {
    let vote = openraft::raft::VoteRequest::<super::types::TypeConfig>::new(openraft::Vote::new(99, 2), None);
    let line = PeerPool::default().link(address, ConnectionKind::Vote);
    let response: Result<openraft::raft::VoteResponse<super::types::TypeConfig>, _> =
        line.call(RpcKind::Vote, envelope.clone(), &vote, Duration::from_secs(5)).await;
    match response {
        Err(CallError::Rejected { refusal, .. }) => refusal,
        other => panic!("not refused: {other:?}"),
    }
}

/// The permit of a sole voter, whose commands have no deadline.
fn unlimited_permit(node: &Node) -> Option<PermitExtension> {
    node.command_permit()?.extension.filter(|extension| extension.until_ms.is_none())
}
