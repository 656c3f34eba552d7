//! When a new batch starts.

use std::sync::Arc;

use raftq_types::{
    command::{CancelHow, Command},
    ids::JobId,
    job::{Spec, Status},
    limits::GROUP_IDLE_MS,
};

use crate::harness::{
    batches::{GROUP, callback, member},
    generate::StateView,
    log::cancel,
    replica::Replica,
};

#[test]
fn submit_to_empty_group_starts_new_batch_only_after_its_end() {
    type Ending = fn(&mut Replica);
    let endings: [(Ending, Status); 4] = [
        (|replica| replica.advance(GROUP_IDLE_MS - 1), Status::Canceled),
        (|replica| replica.advance(GROUP_IDLE_MS), Status::Queued),
        (|replica| _ = replica.submit_callbacks(), Status::Queued),
        (|replica| replica.accept(Command::EndBatch { group: GROUP.into() }), Status::Queued),
    ];

    for (end, expected) in endings {
        let mut replica = Replica::new();
        let old = replica.submit(member());
        replica.accept(cancel(old.0, CancelHow::Waiting));

        end(&mut replica);
        replica.reload();
        let new = replica.submit(member());
        replica.run_to_success(new);

        assert_eq!(replica.outcome_for_new_callback(), expected);
    }
}

#[test]
fn submit_callback_after_batch_has_ended_is_judged_by_that_batch() {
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
    let new = replica.submit(member());
    replica.run_to_failure(new);

    replica.accept(Command::Kick { ids: vec![old, old_callback] });
    assert_eq!(replica.status(old_callback), Status::Blocked);

    replica.run_to_success(old);
    assert_eq!(replica.status(old_callback), Status::Queued);
    assert_eq!(replica.counts().total(), 1);
}

#[test]
fn resubmit_longer_list_after_batch_has_ended_includes_skipped_jobs() {
    let mut replica = Replica::new();
    let list = |keys: &[&str]| {
        let jobs = keys.iter().map(|key| Ok(Arc::new(Spec { unique: Some((*key).into()), ..member() })));
        Command::SubmitAgain { jobs: jobs.collect(), atomic: false, earlier: JobId(0) }
    };
    replica.accept(list(&["a"]));
    replica.run_to_success(JobId(1));
    replica.submit_callbacks();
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
