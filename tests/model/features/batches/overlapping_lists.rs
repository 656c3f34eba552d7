//! A list that overlaps an ended batch reports only its own jobs, unless it adds no work.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::Command,
    feature_level::FeatureLevel,
    ids::JobId,
    job::{OnConflict, Spec, Status},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use crate::harness::{
    batches::{callback, delete_after, member},
    levels::{Verdict, require},
    random::for_each_seed,
    replica::Replica,
};

const SEEDS: u64 = 60;
const WEEK_MS: u64 = 7 * 86_400_000;

#[test]
fn resubmit_overlapping_lists_in_any_order_and_parts_reports_their_own_jobs() {
    for_each_seed(SEEDS, |seed| assert_eq!(check_random_lists(FeatureLevel::NEWEST, seed), Ok(())));
    assert!((0..SEEDS).any(|seed| check_random_lists(FeatureLevel(14), seed).is_err()), "level 14 violates nothing");
}

#[test]
fn resubmit_unchanged_list_keeps_its_callback_and_stays_out_of_the_next_list() {
    let mut replica = Replica::new();
    let report = Spec { unique: Some("report".into()), revision: Some(1), ..callback(Status::Success) };
    let submit_report = Command::SubmitAgain { jobs: vec![Ok(Arc::new(report))], atomic: false, earlier: JobId(0) };
    for job in replica.submit_all([row(1), row(2)]) {
        replica.run_to_success(job.id);
    }
    replica.accept(submit_report.clone());
    replica.run_to_success(JobId(3));

    replica.submit_all([row(1), row(2)]);
    replica.accept(submit_report);
    replica.submit_all([row(2), row(3)]);

    assert_eq!(replica.results(None), [JobId(2), JobId(4)]);
}

#[test]
fn submit_member_callback_after_repair_leaves_the_batch_whole() {
    let mut replica = Replica::new();
    let [failed, succeeded] = [row(1), row(2)].map(|spec| replica.submit(spec));
    replica.run_to_failure(failed);
    replica.run_to_success(succeeded);
    replica.submit_callbacks();
    let repair = replica.submit(row(1));

    replica.submit(Spec { groups: member().groups, ..callback(Status::Success) });

    assert_eq!(replica.results(None), [succeeded, repair]);
}

#[test]
fn repair_twice_before_new_row_leaves_no_failure_in_the_new_batch() {
    let mut replica = Replica::new();
    let original = replica.submit(row(1));
    replica.run_to_failure(original);
    replica.submit_callbacks();
    let first_repair = replica.submit(row(1));
    replica.run_to_failure(first_repair);

    for job in replica.submit_all([row(1), row(2)]) {
        replica.run_to_success(job.id);
    }

    assert_eq!(replica.counts().outcome(), Some(Status::Success));
}

#[test]
fn delete_jobs_of_repeated_list_leaves_no_batch() {
    let mut replica = Replica::new();
    let id = replica.submit(row(1));
    replica.run_to_success(id);
    for _ in 0..3 {
        replica.advance(WEEK_MS);
        replica.submit_all([row(1)]);
    }

    replica.accept(delete_after(1));
    for _ in 0..4 {
        replica.advance(WEEK_MS);
        replica.run(Command::Tick { hold_wall: false });
    }

    assert_eq!(replica.rows.rows.keys().find(|key| format!("{key:?}").contains("Batch(")), None);
}

fn check_random_lists(level: FeatureLevel, seed: u64) -> Verdict {
    let mut random = StdRng::seed_from_u64(seed);
    let mut replica = Replica::at(level);
    let row_count = if seed.is_multiple_of(20) { 50 } else { 5 };
    let mut expected: BTreeMap<usize, JobId> = BTreeMap::new();

    for _ in 0..6 {
        let mut rows: Vec<usize> = (0..row_count).collect();
        rows.shuffle(&mut random);
        rows.truncate(random.random_range(1..=row_count));

        if rows.iter().any(|row| !expected.contains_key(row)) {
            expected.clear();
        }
        expected.extend(rows.iter().copied().zip(run_in_random_parts(&mut replica, &rows, &mut random)));

        let mut members: Vec<JobId> = expected.values().copied().collect();
        members.sort_unstable();
        let results = replica.results(None);
        require(results == members, || format!("rows {rows:?} give {results:?} instead of {members:?}"))?;
        require(replica.counts().total() == members.len() as u64, || format!("rows {rows:?} are miscounted"))?;

        if random.random() {
            replica.submit_callbacks();
        } else {
            replica.advance(WEEK_MS);
        }
    }
    Ok(())
}

/// Returns the job of each row. Some jobs fail, and the node restarts between the requests.
fn run_in_random_parts(replica: &mut Replica, rows: &[usize], random: &mut StdRng) -> Vec<JobId> {
    let mut ids = Vec::new();
    for part in rows.chunks(random.random_range(1..=rows.len())) {
        for job in replica.submit_all(part.iter().copied().map(row)) {
            ids.push(job.id);
            if job.existed() {
                continue;
            }

            if random.random_bool(0.3) {
                replica.run_to_failure(job.id);
            } else {
                replica.run_to_success(job.id);
            }
        }
        replica.reload();
    }
    ids
}

fn row(number: usize) -> Spec {
    Spec { unique: Some(format!("row-{number}").into()), on_conflict: Some(OnConflict::SkipSucceeded), ..member() }
}
