//! Keyed rows and repaired inputs, combined with retries, reruns and continuations.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::Command,
    ids::JobId,
    job::{Spec, Status},
    refusal::StateCause,
};

use crate::harness::{batches::member, replica::Replica};

fn row(revision: u64) -> Spec {
    Spec { unique: Some("row".into()), revision: Some(revision), ..member() }
}

fn resubmit<const N: usize>(replica: &mut Replica, specs: [Spec; N]) -> [JobId; N] {
    let jobs = specs.map(|spec| Ok(Arc::new(spec))).into();
    let response = replica.run(Command::SubmitAgain { jobs, atomic: true, earlier: JobId(0) });
    let CommandResponse::Submitted(results) = response else { panic!("expected submitted jobs: {response:?}") };
    std::array::from_fn(|position| results[position].as_ref().expect("is accepted").id)
}

#[test]
fn retry_replaced_row_is_rejected() {
    let mut replica = Replica::new();
    let [old] = resubmit(&mut replica, [row(1)]);
    let [new] = resubmit(&mut replica, [row(2)]);
    replica.run_to_success(new);

    let response = replica.run(Command::Kick { ids: vec![old] });
    assert_eq!(response, CommandResponse::Jobs(vec![Err(StateCause::Replaced { id: new }.into())]));
    assert_eq!(replica.status(old), Status::Canceled);
}
