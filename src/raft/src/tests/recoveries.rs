//! Replaces a node's cluster in place: a recovery after the loss of a majority, and a restore over an unused cluster.

use super::{
    restores::{AT_ONCE, backup_of, sent_to},
    *,
};
use crate::storage::{DataDir, DiskIdentity};

const CONFIRMED: RecoverOptions = RecoverOptions { accept_data_loss: true, after_job: None };

/// Stops every node except `survivor`.
async fn lose_all_but(cluster: &mut TestCluster, survivor: u64) {
    let lost: Vec<u64> = cluster.running().map(Node::id).filter(|id| *id != survivor).collect();
    for id in lost {
        cluster.halt(id).await;
    }
}

fn jobs_of(node: &Node) -> BTreeSet<JobId> {
    node.with_state(|reading| live_jobs(reading.rows()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recover_on_partitioned_leader_keeps_unapplied_entries() {
    // A leader appends entries only while its lease lasts, so the lease must outlast the shutdown of the followers.
    let timers = Timers { heartbeat_ms: 100, election_min_ms: 4_000, election_max_ms: 8_000 };
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::with_timers(timers)).await;
    let leader = cluster.leader().await;
    let job = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());
    let old = leader.cluster();
    lose_all_but(&mut cluster, leader.id()).await;
    leader.propose(submit(10), Instant::now() + Duration::from_secs(1)).await.expect_err("there is no majority");
    let status = leader.status();
    assert!(status.last_log > status.applied, "the second job is only in the log");

    let unconfirmed = leader.recover(RecoverOptions::default()).await.expect_err("needs confirmation");
    assert!(matches!(&unconfirmed, RecoverError::Unconfirmed { silent, .. } if silent.len() == 2), "{unconfirmed}");
    assert_eq!(leader.cluster(), old);

    let recovered = leader.recover(CONFIRMED).await.unwrap();
    let age_ms = leader.core().options.clock.wall_ms() - recovered.last_write_at.0;
    let lowest_repeated_index = status.last_log + 1_000_000_000 + age_ms * 1_000;
    assert!(recovered.restoration.index.0 <= lowest_repeated_index, "a repeated recovery could start lower");
    assert!(recovered.led, "{recovered:?}");
    assert_ne!(Some(recovered.cluster), old, "{recovered:?}");
    assert_eq!(jobs_of(&leader), BTreeSet::from([job, JobId(job.0 + 1)]));
    assert!(leader.with_state(|guard| guard.state().is_paused_all()));
    let next = submitted_id(&cluster.leader().await.propose(submit(10), test_deadline()).await.unwrap());
    assert!(next.0 > 1_000_000_000, "{next:?}");

    let repeated = leader.recover(CONFIRMED).await.expect_err("there is nothing to recover from");
    assert!(matches!(repeated, RecoverError::HasLeader | RecoverError::HasMajority { .. }), "{repeated}");
    assert_eq!(leader.cluster(), Some(recovered.cluster));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recover_with_running_majority_is_rejected() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let follower = cluster.follower().await.id();
    cluster.halt(follower).await;
    for node in cluster.running() {
        let error = node.recover(CONFIRMED).await.expect_err("two of three are running");
        assert!(matches!(error, RecoverError::HasLeader | RecoverError::HasMajority { .. }), "{error}");
    }
    assert_eq!(cluster.leader().await.status().members.len(), 3);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recover_with_older_log_reports_other_survivor() {
    let mut cluster = TestCluster::bootstrapped(5, RaftOptions::for_tests()).await;
    crate::storage::lose_unflushed_on_close(&cluster.directory(1));
    cluster.halt(1).await;
    cluster.restart(1).await;
    let leader = cluster.transfer_leadership_to(1).await;

    cluster.halt(2).await;
    leader.propose(submit(10), test_deadline()).await.unwrap();
    drop(leader);
    for id in [1, 3, 4, 5] {
        cluster.halt(id).await;
    }

    cluster.restart(1).await;
    cluster.restart(2).await;

    let error = cluster.node(2).recover(CONFIRMED).await.expect_err("node 1 has an acknowledged write");
    assert!(matches!(error, RecoverError::Outdated { id: 1, .. }), "{error}");

    cluster.node(1).recover(CONFIRMED).await.unwrap();
    assert_eq!(jobs_of(cluster.node(1)).len(), 1);

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recover_with_crash_before_the_log_has_the_new_id_completes_on_restart() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let job =
        submitted_id(&cluster.transfer_leadership_to(1).await.propose(submit(10), test_deadline()).await.unwrap());
    let old = cluster.node(1).cluster();

    lose_all_but(&mut cluster, 1).await;
    let recovered = cluster.node(1).recover(CONFIRMED).await.unwrap();
    cluster.halt(1).await;
    {
        // Writes the old ID to the log store only, by pairing it with the state store of another directory.
        let data = DataDir::new(&cluster.directory(1));
        let spare = DataDir::new(&cluster.directory(9));
        let stores = data.open(1, rows::FAMILIES, replica::AppliedPosition::stored_index).unwrap();
        let spare = spare.open(9, rows::FAMILIES, replica::AppliedPosition::stored_index).unwrap();
        let identity = DiskIdentity { cluster: old, ..stores.identity.clone() };
        data.write_identity(&stores.log, &spare.state, &identity).unwrap();
    }

    cluster.restart(1).await;
    let leader = cluster.leader().await;
    assert_eq!(leader.cluster(), Some(recovered.cluster));
    assert_eq!(jobs_of(&leader), BTreeSet::from([job]));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_over_single_node_succeeds_only_before_its_first_job() {
    let old = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let job = submitted_id(&old.leader().await.propose(submit(10), test_deadline()).await.unwrap());
    let backup = backup_of(old.node(1)).await;
    let in_use = old.node(1).restore(sent_to(old.node(1), &backup).await, AT_ONCE).await.expect_err("it has a job");
    assert!(matches!(in_use, RestoreError::InUse), "{in_use}");
    old.shutdown().await;

    let mut new = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let restored = new.node(1).restore(sent_to(new.node(1), &backup).await, AT_ONCE).await.unwrap();
    new.halt(1).await;
    new.restart(1).await;
    let leader = new.leader().await;
    assert_eq!(leader.cluster(), Some(restored.cluster));
    assert_eq!(jobs_of(&leader), BTreeSet::from([job]));
    new.shutdown().await;
}
