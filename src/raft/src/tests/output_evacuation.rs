//! Tests the removal of members that store command output.

use futures::FutureExt;
use raftq_output::{AttemptId, IoClass, Stream};
use raftq_types::ids::LeaseId;

use super::*;

fn run(number: u64) -> AttemptId {
    AttemptId { job: JobId(number), lease: LeaseId(number) }
}

/// Stores the output of a finished command on `node`.
fn written(node: &Node, run: AttemptId, text: &[u8]) {
    node.outputs().local_store().put(run, Stream::Stdout, 0, text).unwrap();
    node.outputs().local_store().close_attempt(run);
}

/// Reads a run's output from the node's local store.
fn own(node: &Node, run: AttemptId) -> Vec<u8> {
    let mut text = Vec::new();
    while let Some(chunk) = node.outputs().local_store().read(run, Stream::Stdout, text.len() as u64, 1 << 20).unwrap()
    {
        if chunk.bytes.is_empty() {
            break;
        }
        assert_eq!(chunk.begins, text.len() as u64);
        text.extend_from_slice(&chunk.bytes);
    }
    text
}

/// Copies a node's output, and returns the member that received `run`.
async fn replicated(cluster: &TestCluster, node: &Node, run: AttemptId) -> Node {
    wait_until("the output has a second copy", async || {
        node.outputs().local_store().recheck_all();
        node.outputs().replicate().await;
        node.outputs().local_store().unreplicated_count() == 0
    })
    .await;
    let holder = cluster.running().find(|other| other.id() != node.id() && !own(other, run).is_empty());
    holder.expect("a member has it").clone()
}

/// Overwrites the only file of the first job with other bytes of the same length.
fn corrupt(node: &Node) {
    let mut files = std::fs::read_dir(node.outputs().local_store().root().join("0/1")).unwrap();
    let path = files.next().unwrap().unwrap().path();
    let bytes: Vec<u8> = std::fs::read(&path).unwrap().into_iter().map(|byte| !byte).collect();
    std::fs::write(path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_after_second_copy_was_deleted_copies_it_again() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let departing = cluster.follower().await;
    written(&departing, run(1), b"text");
    let holder = replicated(&cluster, &departing, run(1)).await;
    std::fs::remove_dir_all(holder.outputs().local_store().root()).unwrap();

    assert_eq!(leader.remove_member(departing.id(), test_deadline()).await, Ok(None));

    assert!(cluster.running().any(|node| node.id() != departing.id() && own(node, run(1)) == b"text"));

    drop((leader, departing, holder));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_with_more_output_than_the_index_holds_copies_all_of_it() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    cluster.running().for_each(|node| node.outputs().local_store().limit_memory(4096));
    let leader = cluster.leader().await;
    let departing = cluster.follower().await;
    let runs: Vec<AttemptId> = (1..=40).map(|number| run(number * 300)).collect();
    for run in &runs {
        written(&departing, *run, b"text");
    }
    assert!(departing.outputs().local_store().has_unloaded_due_attempts());

    assert_eq!(leader.remove_member(departing.id(), test_deadline()).await, Ok(None));

    for run in runs {
        assert!(cluster.running().any(|node| node.id() != departing.id() && own(node, run) == b"text"), "{run:?}");
    }

    drop((leader, departing));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_copy_is_skipped_and_repaired() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let node = cluster.leader().await;
    written(&node, run(1), b"text");
    let holder = replicated(&cluster, &node, run(1)).await;

    corrupt(&node);

    assert_eq!(own(&node, run(1)), b"");
    assert_eq!(node.outputs().find(run(1), Stream::Stdout, 0, Some(4)).await.node, Some(holder.id()));

    wait_until("the copy is repaired", async || {
        node.outputs().replicate().await;
        own(&node, run(1)) == b"text"
    })
    .await;

    drop((node, holder));
    cluster.shutdown().await;
}

/// If the lookup queried the stopped member, it would report that member as unreachable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookup_of_open_local_output_queries_no_member() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    cluster.halt(3).await;
    let outputs = cluster.node(1).outputs();

    outputs.local_store().put(run(1), Stream::Stdout, 0, b"text").unwrap();
    outputs.local_store().mark_local(run(1));
    assert_eq!(outputs.find(run(1), Stream::Stdout, 4, None).await.unasked, BTreeSet::new());

    outputs.local_store().close_attempt(run(1));
    assert_eq!(outputs.find(run(1), Stream::Stdout, 4, None).await.unasked, BTreeSet::from([3]));

    drop(outputs);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_member_evacuates_outputs_to_remaining_members() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let departing = cluster.follower().await;
    let other = cluster.node(6 - leader.id() - departing.id()).clone();
    let alone = run(1);
    let shared = run(2);
    written(&departing, alone, b"only there");
    for node in [&departing, &other] {
        written(node, shared, b"on two members");
    }

    assert_eq!(leader.remove_member(departing.id(), test_deadline()).await, Ok(None));
    let has_alone = [&leader, &other].map(|node| own(node, alone) == b"only there");
    assert!(has_alone.contains(&true), "it has gone");
    assert_eq!(own(&other, shared), b"on two members");

    // The member may not have copied this run before the removal, but it continues afterward.
    wait_until("there is a second copy", async || {
        other.outputs().local_store().recheck_unreplicated(&other.outputs().other_members());
        other.outputs().replicate().await;
        own(&leader, shared) == b"on two members"
    })
    .await;
    drop((leader, departing, other));
    cluster.shutdown().await;
}

