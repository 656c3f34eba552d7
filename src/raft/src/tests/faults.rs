//! Tests entries on which the core panics: on all members, on members of different versions, and on a member that
//! applies the entry later.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
};

use raftq_types::{
    command::{
        CancelHow, EntryClocks, QueueEntry,
        panic_record::{self, PANIC_TEST_QUEUE},
    },
    ids::Index,
    job::{LeaderTerm, Status},
};

use super::*;
use crate::{
    state::{
        panic_recovery::{RetryableApply, SkippedUnits},
        replica::CurrentState,
        rows::with_rows,
    },
    storage::{Batch, DataDir},
    types::{LeaderId, LogId},
};

fn version(version: &str) -> RaftOptions {
    let program = RecoveryPolicy { version: version.into(), leave_out_of: None };
    RaftOptions { program, ..RaftOptions::for_tests() }
}

fn submission(queue: &str) -> CommandRequest {
    let op = OpSpec::new("sleep", Payload::Args(Json("{\"seconds\":1}".into())));
    let spec = Spec { queue: queue.into(), ..Spec::of_ops(vec![op]) };
    request(Command::Submit { jobs: vec![Ok(Arc::new(spec))], atomic: false })
}

async fn submit_to(node: &Node, queue: &str) -> JobId {
    submitted_id(&node.propose(submission(queue), test_deadline()).await.unwrap())
}

async fn cancel(node: &Node, ids: Vec<JobId>) -> CommittedResponse {
    let cancel = Command::Cancel { ids, how: CancelHow::Waiting, reason: None };
    node.propose(request(cancel), test_deadline()).await.unwrap()
}

