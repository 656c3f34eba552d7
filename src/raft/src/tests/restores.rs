//! Tests creating backups, verifying them, and restoring them as new clusters.

use futures::TryStreamExt;
use raftq_types::{
    command::{Claim, ClaimTarget, LeaseAction, LeaseItem},
    ids::LeaseId,
    job::{Depends, FinalStatuses, JobRef},
};

use super::*;
use crate::backup::restore::{RestoreError, RestoreOptions};

pub const PAUSED: RestoreOptions = RestoreOptions { after_job: None, paused: true, tokens: Some(true) };
pub const AT_ONCE: RestoreOptions = RestoreOptions { after_job: None, paused: false, tokens: Some(true) };

/// A backup of `node`, as bytes.
pub async fn backup_of(node: &Node) -> Vec<u8> {
    download(node.backup(Consistency::Linearizable, test_deadline()).await.unwrap()).await.unwrap()
}

/// Reads a backup to its end, and checks the size that it announced.
pub async fn download(backup: Backup) -> std::io::Result<Vec<u8>> {
    let bytes = backup.chunks.try_collect::<Vec<_>>().await?.concat();
    assert_eq!(bytes.len() as u64, backup.bytes);
    Ok(bytes)
}

/// Sends the backup to `node`.
pub async fn sent_to(node: &Node, backup: &[u8]) -> TempSnapshotFile {
    let chunks: Vec<_> = backup.chunks(1000).map(|chunk| Ok(bytes::Bytes::copy_from_slice(chunk))).collect();
    node.receive_backup(futures::stream::iter(chunks)).await.unwrap()
}

fn claim() -> CommandRequest {
    let wanted = ClaimTarget::Queues(vec![Arc::from("default")]);
    request(Command::Claim(Claim { start: true, ..Claim::of("w", wanted) }))
}

fn touch(job: JobId, lease: LeaseId) -> CommandRequest {
    let action = LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None };
    request(Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None })
}

/// The job and lease of a claim that found at most one job.
fn claimed(committed: &CommittedResponse) -> Option<(JobId, LeaseId)> {
    let CommandResponse::Claimed(claimed) = &committed.answer else { panic!("no claim: {:?}", committed.answer) };
    let first = claimed.first()?.as_ref().unwrap();
    Some((first.job, first.lease))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_cluster_continues_from_backup() {
    let old = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = old.leader().await;
    let job = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());
    let (leased_job, lease) =
        claimed(&leader.propose(claim(), test_deadline()).await.unwrap()).expect("a job is ready");
    let follower = old.follower().await;
    let backup = backup_of(&follower).await;
    let clock = leader.inner_clocks().cluster;
    let index = leader.status().applied;
    old.shutdown().await;

    let mut new = TestCluster::started(3, RaftOptions::for_tests()).await;
    let incoming = sent_to(new.node(2), &backup).await;
    let restored = new.node(2).restore(incoming, AT_ONCE).await.unwrap();
    assert!(restored.led, "{restored:?}");
    assert_eq!(restored.leases_ended, 1, "{restored:?}");
    assert_ne!(restored.cluster, restored.backup.cluster);
    assert!(restored.index >= index + 1_000_000_000);

    let leader = new.leader().await;
    wait_until("all nodes join the cluster", async || {
        new.running().all(|node| node.cluster() == Some(restored.cluster))
    })
    .await;
    let refused = leader.propose(touch(leased_job, lease), test_deadline()).await.unwrap().answer;
    assert!(matches!(&refused, CommandResponse::Leases { results, .. } if results[0].is_err()), "{refused:?}");
    let (again, newer) =
        claimed(&leader.propose(claim(), test_deadline()).await.unwrap()).expect("the job is requeued");
    assert_eq!(again, job);
    assert!(newer > restored.last_lease);
    assert!(restored.last_lease.0 >= lease.0 + 1_000_000_000);

    let next = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());
    assert_eq!(next.0, restored.last_job.0 + 1);
    assert!(leader.inner_clocks().cluster >= clock, "the cluster clock never goes back");
    new.wait_for_convergence().await;
    drop(leader);

    for id in 1..=3 {
        new.halt(id).await;
        new.restart(id).await;
    }
    new.leader().await;
    let last = new.leader().await.propose(submit(10), test_deadline()).await.unwrap().index;
    for node in new.running() {
        let view = node.view(Consistency::Local, last, test_deadline()).await.expect("catches up");
        assert!(view.with_state(|guard| live_jobs(guard.rows())).contains(&job));
    }
    new.wait_for_convergence().await;
    new.shutdown().await;
}