/// There is no space for another copy of the output that the other member shares with the removed member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_member_waits_for_its_own_outputs_only() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let departing = cluster.follower().await;
    let other = cluster.node(6 - leader.id() - departing.id()).clone();

    for node in [&departing, &other] {
        written(node, run(1), b"on two members");
    }
    std::fs::write(leader.outputs().local_store().root(), "in the way").unwrap();

    let removing = leader.remove_member(departing.id(), Instant::now() + TEST_TIMEOUT * 10);
    assert_eq!(tokio::time::timeout(TEST_TIMEOUT, removing).await.expect("it does not wait for the other"), Ok(None));

    drop((leader, departing, other));
    cluster.shutdown().await;
}

/// The new node is the only member that can accept the output.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_member_evacuates_outputs_to_replacement() {
    let mut cluster = TestCluster::bootstrapped(2, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let departing = cluster.follower().await;

    written(&departing, run(1), b"only there");
    // Make the leader's output directory unwritable.
    std::fs::write(leader.outputs().local_store().root(), "in the way").unwrap();
    let new = cluster.join(3).await;

    assert_eq!(leader.replace_member(departing.id(), None, &new.peer_address(), test_deadline()).await, Ok((3, None)));

    assert_eq!(own(&new, run(1)), b"only there");

    drop((leader, departing, new));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_leader_evacuates_outputs() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let departing = cluster.leader().await;
    written(&departing, run(1), b"only there");

    wait_until("it is removed", async || {
        cluster.leader().await.remove_member(departing.id(), test_deadline()).await == Ok(None)
    })
    .await;

    let others = cluster.running().filter(|node| node.id() != departing.id());
    assert_eq!(others.filter(|node| own(node, run(1)) == b"only there").count(), 1);

    drop(departing);
    cluster.shutdown().await;
}

/// The output is too large to copy before the first call's deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_stays_until_its_outputs_are_copied() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let departing = cluster.follower().await;
    let text: Vec<u8> = (0..6_000_000_u32).flat_map(u32::to_le_bytes).collect();
    written(&departing, run(1), &text);

    let early = leader.remove_member(departing.id(), Instant::now() + Duration::from_millis(500)).await;
    assert_eq!(early, Err(MembershipError::UnreplicatedOutputs { id: departing.id(), mb: 23 }));
    assert_eq!(leader.status().members.len(), 3);

    assert_eq!(leader.remove_member(departing.id(), test_deadline()).await, Ok(None));
    let others = cluster.running().filter(|node| node.id() != departing.id());
    assert_eq!(others.filter(|node| own(node, run(1)) == text).count(), 1);

    drop((leader, departing));
    cluster.shutdown().await;
}