/// Waits until the log records that all members run this version.
async fn until_all_run(cluster: &TestCluster, version: &str) {
    let noted = |node: &Node| node.core().replica.common_version().as_deref() == Some(version);
    wait_until("the log names the version", async || cluster.running().all(noted)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panicking_request_is_rejected_everywhere_and_never_applied() {
    let mut cluster = TestCluster::bootstrapped(3, version("1+panics")).await;
    until_all_run(&cluster, "1+panics").await;
    let leader = cluster.leader().await;
    let bad = submit_to(&leader, PANIC_TEST_QUEUE).await;
    let good = submit_to(&leader, "a").await;
    let away = cluster.follower().await.id();
    cluster.halt(away).await;

    let CommittedResponse { index, answer } = cancel(&leader, vec![bad, good]).await;
    let CommandResponse::Jobs(results) = answer else { panic!("{answer:?}") };
    assert_eq!(results[0], Err(panic_record::panic_rejection()));
    assert!(results[1].is_ok(), "{results:?}");
    let status = |node: &Node, id| node.with_state(|guard| guard.state().job(id).map(|job| job.status()));
    assert_eq!([bad, good].map(|id| status(&leader, id)), [Some(Status::Queued), None]);
    cluster.wait_for_convergence().await;
    drop(leader);

    // The entry is purged so that no other version applies it, because later versions do not panic on it.
    wait_until("the entry is purged", async || {
        cluster.running().all(|node| node.status().purged.is_some_and(|purged| purged >= index))
    })
    .await;

    cluster.raft = version("2");
    cluster.restart(away).await;
    let others: Vec<u64> = cluster.running().map(Node::id).filter(|id| *id != away).collect();
    for id in others {
        cluster.wait_for_convergence().await;
        cluster.halt(id).await;
        cluster.restart(id).await;
        cluster.leader().await;
    }

    cluster.wait_for_convergence().await;
    assert!(cluster.running().all(|node| status(node, bad) == Some(Status::Queued)), "no node has canceled the job");

    until_all_run(&cluster, "2").await;
    let CommandResponse::Jobs(results) = cancel(&cluster.leader().await, vec![bad]).await.answer else {
        panic!("expected job results")
    };
    assert!(results[0].is_ok(), "the new version can do it: {results:?}");
    cluster.shutdown().await;
}

/// One entry for a state that no node owns.
struct SingleEntry {
    program: RecoveryPolicy,
    command: Command,
    /// Panics the first time, whatever the entry is.
    is_unwell: Cell<bool>,
}

const INDEX: u64 = 7;

impl RetryableApply for SingleEntry {
    type Output = Vec<CommandResponse>;

    fn apply(&self, current: &mut CurrentState, skipped: &SkippedUnits) -> Vec<CommandResponse> {
        current.applied.log_id = Some(LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index: INDEX });
        assert!(!self.is_unwell.take(), "a bit has flipped");
        let entry = self.on_panic(INDEX).expect("an entry is being applied");
        let store = Arc::clone(&current.store);
        let units = self.program.units_for_entry(skipped, INDEX);
        let applied = with_rows(&store, |rows| current.state.apply_units(rows, Index(INDEX), &entry, units));
        applied.expect("rows can be read").answers
    }

    fn on_panic(&self, _: u64) -> Option<QueueEntry> {
        let requests = vec![request(self.command.clone())];
        Some(QueueEntry { clocks: EntryClocks::default(), leader_term: LeaderTerm::default(), requests })
    }
}

/// Applies one entry as a node of version `own` does in a cluster whose members all run `common`.
fn apply(
    own: &str,
    leave_out_of: Option<u64>,
    common: Option<&str>,
    is_unwell: bool,
) -> std::thread::Result<CommandResponse> {
    let directory = TempDir::new().unwrap();
    let stores =
        DataDir::new(directory.path()).open(1, rows::FAMILIES, replica::AppliedPosition::stored_index).unwrap();
    let mut current = CurrentState::load(Arc::clone(&stores.state), FeatureLevel::NEWEST).unwrap();
    let entry = |requests| QueueEntry { clocks: EntryClocks::default(), leader_term: LeaderTerm::default(), requests };
    let submission = entry(vec![submission(PANIC_TEST_QUEUE)]);
    with_rows(&stores.state, |rows| current.state.apply(rows, Index(1), &submission)).expect("rows can be read");
    current.state.set_version(common.map(Box::from));
    let mut batch = Batch::new();
    rows::put_changes(&current.state.take_changes(), &stores.state, &mut batch).unwrap();
    stores.state.write(batch).unwrap();

    let program = RecoveryPolicy { version: own.into(), leave_out_of };
    let command = Command::Cancel { ids: vec![JobId(1)], how: CancelHow::Waiting, reason: None };
    let one = SingleEntry { program, command, is_unwell: Cell::new(is_unwell) };
    let apply = || one.program.apply(&mut current, FeatureLevel::NEWEST, &one).expect("loads again").0;
    let applied = catch_unwind(AssertUnwindSafe(apply));
    applied.map(|mut answers| answers.remove(0))
}

#[test]
fn entry_is_rejected_only_if_all_members_panic_identically() {
    let refused =
        CommandResponse::Jobs(vec![Err(panic_record::panic_rejection().for_level(FeatureLevel::FIRST.rules()))]);
    let is_refused =
        |own, leave_out_of, common| apply(own, leave_out_of, common, false).is_ok_and(|answer| answer == refused);
    assert!(is_refused("1+panics", None, Some("1+panics")));
    assert!(is_refused("1+panics", Some(INDEX), None), "the operator has decided");
    for (leave_out_of, common) in [(None, None), (None, Some("1")), (Some(INDEX + 1), None)] {
        assert!(
            apply("1+panics", leave_out_of, common, false).is_err(),
            "another version may have done it: {common:?}"
        );
    }
}

#[test]
fn entry_that_panics_once_is_applied() {
    let answer = apply("1", None, None, true).expect("it works the second time");
    assert!(matches!(&answer, CommandResponse::Jobs(results) if results[0].is_ok()), "{answer:?}");
}
