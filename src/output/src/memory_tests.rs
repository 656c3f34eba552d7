//! Tests of a store with far more attempts than its index can load.

use std::{collections::BTreeSet, fs};

use tempfile::TempDir;

use super::*;

const ENTRIES_MAX: usize = 32;
const ATTEMPTS: u64 = 400;
/// Puts ten jobs into each group.
const JOB_ID_STEP: u64 = 100;
/// The limit, and the groups that are being loaded and checked.
const LOADED_MAX: usize = ENTRIES_MAX + 2 * 10;
const TEXT: &[u8] = b"text";

fn attempt(number: u64) -> AttemptId {
    AttemptId { job: JobId(number * JOB_ID_STEP), lease: LeaseId(number) }
}

/// A permutation of the times from 1 to [`ATTEMPTS`], so that every group has old and new output.
fn written_ms(number: u64) -> u64 {
    number * 173 % ATTEMPTS + 1
}

fn open(directory: &TempDir) -> OutputStore {
    let outputs = OutputStore::new(directory.path().join("output"), OutputLimits::default());
    outputs.limit_memory(ENTRIES_MAX * 512);
    outputs
}

fn filled() -> (TempDir, OutputStore) {
    let directory = TempDir::new().unwrap();
    let outputs = open(&directory);
    for number in 0..ATTEMPTS {
        outputs.put(attempt(number), Stream::Stdout, 0, TEXT).unwrap();
        outputs.close_attempt(attempt(number));
        outputs.set_written_time(attempt(number), written_ms(number)).unwrap();
    }
    (directory, outputs)
}

fn readable(outputs: &OutputStore) -> Vec<u64> {
    (0..ATTEMPTS).filter(|number| outputs.read(attempt(*number), Stream::Stdout, 0, 1).unwrap().is_some()).collect()
}

/// The number of attempts and their disk space, as an unbounded index finds them.
fn actual_usage(outputs: &OutputStore) -> (usize, u64) {
    let unbounded = OutputStore::new(outputs.root(), OutputLimits::default());
    unbounded.scan(0).unwrap();
    usage(&unbounded)
}

fn usage(outputs: &OutputStore) -> (usize, u64) {
    (outputs.attempt_count(), outputs.disk_bytes())
}

#[track_caller]
fn assert_bounded(outputs: &OutputStore) {
    let loaded = outputs.attempts().len();
    assert!(loaded <= LOADED_MAX, "{loaded} attempts are loaded");
}

/// Finds a copy of every due attempt on `holder`, and returns those attempts.
fn check_copies(outputs: &OutputStore, holder: u64) -> Vec<AttemptId> {
    let mut checked = Vec::new();
    while outputs.due_bytes() > 0 {
        outputs.load_due_attempts().unwrap();
        assert_bounded(outputs);
        for due in outputs.due_attempts(7) {
            outputs.inventory(&[due.attempt]);
            assert!(outputs.record_holder(&due, Some(holder)));
            checked.push(due.attempt);
        }
    }
    checked
}

#[test]
fn writes_and_a_restart_keep_all_output_in_a_bounded_index() {
    let (directory, outputs) = filled();
    let restarted = open(&directory);
    restarted.scan(0).unwrap();

    for outputs in [outputs, restarted] {
        assert_bounded(&outputs);
        assert!(outputs.take_changed_jobs().len() <= LOADED_MAX);
        assert_eq!(readable(&outputs).len() as u64, ATTEMPTS);
        assert_eq!(usage(&outputs), actual_usage(&outputs));
    }
}

#[test]
fn eviction_of_unloaded_output_deletes_the_oldest_first() {
    let (_directory, outputs) = filled();
    let attempt_bytes = outputs.disk_bytes() / ATTEMPTS;

    for evicted in [100, 200, 300] {
        outputs.evict_bytes(outputs.root(), 100 * attempt_bytes);

        let newer: Vec<u64> = (0..ATTEMPTS).filter(|number| written_ms(*number) > evicted).collect();
        assert_eq!(readable(&outputs), newer);
        assert_bounded(&outputs);
    }
}

#[test]
fn has_space_for_counts_unloaded_older_output() {
    let (directory, unlimited) = filled();
    let limits = OutputLimits { all_bytes: Some(unlimited.disk_bytes()), ..OutputLimits::default() };
    let outputs = OutputStore::new(directory.path().join("output"), limits);
    outputs.limit_memory(ENTRIES_MAX * 512);
    outputs.scan(0).unwrap();

    let length = outputs.disk_bytes() / 2;
    let fits =
        |written_ms| outputs.has_space_for(attempt(ATTEMPTS), DiskUsage { disk_bytes: length, length, written_ms });

    assert!(fits(ATTEMPTS + 1));
    assert!(!fits(ATTEMPTS / 4));
    assert_bounded(&outputs);
}

#[test]
fn changes_to_unloaded_output_keep_the_usage_exact() {
    let (_directory, outputs) = filled();

    for number in (0..ATTEMPTS).step_by(4) {
        outputs.put(attempt(number), Stream::Stdout, TEXT.len() as u64, &[1; 10_000]).unwrap();
        outputs.close_attempt(attempt(number));
        outputs.remove_attempts(attempt(number + 1).job, |_| true).unwrap();
        outputs.schedule_job_cleanup(attempt(number + 2).job);
        outputs.clean_up_deleted_jobs().unwrap();
    }

    assert_bounded(&outputs);
    assert_eq!(readable(&outputs).len() as u64, ATTEMPTS / 2);
    assert_eq!(usage(&outputs), actual_usage(&outputs));
}

#[test]
fn scan_after_manual_deletion_corrects_the_summaries() {
    let (_directory, outputs) = filled();
    for directory in ["5", "6/6100"] {
        fs::remove_dir_all(outputs.root().join(directory)).unwrap();
    }

    outputs.scan(0).unwrap();

    assert_bounded(&outputs);
    assert_eq!(usage(&outputs), actual_usage(&outputs));
}

#[test]
fn checks_reach_all_unloaded_output_again_when_its_holder_leaves() {
    let (_directory, outputs) = filled();

    for holder in [2, 3] {
        outputs.recheck_unreplicated(&BTreeSet::from([holder]));
        assert_eq!(outputs.unreplicated_count() as u64, ATTEMPTS);

        let checked = BTreeSet::from_iter(check_copies(&outputs, holder));

        assert_eq!(checked.len() as u64, ATTEMPTS);
        assert_eq!(outputs.unreplicated_count(), 0);
    }
}

#[test]
fn unloaded_output_stays_verified_and_replicated_across_a_scan() {
    let (_directory, outputs) = filled();
    check_copies(&outputs, 2);

    outputs.scan(0).unwrap();

    assert_eq!(outputs.unreplicated_count(), 0);
    assert_eq!(outputs.due_bytes(), 0);
    for attempt in (0..ATTEMPTS).map(attempt) {
        outputs.synchronize(attempt.job).unwrap();
        assert!(outputs.index().verified(attempt).is_some(), "{attempt:?} would be read again");
    }
}

#[test]
fn deletion_of_more_jobs_than_the_index_holds_requests_a_sweep() {
    let (_directory, outputs) = filled();

    (0..ATTEMPTS).for_each(|number| outputs.schedule_job_cleanup(attempt(number).job));

    assert!(outputs.take_sweep_request());
    let swept: usize = outputs.groups().into_iter().map(|group| outputs.list_jobs(group).unwrap().len()).sum();
    assert_eq!(swept as u64, ATTEMPTS);
}