/// The first restored cluster is abandoned, but its workers still hold their leases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_restore_reuses_no_numbers_from_first() {
    let old = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = old.leader().await;
    leader.propose(submit(10), test_deadline()).await.unwrap();
    let backup = backup_of(&leader).await;
    drop(leader);
    old.shutdown().await;

    let mut issued = Vec::new();
    for _ in 0..3 {
        let new = TestCluster::started(1, RaftOptions::for_tests()).await;
        let incoming = sent_to(new.node(1), &backup).await;
        let restored = new.node(1).restore(incoming, AT_ONCE).await.unwrap();
        let leader = new.leader().await;
        let next = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());
        let (job, lease) = claimed(&leader.propose(claim(), test_deadline()).await.unwrap()).expect("a job is ready");

        for (_, _, stale) in &issued {
            let answer = leader.propose(touch(job, *stale), test_deadline()).await.unwrap().answer;
            assert!(matches!(&answer, CommandResponse::Leases { results, .. } if results[0].is_err()), "{answer:?}");
        }

        issued.push((restored.index, next, lease));
        drop(leader);
        new.shutdown().await;
    }

    let increases =
        |pair: &[(u64, JobId, LeaseId)]| pair[0].0 < pair[1].0 && pair[0].1 < pair[1].1 && pair[0].2 < pair[1].2;
    assert!(issued.windows(2).all(increases), "{issued:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_restore_grants_no_work_until_resumed() {
    let old = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    old.leader().await.propose(submit(10), test_deadline()).await.unwrap();
    let backup = backup_of(old.node(1)).await;

    let new = TestCluster::started(1, RaftOptions::for_tests()).await;
    let incoming = sent_to(new.node(1), &backup).await;
    let options = RestoreOptions { after_job: Some(JobId(77)), ..PAUSED };
    new.node(1).restore(incoming, options).await.unwrap();

    let leader = new.leader().await;
    assert_eq!(claimed(&leader.propose(claim(), test_deadline()).await.unwrap()), None);

    let resume = request(Command::Pause { queue: None, paused: false });
    leader.propose(resume, test_deadline()).await.unwrap();
    assert!(claimed(&leader.propose(claim(), test_deadline()).await.unwrap()).is_some());
    assert_eq!(submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap()), JobId(78));

    old.shutdown().await;
    new.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_outlasts_initial_read_deadline() {
    let cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let job = leader.propose(submit(10), test_deadline()).await.unwrap();
    let backup = leader.backup(Consistency::Local, Instant::now()).await.expect("taken, though that is over at once");
    assert!(backup.index >= job.index);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_with_waiting_readers_writes_no_files_and_is_bounded() {
    let cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    leader.propose(submit(10), test_deadline()).await.unwrap();

    let mut waiting = Vec::new();
    let error = loop {
        match leader.backup(Consistency::Local, test_deadline()).await {
            Ok(backup) => waiting.push(backup),
            Err(error) => break error,
        }
        assert!(waiting.len() < 100, "the number of backups is unbounded");
    };
    assert!(matches!(error, BackupError::Busy), "{error}");
    assert_eq!(std::fs::read_dir(cluster.directory(1).join("snapshot")).unwrap().count(), 0);

    for backup in waiting {
        let bytes = download(backup).await.unwrap();
        assert_eq!(verify_backup_stream(bytes.as_slice(), &mut |_| {}).unwrap().live_jobs, 1);
    }
    backup_of(&leader).await;

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_requires_all_initial_members_present_and_pristine() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let backup = backup_of(&cluster.leader().await).await;
    let refused = async |node: &Node, backup: &[u8]| {
        let incoming = sent_to(node, backup).await;
        node.restore(incoming, AT_ONCE).await.unwrap_err()
    };
    let formed = refused(cluster.node(1), &backup).await;
    assert!(matches!(formed, RestoreError::Members(MembershipError::NotPristine { .. })), "{formed}");
    let low = RestoreOptions { after_job: Some(JobId(0)), ..AT_ONCE };
    let leader = cluster.leader().await;
    leader.propose(submit(10), test_deadline()).await.unwrap();
    let newer = backup_of(&leader).await;

    let mut new = TestCluster::started(3, RaftOptions::for_tests()).await;
    let incoming = sent_to(new.node(1), &newer).await;
    let below = new.node(1).restore(incoming, low).await.unwrap_err();
    assert!(matches!(below, RestoreError::AfterJob { .. }), "{below}");

    new.halt(3).await;
    let missing = refused(new.node(1), &backup).await;
    assert!(matches!(missing, RestoreError::Members(MembershipError::Unreachable { .. })), "{missing}");

    for cut in [0, 7, 100, backup.len() - 1] {
        let damaged = refused(new.node(1), &backup[..cut]).await;
        assert!(matches!(damaged, RestoreError::Backup(_)), "{damaged}");
    }
    assert!(new.running().all(|node| node.cluster().is_none()), "nothing was changed");
    let files = new.directory(1).join("snapshot");
    wait_until("the received files are deleted", async || std::fs::read_dir(&files).unwrap().count() == 0).await;

    new.restart(3).await;
    new.node(2).bootstrap(InsecurePolicy::Reject).await.expect("the same nodes form a cluster");
    new.leader().await;
    cluster.halt(1).await;
    cluster.shutdown().await;
    new.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_restore_and_init_create_one_cluster() {
    let old = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let backup = backup_of(old.node(1)).await;
    old.shutdown().await;

    for _ in 0..4 {
        let new = TestCluster::started(3, RaftOptions::for_tests()).await;
        let incoming = sent_to(new.node(2), &backup).await;

        let (restored, formed) =
            tokio::join!(new.node(2).restore(incoming, AT_ONCE), new.node(3).bootstrap(InsecurePolicy::Reject));

        assert!(restored.is_err() || formed.is_err(), "both: {restored:?} {formed:?}");
        if restored.is_ok() || formed.is_ok() {
            new.leader().await;
            let clusters = || new.running().map(Node::cluster).collect::<BTreeSet<_>>();
            wait_until("one cluster", async || clusters().len() == 1).await;
        }

        new.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_retried_after_invitations_keeps_cluster_id() {
    let new = TestCluster::started(3, RaftOptions::for_tests()).await;
    let begun = crate::storage::ClusterId(7);
    new.node(2).core().join_cluster(begun).unwrap();
    let backup = std::fs::read(STORED).unwrap();

    // The inviting node may rely on the accepted invitation.
    let invited = new.node(2).restore(sent_to(new.node(2), &backup).await, AT_ONCE).await.unwrap_err();
    assert!(matches!(invited, RestoreError::Members(MembershipError::BootstrapInProgress)), "{invited}");

    let restored = new.node(1).restore(sent_to(new.node(1), &backup).await, AT_ONCE).await.unwrap();
    assert_eq!(restored.cluster, begun);
    new.leader().await;
    new.wait_for_convergence().await;

    new.shutdown().await;
}

/// A backup as version 1 wrote it. If this test fails, users' backups can no longer be read: give the new layout a new
/// format byte and keep a decoder for the old one. `UPDATE_GOLDENFILES=1` writes the file again.
const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/backup-v1");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn legacy_backup_decodes_and_restores() {
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(STORED, small_backup().await).unwrap();
    }

    let summary = verify_backup(std::path::Path::new(STORED), &mut |_| {}).unwrap();
    let jobs = (summary.live_jobs, summary.ended_jobs, summary.archived_jobs);
    assert_eq!(jobs, (2, 1, 0), "{summary:?}");
    assert_eq!(summary.last_job, JobId(3), "{summary:?}");
    assert_eq!(summary.last_lease.0, 2, "{summary:?}");
    assert_eq!(summary.members, vec![1]);
    assert!(summary.drained);

    let new = TestCluster::started(1, RaftOptions::for_tests()).await;
    let incoming = sent_to(new.node(1), &std::fs::read(STORED).unwrap()).await;
    new.node(1).restore(incoming, AT_ONCE).await.unwrap();
    new.leader().await;

    new.shutdown().await;
}

/// A backup of a drained cluster with one finished, one running and one waiting job.
async fn small_backup() -> Vec<u8> {
    let cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    for _ in 0..3 {
        leader.propose(submit(10), test_deadline()).await.unwrap();
    }
    let (job, lease) = claimed(&leader.propose(claim(), test_deadline()).await.unwrap()).expect("a job is ready");
    let report = Box::default();
    let action = LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report };
    let finish = Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None };
    leader.propose(request(finish), test_deadline()).await.unwrap();
    leader.propose(claim(), test_deadline()).await.unwrap();
    let drain = Command::Drain { drained: true, reason: Some("moving".into()) };
    leader.propose(request(drain), test_deadline()).await.unwrap();
    let backup = backup_of(&leader).await;
    drop(leader);
    cluster.shutdown().await;
    backup
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_is_complete_while_job_waits_for_group() {
    let old = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = old.leader().await;
    let op = OpSpec::new("task", Payload::Text("a day".into()));
    let member = Spec { groups: ["night".into()].into(), ..Spec::of_ops(vec![op.clone()]) };
    let depends = vec![Depends { on: JobRef::Group("night".into()), accept: FinalStatuses::default() }];
    let waiting = Spec::of_ops(vec![OpSpec { depends, ..op }]);
    for spec in [member, waiting] {
        let jobs = vec![Ok(Arc::new(spec))];
        submitted_id(&leader.propose(request(Command::Submit { jobs, atomic: false }), test_deadline()).await.unwrap());
    }
    let backup = backup_of(&leader).await;
    let summary = verify_backup_stream(backup.as_slice(), &mut |_| {}).expect("the backup is intact");
    assert_eq!(summary.live_jobs, 2);
    old.shutdown().await;

    let new = TestCluster::started(1, RaftOptions::for_tests()).await;
    let incoming = sent_to(new.node(1), &backup).await;
    new.node(1).restore(incoming, AT_ONCE).await.unwrap();
    new.leader().await;
    new.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn examine_with_any_byte_changed_is_rejected() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("backup");
    let whole = std::fs::read(STORED).unwrap();

    for at in (0..whole.len()).step_by(31) {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        std::fs::write(&path, &damaged).unwrap();
        let error = verify_backup(&path, &mut |_| {}).expect_err("a flipped bit");
        assert!(error.to_string().contains("invalid snapshot"), "at {at}: {error}");
    }
}
