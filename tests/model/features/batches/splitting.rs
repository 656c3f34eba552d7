//! Splitting a list into requests never changes a batch.

use raftq_types::{
    command::Command,
    ids::JobId,
    job::{OnConflict, Spec, Status},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use crate::harness::{
    batches::{GROUP, GROUP_IDLE_MS, callback, member, try_submit},
    random::for_each_seed,
    replica::Replica,
};

#[test]
fn resubmit_list_in_any_parts_gives_callback_the_same_batch() {
    for_each_seed(100, |seed| {
        let mut random = StdRng::seed_from_u64(seed);
        let replica = after_first_list(&mut random);

        let mut rows: Vec<usize> = (0..5).collect();
        rows.shuffle(&mut random);
        rows.truncate(random.random_range(2..=5));

        let whole = callback_inputs(replica.clone(), &rows, rows.len());
        for part_size in 1..rows.len() {
            assert_eq!(callback_inputs(replica.clone(), &rows, part_size), whole, "{rows:?} in parts of {part_size}");
        }
    });
}

/// Submits three rows, of which some fail.
fn after_first_list(random: &mut StdRng) -> Replica {
    let mut replica = Replica::new();
    for job in replica.submit_all((0..3).map(row)) {
        if random.random_bool(0.2) { replica.run_to_failure(job.id) } else { replica.run_to_success(job.id) }
    }

    match random.random_range(0..3) {
        0 => replica.advance(GROUP_IDLE_MS),
        1 => replica.accept(Command::EndBatch { group: GROUP.into() }),
        _ => _ = replica.submit_callbacks(),
    }
    replica
}

/// Finishes each part before it submits the next. Returns `None` if the final callback is rejected.
fn callback_inputs(mut replica: Replica, rows: &[usize], part_size: usize) -> Option<Vec<JobId>> {
    let mut returned: Vec<JobId> = Vec::new();
    for part in rows.chunks(part_size) {
        for job in replica.submit_all(part.iter().copied().map(row)) {
            if replica.status(job.id) == Status::Queued {
                replica.run_to_success(job.id);
            }
            returned.push(job.id);
        }
        replica.advance(GROUP_IDLE_MS);
    }

    let [on_success] = try_submit(&mut replica, [callback(Status::Success)]);
    let inputs = replica.results(Some(on_success.ok()?));
    assert!(returned.iter().all(|id| inputs.contains(id)), "the list has {returned:?}, but the callback {inputs:?}");
    Some(inputs)
}

fn row(number: usize) -> Spec {
    Spec { unique: Some(format!("row-{number}").into()), on_conflict: Some(OnConflict::SkipSucceeded), ..member() }
}
