//! A callback keeps its inputs.

use raftq_types::{command::Command, job::Status};

use crate::harness::{
    batches::{GROUP, callback, delete_after, member},
    generate::StateView,
    replica::Replica,
};

#[test]
fn delete_by_retention_spares_inputs_until_their_callback_has_finished() {
    let mut replica = Replica::new();
    replica.accept(delete_after(1_000));
    let [first, deleted, slow] = [(); 3].map(|()| replica.submit(member()));
    let on_success = replica.submit(callback(Status::Success));
    let later = replica.submit(member());
    [first, deleted, later].into_iter().for_each(|id| replica.run_to_success(id));
    replica.advance(120_000);
    replica.reload();
    assert!(replica.spec(later).is_none(), "a later member is no input");
    replica.accept(Command::Delete { ids: vec![deleted] });
    replica.run_to_success(slow);
    replica.advance(120_000);
    assert_eq!(replica.results(Some(on_success)), [first, slow]);

    replica.run_to_success(on_success);
    replica.advance(120_000);
    assert_eq!(replica.all_jobs().count(), 0);
    assert_eq!(replica.rows.rows.keys().find(|key| format!("{key:?}").contains("Reader")), None);
}

#[test]
fn rerun_callback_after_next_batch_started_keeps_its_inputs() {
    let mut replica = Replica::new();
    let input = replica.submit(member());
    let original = replica.submit(callback(Status::Success));
    replica.run_to_success(input);
    replica.run_to_success(original);
    replica.accept(Command::StartBatch { group: GROUP.into(), sender: None, only_for_run: false });
    replica.submit(member());

    let copy = replica.rerun(original, callback(Status::Success));

    assert_eq!(replica.status(copy), Status::Queued);
    assert_eq!(replica.results(Some(copy)), vec![input]);
}
