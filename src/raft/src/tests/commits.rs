//! Under load, clients share entries and followers learn of commits late. Neither may be visible to clients.

use tokio_util::sync::CancellationToken;

use super::*;

/// Submits jobs sequentially to the current leader.
async fn load(nodes: Vec<Node>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let Some(leader) = nodes.iter().find(|node| node.status().role == RaftRole::Leader) else {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        drop(leader.propose(submit(50), Instant::now() + Duration::from_secs(1)).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_reads_under_load_see_acknowledged_writes() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let stop = CancellationToken::new();
    let nodes: Vec<_> = cluster.running().cloned().collect();
    let clients: Vec<_> = (0..4).map(|_| tokio::spawn(load(nodes.clone(), stop.clone()))).collect();

    for round in 0..60 {
        let leader = cluster.leader().await;
        let Ok(committed) = leader.propose(submit(10), test_deadline()).await else { continue };
        if round % 20 == 19 {
            // The next leader has not learned of all commits.
            drop(leader.transfer_leadership(None, Instant::now() + Duration::from_secs(2)).await);
        }
        let job = submitted_id(&committed);
        for node in cluster.running() {
            let view = node.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
            assert!(view.with_state(|guard| guard.state().job(job).is_some()), "node {}", node.id());
        }
    }

    stop.cancel();
    for client in clients {
        client.await.unwrap();
    }
    // All nodes must learn of the last commit, although no entry follows it.
    cluster.wait_for_convergence().await;
    drop(nodes);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_read_is_confirmed_only_by_a_later_commit_of_the_same_leader() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let start_read = async || loop {
        leader.propose(submit(1), test_deadline()).await.unwrap();
        if let Some(start) = leader.start_read() {
            break start;
        }
    };
    let start = start_read().await;
    assert!(cluster.running().all(|node| node.id() == leader.id() || node.start_read().is_none()));
    leader.propose(submit(1), test_deadline()).await.unwrap();
    assert!(leader.is_read_confirmed(start));

    let start = start_read().await;
    leader.transfer_leadership(None, test_deadline()).await.unwrap();
    cluster.leader().await.propose(submit(1), test_deadline()).await.unwrap();
    cluster.wait_for_convergence().await;
    assert!(!leader.is_read_confirmed(start));
    drop(leader);
    cluster.shutdown().await;
}
