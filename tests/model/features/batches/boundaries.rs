//! When a new batch starts.

use std::sync::Arc;

use raftq_core::rows::RowKey;
use raftq_types::{
    command::{CancelHow, Command},
    ids::JobId,
    job::{JobRef, Spec, Status},
    refusal::StateCause,
};

use crate::harness::{
    batches::{GROUP, callback, delete_after, member, resubmit, try_submit},
    generate::StateView,
    log::{after, cancel},
    replica::Replica,
};

#[test]
fn submit_after_idle_time_or_callback_continues_the_batch() {
    type Event = fn(&mut Replica);
    let events: [(Event, u64); 4] = [
        (|replica| replica.advance(365 * 86_400_000), 2),
        (|replica| _ = replica.submit_callbacks(), 2),
        (|replica| replica.accept(Command::EndBatch { group: GROUP.into() }), 1),
        (start_batch, 1),
    ];

    for (event, members) in events {
        let mut replica = Replica::new();
        let old = replica.submit(member());
        replica.accept(cancel(old.0, CancelHow::Waiting));

        event(&mut replica);
        replica.reload();
        replica.submit(member());

        assert_eq!(replica.counts().total(), members);
    }
}

#[test]
fn submit_callback_after_new_unkeyed_job_is_rejected_until_a_rerun_covers_it() {
    let mut replica = Replica::new();
    let (first, earlier) = finish_round(&mut replica);

    let [second, rejected] = try_submit(&mut replica, [member(), callback(Status::Success)]);
    let second = second.expect("an ordinary job is accepted");
    let ambiguous = Err(StateCause::AmbiguousCallback { group: GROUP.into(), earlier: Some(earlier) }.into());
    assert_eq!(rejected, ambiguous);
    replica.reload();
    assert_eq!(try_submit(&mut replica, [callback(Status::Error)]), [ambiguous]);

    let copy = replica.rerun(earlier, callback(Status::Success));
    replica.run_to_success(second);
    assert_eq!(replica.results(Some(copy)), [first, second]);
    assert_eq!(replica.outcome_for_new_callback(), Status::Queued);
}

#[test]
fn submit_callback_after_keyed_repeated_or_downstream_jobs_is_accepted() {
    let mut replica = Replica::new();
    let once = Spec { unique: Some("once".into()), ..member() };
    let [canceled] = resubmit(&mut replica, [once.clone()]);
    replica.accept(cancel(canceled.0, CancelHow::Waiting));
    let (first, earlier) = finish_round(&mut replica);

    let keyed = Spec { unique: Some("row".into()), revision: Some(1), ..member() };
    let downstream = Spec { groups: member().groups, ..after(JobRef::Id(earlier)) };
    let in_turn = Spec { groups: member().groups, ..after(JobRef::Group(GROUP.into())) };
    resubmit(&mut replica, [once.clone(), keyed, downstream, in_turn]);
    resubmit(&mut replica, [once]);
    replica.rerun(first, member());

    assert_eq!(replica.outcome_for_new_callback(), Status::Blocked);
}

#[test]
fn submit_job_that_waits_for_its_turn_is_never_rejected() {
    let mut replica = Replica::new();
    finish_round(&mut replica);
    let second = replica.submit(member());

    let in_turn = replica.submit(Spec { groups: member().groups, ..after(JobRef::Group(GROUP.into())) });
    assert_eq!(replica.status(in_turn), Status::Blocked);

    replica.run_to_success(second);
    assert_eq!(replica.status(in_turn), Status::Queued);
}

#[test]
fn delete_last_job_by_retention_deletes_the_batch() {
    let mut replica = Replica::new();
    let failed = replica.submit(member());
    replica.run_to_failure(failed);

    replica.accept(delete_after(1_000));
    replica.advance(120_000);

    assert_eq!(replica.state.group(&replica.rows, GROUP, |_| true), None);
    assert_eq!(replica.rows.rows.keys().find(|key| matches!(key, RowKey::Batch(_) | RowKey::CurrentBatch(..))), None);
}

#[test]
fn submit_second_callback_is_judged_by_the_same_batch() {
    let mut replica = Replica::new();
    let failed = replica.submit(member());
    replica.run_to_failure(failed);
    replica.submit_callbacks();
    for _ in 0..2 {
        let id = replica.submit(Spec { groups: member().groups, ..callback(Status::Success) });
        assert_eq!(replica.status(id), Status::Canceled);
    }
}

#[test]
fn retry_member_and_callback_of_older_batch_rejoins_that_batch() {
    let mut replica = Replica::new();
    let old = replica.submit(member());
    let [old_callback, _] = replica.submit_callbacks();
    replica.run_to_failure(old);
    start_batch(&mut replica);
    let new = replica.submit(member());
    replica.run_to_failure(new);

    replica.accept(Command::Requeue { ids: vec![old, old_callback] });
    assert_eq!(replica.status(old_callback), Status::Blocked);

    replica.run_to_success(old);
    assert_eq!(replica.status(old_callback), Status::Queued);
    assert_eq!(replica.counts().total(), 1);
}

#[test]
fn resubmit_list_in_new_batch_includes_skipped_jobs() {
    let mut replica = Replica::new();
    let list = |keys: &[&str]| {
        let jobs = keys.iter().map(|key| Ok(Arc::new(Spec { unique: Some((*key).into()), ..member() })));
        Command::SubmitAgain { jobs: jobs.collect(), atomic: false, earlier: JobId(0) }
    };
    replica.accept(list(&["a"]));
    replica.run_to_success(JobId(1));
    start_batch(&mut replica);
    replica.accept(list(&["a", "b"]));
    replica.run_to_success(replica.last_job());
    assert_eq!(replica.counts().total(), 2);
    assert_eq!(replica.counts().succeeded, 2);

    let removed_line = replica.submit(member());
    replica.run_to_failure(removed_line);
    replica.accept(Command::EndBatch { group: GROUP.into() });
    replica.accept(list(&["a", "b"]));
    assert_eq!(replica.counts().total(), 2);
    assert_eq!(replica.outcome_for_new_callback(), Status::Queued);
}

fn start_batch(replica: &mut Replica) {
    replica.accept(Command::StartBatch { group: GROUP.into(), sender: None, only_for_run: false });
}

/// Runs a member, and returns it with a callback that has received the outcome.
fn finish_round(replica: &mut Replica) -> (JobId, JobId) {
    let job = replica.submit(member());
    let on_success = replica.submit(callback(Status::Success));
    replica.run_to_success(job);
    (job, on_success)
}
