//! Splitting a list into requests never changes a batch.

use raftq_types::{
    command::Command,
    feature_level::FeatureLevel,
    ids::JobId,
    job::{OnConflict, Spec, Status},
    limits::GROUP_IDLE_MS,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use crate::harness::{
    batches::{GROUP, callback, member},
    levels::{Verdict, require},
    random::for_each_seed,
    replica::Replica,
};

const SEEDS: u64 = 100;

#[test]
fn resubmit_list_in_any_parts_gives_callback_the_same_batch() {
    for_each_seed(SEEDS, |seed| assert_eq!(check_random_list(FeatureLevel::NEWEST, seed), Ok(())));
    assert!((0..SEEDS).any(|seed| check_random_list(FeatureLevel(13), seed).is_err()), "level 13 violates nothing");
}

#[test]
fn resubmit_list_with_callback_in_same_request_ends_batch() {
    let mut replica = Replica::new();
    let old = replica.submit(row(0));
    replica.run_to_success(old);

    replica.submit_all([row(0), callback(Status::Success)]);
    let new = replica.submit(row(1));

    assert_eq!(replica.results(None), [new]);
}

fn check_random_list(level: FeatureLevel, seed: u64) -> Verdict {
    let mut random = StdRng::seed_from_u64(seed);
    let replica = after_first_list(level, &mut random);

    let mut rows: Vec<usize> = (0..5).collect();
    rows.shuffle(&mut random);
    rows.truncate(random.random_range(2..=5));

    let whole = callback_inputs(replica.clone(), &rows, rows.len())?;
    for part_size in 1..rows.len() {
        let split = callback_inputs(replica.clone(), &rows, part_size)?;
        require(split == whole, || format!("{rows:?} in parts of {part_size} gives {split:?} instead of {whole:?}"))?;
    }
    Ok(())
}

/// Submits three rows, of which some fail or remain queued. Their batch may have ended, or be about to end.
fn after_first_list(level: FeatureLevel, random: &mut StdRng) -> Replica {
    let mut replica = Replica::at(level);
    for job in replica.submit_all((0..3).map(row)) {
        match random.random_range(0..6) {
            0 => {}
            1 => replica.run_to_failure(job.id),
            _ => replica.run_to_success(job.id),
        }
    }

    match random.random_range(0..5) {
        0 => replica.advance(GROUP_IDLE_MS - 1),
        1 => replica.advance(GROUP_IDLE_MS),
        2 => replica.accept(Command::EndBatch { group: GROUP.into() }),
        _ => _ = replica.submit_callbacks(),
    }
    replica
}

/// Finishes each part before it submits the next. Fails unless a final callback has every returned job as an input.
fn callback_inputs(mut replica: Replica, rows: &[usize], part_size: usize) -> Result<Vec<JobId>, String> {
    let mut returned: Vec<JobId> = Vec::new();
    for part in rows.chunks(part_size) {
        for job in replica.submit_all(part.iter().copied().map(row)) {
            if replica.status(job.id) == Status::Queued {
                replica.run_to_success(job.id);
            }
            returned.push(job.id);
        }
        replica.advance(1);
    }

    let on_success = replica.submit(callback(Status::Success));
    let inputs = replica.results(Some(on_success));
    let is_complete = returned.iter().all(|id| inputs.contains(id));
    require(is_complete, || format!("parts of {part_size} return {returned:?}, but the callback has {inputs:?}"))?;
    Ok(inputs)
}

fn row(number: usize) -> Spec {
    Spec { unique: Some(format!("row-{number}").into()), on_conflict: Some(OnConflict::SkipSucceeded), ..member() }
}