/// A frozen member accepts connections but never responds. If every copy waited for it, no node could be removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evacuation_does_not_wait_for_frozen_member() {
    const OUTPUTS: u64 = 30;
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;

    let frozen = cluster.join(4).await.peer_address();
    assert_eq!(cluster.leader().await.add_member(None, &frozen).await, Ok(4));
    cluster.halt(4).await;
    let _frozen = TcpListener::bind(&frozen).await.expect("the port is free again");

    // Node 3 tries node 4 first for its copies.
    (1..=OUTPUTS).for_each(|number| written(cluster.node(3), run(number), b"only there"));
    wait_until("it is removed", async || cluster.leader().await.remove_member(3, test_deadline()).await == Ok(None))
        .await;

    let stays = [cluster.node(1), cluster.node(2)];
    for number in 1..=OUTPUTS {
        assert!(stays.iter().any(|node| own(node, run(number)) == b"only there"), "{number} has gone");
    }

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uncopyable_outputs_do_not_block_removal() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let departing = cluster.follower().await;
    written(&departing, run(1), b"only there");
    for node in cluster.running().filter(|node| node.id() != departing.id()) {
        std::fs::write(node.outputs().local_store().root(), "in the way").unwrap();
    }
    let removal = leader.remove_member(departing.id(), Instant::now() + Duration::from_secs(3)).await.unwrap();
    assert!(removal.as_ref().is_some_and(|removal| removal.contains("found no other node")), "{removal:?}");

    // A stopped member cannot report its output.
    let new = cluster.join(4).await;
    assert_eq!(leader.add_member(None, &new.peer_address()).await, Ok(4));
    drop(new);
    cluster.halt(4).await;
    let removal = leader.remove_member(4, test_deadline()).await.unwrap();
    assert!(
        removal.as_ref().is_some_and(
            |removal| removal.contains("only node 4 has was not copied, because the node is not responding")
        ),
        "{removal:?}"
    );
    drop((leader, departing));
    cluster.shutdown().await;
}

/// Node 1 normally prefers node 2.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_in_a_later_batch_avoids_a_member_that_failed() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let node = cluster.node(1).clone();

    let obstacle = cluster.node(2).outputs().local_store().root().to_owned();
    std::fs::write(&obstacle, "in the way").unwrap();
    written(&node, run(1), b"text");
    assert_eq!(replicated(&cluster, &node, run(1)).await.id(), 3);

    std::fs::remove_file(&obstacle).unwrap();
    written(&node, run(2), b"text");
    assert_eq!(replicated(&cluster, &node, run(2)).await.id(), 3);

    drop(node);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_to_a_full_member_evicts_only_older_output() {
    let mut cluster = TestCluster::bootstrapped(2, RaftOptions::for_tests()).await;
    cluster.halt(2).await;
    let options = cluster.options(2);
    let files = Arc::new(OutputStore::new(
        options.outputs.root(),
        OutputLimits { all_bytes: Some(1_000_000), ..OutputLimits::default() },
    ));
    let listener = TcpListener::bind(&options.peer).await.expect("the port is free again");
    let full = Node::open(NodeOptions { outputs: files, ..options }).await.unwrap();
    full.serve_peers(listener);
    cluster.nodes.push(Some(full.clone()));

    let node = cluster.node(1).clone();
    let now_ms = node.clock().wall_ms();
    // A higher number is newer. Run 2 would need the space of run 3.
    for (owner, number, length) in [(&full, 1, 300_000), (&node, 2, 500_000), (&full, 3, 600_000), (&node, 4, 200_000)]
    {
        let noise: Vec<u8> = (0..length).map(|_| rand::random()).collect();
        written(owner, run(number), &noise);
        owner.outputs().local_store().set_written_time(run(number), now_ms - 10_000 + number * 1000).unwrap();
    }

    wait_until("the newest output has a second copy", async || {
        node.outputs().local_store().recheck_all();
        while node.outputs().replicate().await {}
        node.outputs().local_store().unreplicated_count() < 2
    })
    .await;

    assert_eq!([1, 2, 3, 4].map(|number| own(&full, run(number)).len()), [0, 0, 600_000, 200_000]);
    drop((node, full));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_during_a_slow_scan_reports_unfinished_copying() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let departing = cluster.follower().await;
    written(&departing, run(1), b"only there");

    // Occupies every thread that could scan, until the senders are dropped.
    let files = Arc::clone(departing.outputs().local_store());
    let mut senders = Vec::new();
    for _ in 0..8 {
        let (sender, receiver) = std::sync::mpsc::channel::<()>();
        assert!(files.run_blocking(IoClass::Background, move |_| Ok(receiver.recv().is_ok())).now_or_never().is_none());
        senders.push(sender);
    }

    let early = leader.remove_member(departing.id(), Instant::now() + Duration::from_secs(2)).await;
    assert_eq!(early, Err(MembershipError::UnreplicatedOutputs { id: departing.id(), mb: 1 }));

    drop(senders);
    assert_eq!(leader.remove_member(departing.id(), test_deadline()).await, Ok(None));

    drop((leader, departing));
    cluster.shutdown().await;
}
