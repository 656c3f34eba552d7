//! Tests of the store through its public methods and its files.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{FileExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::{Arc, RwLock},
};

use futures::FutureExt;
use tempfile::TempDir;

use super::*;

const RUN: AttemptId = AttemptId { job: JobId(12_345), lease: LeaseId(678) };
const SEGMENT: u64 = 100_000;

fn outputs(limits: OutputLimits) -> (TempDir, OutputStore) {
    let directory = TempDir::new().unwrap();
    let outputs = OutputStore::new(directory.path().join("output"), limits);
    (directory, outputs)
}

fn numbered(number: u64) -> AttemptId {
    AttemptId { job: JobId(number), lease: LeaseId(number) }
}

/// Everything that is stored, with the size of each gap in brackets.
fn text(outputs: &OutputStore, run: AttemptId, stream: Stream) -> String {
    let mut text = String::new();
    let mut at = 0;
    while let Some(chunk) = outputs.read(run, stream, at, 7).unwrap() {
        if chunk.begins > at {
            text += &format!("[{}]", chunk.begins - at);
        }
        if chunk.bytes.is_empty() {
            break;
        }
        text += std::str::from_utf8(&chunk.bytes).unwrap();
        at = chunk.begins + chunk.bytes.len() as u64;
    }
    text
}

fn finish(outputs: &OutputStore, run: AttemptId, bytes: &[u8]) {
    outputs.put(run, Stream::Stdout, 0, bytes).unwrap();
    outputs.close_attempt(run);
}

/// Bytes that a compressing file system cannot shrink.
fn noise(length: u64) -> Vec<u8> {
    (0..length).map(|_| rand::random()).collect()
}

/// A store with three closed segments of [`RUN`], and their content.
fn three_segments() -> (TempDir, OutputStore, Vec<u8>) {
    let (directory, outputs) = outputs(OutputLimits { stream_bytes: 16 * SEGMENT, ..OutputLimits::default() });
    let bytes = noise(3 * SEGMENT - 5);
    finish(&outputs, RUN, &bytes);
    (directory, outputs, bytes)
}

fn segment_path(outputs: &OutputStore, offset: u64) -> PathBuf {
    let segments = outputs.segments(RUN).unwrap();
    segments.into_iter().find(|segment| segment.name.offset == offset).expect("the segment exists").path
}

fn flip_byte(path: &Path, position: u64) {
    let byte = fs::read(path).unwrap()[position as usize];
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[!byte], position).unwrap();
}

fn holding(outputs: &OutputStore) -> AttemptInventory {
    outputs.inventory(&[RUN]).holdings.remove(0)
}

fn stored_jobs(outputs: &OutputStore) -> Vec<u64> {
    outputs.attempts().into_iter().map(|(attempt, _)| attempt.job.0).collect()
}

#[test]
fn duplicate_and_overlapping_chunks_are_idempotent() {
    let (_directory, outputs) = outputs(OutputLimits::default());

    for (offset, bytes) in [(0, "one "), (4, "two "), (0, "one "), (2, "e two three "), (4, "two ")] {
        outputs.put(RUN, Stream::Stdout, offset, bytes.as_bytes()).unwrap();
    }
    outputs.put(RUN, Stream::Stderr, 0, b"other").unwrap();

    assert_eq!(text(&outputs, RUN, Stream::Stdout), "one two three ");
    assert_eq!(text(&outputs, RUN, Stream::Stderr), "other");
    assert!(outputs.read(RUN, Stream::Stdout, 0, 1).unwrap().expect("the output exists").is_open);

    outputs.close_attempt(RUN);
    assert!(!outputs.read(RUN, Stream::Stdout, 0, 1).unwrap().expect("the output exists").is_open);

    // After a restart of the process.
    outputs.put(RUN, Stream::Stdout, 8, b"three four").unwrap();
    assert_eq!(text(&outputs, RUN, Stream::Stdout), "one two three four");
}

#[test]
fn missing_chunk_leaves_gap_of_same_size() {
    let (_directory, outputs) = outputs(OutputLimits::default());

    outputs.put(RUN, Stream::Stdout, 3, b"begin").unwrap();
    outputs.put(RUN, Stream::Stdout, 18, b"end").unwrap();

    assert_eq!(text(&outputs, RUN, Stream::Stdout), "[3]begin[10]end");
    let chunk = outputs.read(RUN, Stream::Stdout, 0, 100).unwrap().expect("the output exists");
    assert_eq!(chunk.begins, 3);
    assert_eq!(chunk.whole_to, 8);
    assert_eq!(chunk.end, 21);
}

#[test]
fn long_stream_retains_head_and_tail() {
    const SEGMENT_BYTES: u64 = 100_000;
    let (_directory, outputs) = outputs(OutputLimits { stream_bytes: 16 * SEGMENT_BYTES, ..OutputLimits::default() });
    let chunk: Vec<u8> = (0..130_000).map(|at: u32| (at % 251) as u8).collect();
    let total = 100 * SEGMENT_BYTES + 5;
    let mut at = 0;
    while at < total {
        let length = (chunk.len() as u64).min(total - at);
        outputs.put(RUN, Stream::Stdout, at, &chunk[..length as usize]).unwrap();
        at += length;
    }

    let first = outputs.read(RUN, Stream::Stdout, 0, 3).unwrap().expect("the output exists");
    assert_eq!(&first.bytes[..], &[0, 1, 2][..]);
    assert_eq!(first.whole_to, 8 * SEGMENT_BYTES);
    assert_eq!(first.end, total);

    let next = outputs.read(RUN, Stream::Stdout, first.whole_to, 1).unwrap().expect("the output exists");
    assert_eq!(next.begins, 93 * SEGMENT_BYTES);
    assert_eq!(next.whole_to, total);
}

#[test]
fn output_is_private_and_deleted_with_its_job() {
    let (_directory, outputs) = outputs(OutputLimits::default());

    outputs.put(RUN, Stream::Stdout, 0, b"secret").unwrap();

    let file = outputs.root().join("12/12345/678.stdout.0");
    let mode = |path: &Path| fs::metadata(path).expect("the file exists").permissions().mode() & 0o777;
    assert_eq!(mode(&file), 0o600);
    assert_eq!(mode(file.parent().unwrap()), 0o700);

    for _ in 0..2 {
        outputs.schedule_job_cleanup(RUN.job);
        outputs.clean_up_deleted_jobs().unwrap();
    }
    assert_eq!(outputs.read(RUN, Stream::Stdout, 0, 1).unwrap(), None);
}

#[test]
fn growing_streams_keep_no_file_open() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    let run = |number| AttemptId { job: JobId(number), lease: LeaseId(number) };

    for (offset, part) in [(0, "one "), (4, "two")] {
        for number in 1..=100 {
            outputs.put(run(number), Stream::Stdout, offset, part.as_bytes()).unwrap();
        }
    }

    let root = outputs.root().canonicalize().expect("the directory exists");
    let open = fs::read_dir("/proc/self/fd").unwrap().flatten();
    let open = open.filter_map(|file| fs::read_link(file.path()).ok()).filter(|path| path.starts_with(&root));
    assert_eq!(open.count(), 0);
    assert_eq!(text(&outputs, run(100), Stream::Stdout), "one two");
}

#[test]
fn late_output_for_deleted_job_is_not_an_error() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    outputs.put(RUN, Stream::Stdout, 0, b"one ").unwrap();
    outputs.schedule_job_cleanup(RUN.job);
    outputs.clean_up_deleted_jobs().unwrap();
    outputs.put(RUN, Stream::Stdout, 4, b"two").expect("no failure");
    assert_eq!(outputs.read(RUN, Stream::Stdout, 0, 1).unwrap(), None);
    assert_eq!(outputs.recent_problem(), None);
}

#[test]
fn write_failure_is_reported_once() {
    let (directory, outputs) = outputs(OutputLimits::default());
    fs::write(directory.path().join("output"), "in the way").unwrap();
    let is_news = |result: Result<(), StoreError>| result.expect_err("in the way").is_news;

    assert!(is_news(outputs.put(RUN, Stream::Stdout, 0, b"one")));
    assert!(!is_news(outputs.put(RUN, Stream::Stdout, 3, b"two")));
    let why = outputs.recent_problem().expect("a moment ago");
    assert!(why.starts_with(&format!("{}: ", outputs.root().display())), "{why}");

    fs::remove_file(directory.path().join("output")).expect("out of the way");
    let other = AttemptId { lease: LeaseId(1), ..RUN };
    outputs.put(other, Stream::Stdout, 0, b"one").unwrap();
    assert_eq!(outputs.recent_problem(), None);
}

#[test]
fn read_of_corrupt_segment_reports_a_gap() {
    for offset in [0, SEGMENT] {
        let (_directory, outputs, bytes) = three_segments();
        flip_byte(&segment_path(&outputs, offset), 70_000);
        let chunk = outputs.read(RUN, Stream::Stdout, offset + 1, 10).unwrap().unwrap();
        let next = (offset + SEGMENT) as usize;
        assert_eq!(chunk.begins, offset + SEGMENT);
        assert_eq!(&chunk.bytes[..], &bytes[next..next + 10]);
        assert!(holding(&outputs).has_corrupt_segments);
    }
}

#[test]
fn read_after_successful_verification_still_detects_corruption() {
    let (_directory, outputs, bytes) = three_segments();
    let read = || outputs.read(RUN, Stream::Stdout, 65_000, 6000).unwrap().unwrap();
    assert_eq!(&read().bytes[..], &bytes[65_000..71_000]);
    flip_byte(&segment_path(&outputs, 0), 70_000);
    assert_eq!(read().begins, SEGMENT);
}

#[test]
fn repair_of_truncated_segment_accepts_only_the_original_bytes() {
    let (_directory, outputs, bytes) = three_segments();

    fs::write(segment_path(&outputs, SEGMENT), b"short").unwrap();
    assert_eq!(holding(&outputs).stdout.ranges, [(0, SEGMENT), (2 * SEGMENT, 3 * SEGMENT - 5)]);
    let corrupt = outputs.corrupt_segments(RUN).unwrap().remove(0);
    assert_eq!(corrupt.range(), SEGMENT..2 * SEGMENT);

    let size = SEGMENT as usize;
    for (content, is_repaired) in [(&bytes[..size], false), (&bytes[size..2 * size], true)] {
        outputs.overwrite(&corrupt, SEGMENT, content).unwrap();
        assert_eq!(outputs.finish_repair(&corrupt).unwrap(), is_repaired);
    }
    assert_eq!(holding(&outputs).stdout.ranges, [(0, 3 * SEGMENT - 5)]);
}

#[test]
fn put_after_close_extends_the_checksum() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    finish(&outputs, RUN, b"12345");
    finish(&outputs, RUN, b"123456789");
    // The standard check value of CRC-32C.
    assert_eq!(segment_path(&outputs, 0), outputs.root().join("12/12345/678.stdout.0.9-e3069283"));
}

/// The layout of release cc494421.
#[test]
fn scan_of_files_without_checksums_serves_them_and_removes_markers() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    let directory = outputs.root().join("12/12345");
    fs::create_dir_all(&directory).unwrap();
    for (name, content) in
        [("678.stdout.0", "one "), ("678.stdout.4", "two"), ("678.stderr.0", "e"), ("678.copy.2", "")]
    {
        fs::write(directory.join(name), content).unwrap();
    }

    assert_eq!(Stream::BOTH.map(|stream| text(&outputs, RUN, stream)), ["one two", "e"]);

    outputs.scan(0).unwrap();
    assert_eq!(outputs.unreplicated_count(), 1);
    assert!(!directory.join("678.copy.2").exists());

    outputs.put(RUN, Stream::Stdout, 7, b" three").unwrap();
    outputs.close_attempt(RUN);
    assert_eq!(text(&outputs, RUN, Stream::Stdout), "one two three");
}

#[test]
fn put_after_files_were_deleted_continues_after_a_gap() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    outputs.put(RUN, Stream::Stdout, 0, b"one ").unwrap();
    fs::remove_dir_all(outputs.root()).unwrap();
    outputs.put(RUN, Stream::Stdout, 4, b"two").unwrap();
    assert_eq!(text(&outputs, RUN, Stream::Stdout), "[4]two");
}

#[test]
fn put_at_the_limit_evicts_the_oldest_closed_run() {
    let (_directory, outputs) = outputs(OutputLimits { all_bytes: Some(5 * SEGMENT), ..OutputLimits::default() });
    outputs.put(numbered(1), Stream::Stdout, 0, &noise(SEGMENT)).unwrap();
    for (number, written_ms) in [(2, 3000), (3, 1000), (4, 2000)] {
        finish(&outputs, numbered(number), &noise(SEGMENT));
        outputs.set_written_time(numbered(number), written_ms).unwrap();
    }
    finish(&outputs, numbered(5), &noise(SEGMENT));
    assert_eq!(stored_jobs(&outputs), [1, 2, 4, 5]);
    assert_eq!(outputs.take_evicted(), EvictionStats { runs: 1, bytes: SEGMENT });
}

/// No piece starts at a segment boundary.
#[test]
fn running_stream_with_nothing_to_evict_stops_at_the_limit() {
    let limit = 5 * SEGMENT;
    let (_directory, outputs) = outputs(OutputLimits { stream_bytes: 16 * SEGMENT, all_bytes: Some(limit) });
    let chunk = noise(30_001);
    let rejected = (0..50_u64).find(|count| outputs.put(RUN, Stream::Stdout, count * 30_001, &chunk).is_err());
    assert!(rejected.is_some_and(|count| count > 10), "{rejected:?}");
    assert!(outputs.disk_bytes() <= limit, "{}", outputs.disk_bytes());
}

#[test]
fn enforce_limits_with_enough_space_keeps_output_of_any_age() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    finish(&outputs, numbered(1), b"text");
    outputs.set_written_time(numbered(1), 1000).unwrap();

    outputs.enforce_limits(u64::MAX).unwrap();

    assert_eq!(stored_jobs(&outputs), [1]);
}

#[test]
fn usage_counts_blocks_and_deletion_leaves_nothing() {
    let (_directory, outputs) = outputs(OutputLimits::default());

    finish(&outputs, RUN, b"ab");
    let paths = [segment_path(&outputs, 0), outputs.root().join("12/12345")];
    let blocks: u64 = paths.iter().map(|path| fs::metadata(path).expect("the file exists").blocks()).sum();
    assert_eq!(outputs.disk_bytes(), blocks * 512);

    finish(&outputs, numbered(1), b"ab");
    outputs.schedule_job_cleanup(RUN.job);
    outputs.clean_up_deleted_jobs().unwrap();
    outputs.remove_attempt(numbered(1)).unwrap();

    assert_eq!(outputs.disk_bytes(), 0);
    assert_eq!(outputs.unreplicated_count(), 0);
    assert_eq!(fs::read_dir(outputs.root()).unwrap().count(), 0);
}

#[test]
fn scan_after_manual_changes_corrects_the_index_and_removes_empty_directories() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    finish(&outputs, numbered(1), b"text");
    fs::remove_dir_all(outputs.root().join("0/1")).unwrap();
    for directory in ["5/5000", "6", "7/7000"] {
        fs::create_dir_all(outputs.root().join(directory)).unwrap();
    }
    fs::write(outputs.root().join("7/7000/1.stdout.0"), "copied in").unwrap();
    outputs.scan(0).unwrap();
    assert_eq!(stored_jobs(&outputs), vec![7000]);
    assert_eq!(fs::read_dir(outputs.root()).unwrap().count(), 1);

    let copying = outputs.root().join("8/8000");
    fs::create_dir_all(&copying).unwrap();
    outputs.scan(0).unwrap();
    assert!(copying.exists(), "a new directory may be about to receive files");
    outputs.scan(u64::MAX).unwrap();
    assert!(!outputs.root().join("8").exists());
}

#[test]
fn copy_on_a_former_member_becomes_due_again() {
    let (_directory, outputs) = outputs(OutputLimits::default());

    outputs.put(RUN, Stream::Stdout, 0, b"text").unwrap();
    assert_eq!(outputs.unreplicated_count(), 0, "it is still open");
    assert_eq!(outputs.due_attempts(10).len(), 0, "it is still open");

    outputs.close_attempt(RUN);
    assert!(outputs.record_holder(&outputs.due_attempts(10)[0], Some(2)));

    for (member, count) in [(2, 0), (3, 1)] {
        outputs.recheck_unreplicated(&BTreeSet::from([member]));
        assert_eq!(outputs.unreplicated_count(), count);
        assert_eq!(outputs.due_attempts(10).len(), count);
    }
}

#[test]
fn full_member_accepts_only_copies_newer_than_its_oldest_output() {
    let full = ReplicaCapacity { free_bytes: 0, oldest_ms: Some(50), expired_ms: 10 };
    let usage = |length, written_ms| DiskUsage { disk_bytes: length, length, written_ms };
    assert_eq!([usage(100, 60), usage(100, 40)].map(|copy| full.has_older_than(copy)), [true, false]);
    let roomy = ReplicaCapacity { free_bytes: 100, ..full };
    assert_eq!([usage(100, 40), usage(101, 40), usage(100, 5)].map(|copy| roomy.fits(copy)), [true, false, false]);
}

#[test]
fn capacity_for_copy_counts_only_older_output() {
    let (_directory, outputs) = outputs(OutputLimits { all_bytes: Some(9 * SEGMENT / 2), ..OutputLimits::default() });
    for number in 1..=4 {
        finish(&outputs, numbered(number), &noise(SEGMENT));
        outputs.set_written_time(numbered(number), number * 1000).unwrap();
    }
    let has_space =
        |length, written_ms| outputs.has_space_for(RUN, DiskUsage { disk_bytes: length, length, written_ms });
    assert_eq!([500, 1500].map(|written_ms| has_space(SEGMENT / 2, written_ms)), [false, true]);
    assert_eq!([1500, 2500, 5000].map(|written_ms| has_space(2 * SEGMENT + 50_000, written_ms)), [false, false, true]);
    assert!(!has_space(5 * SEGMENT, 5000), "it is larger than the store");
}

#[test]
fn hung_writes_leave_threads_for_reads_and_other_work() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    let outputs = Arc::new(outputs);
    let disk = Arc::new(RwLock::new(()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(4).build();
    let runtime = runtime.unwrap();

    let frozen = disk.write().expect("not poisoned");
    let is_read = runtime.block_on(async {
        for _ in 0..40 {
            let disk = Arc::clone(&disk);
            let writing = outputs.run_blocking(IoClass::Write, move |_| Ok(disk.read().is_ok()));
            // The caller gives up, as after a timeout.
            assert!(writing.now_or_never().is_none());
        }
        let reading = outputs.run_blocking(IoClass::Read, |_| Ok(()));
        tokio::time::timeout(std::time::Duration::from_secs(30), reading).await.is_ok()
    });

    drop(frozen);
    assert!(is_read);
}

fn parcel(run: AttemptId, from: u64) -> UploadChunk {
    UploadChunk { run, stream: Stream::Stdout, from, skip: false, last: false, bytes: noise(SEGMENT).into() }
}

/// A store with room for two pieces from [`parcel`].
fn small_store() -> (TempDir, Arc<OutputStore>) {
    let (directory, outputs) = outputs(OutputLimits { all_bytes: Some(5 * SEGMENT / 2), ..OutputLimits::default() });
    (directory, Arc::new(outputs))
}

#[tokio::test]
async fn upload_larger_than_the_store_is_acknowledged_and_counted_as_lost() {
    let (_directory, outputs) = small_store();
    // Each piece arrives twice, as after a lost response.
    for from in (0..10).map(|count| count / 2 * SEGMENT) {
        assert_eq!(outputs.receive(parcel(RUN, from), ChunkOrigin::Worker).await, Ok(from + SEGMENT));
    }
    assert_eq!(outputs.lost_bytes(), 3 * SEGMENT);
    assert!(outputs.recent_problem().is_some());
    assert_eq!(holding(&outputs).stdout.ranges, [(0, 2 * SEGMENT)]);

    let other = outputs.receive(parcel(numbered(1), 0), ChunkOrigin::Worker).await;
    assert!(other.is_err(), "another node may have room for a run that has not started here");
    assert_eq!(outputs.lost_bytes(), 3 * SEGMENT);
    assert_eq!(outputs.open_attempts().len(), 1);
}

#[tokio::test]
async fn copy_larger_than_the_store_is_rejected_and_becomes_idle() {
    let (_directory, outputs) = small_store();
    for from in [0, SEGMENT] {
        assert_eq!(outputs.receive(parcel(RUN, from), ChunkOrigin::Member).await, Ok(from + SEGMENT));
    }
    let accepted_at = std::time::Instant::now();
    assert!(outputs.receive(parcel(RUN, 2 * SEGMENT), ChunkOrigin::Member).await.is_err());
    let since_accepted = accepted_at.elapsed();
    assert!(outputs.open_attempts()[0].1 >= since_accepted, "the rejected piece counted as activity");
    assert_eq!(outputs.lost_bytes(), 0);
}

#[test]
fn audit_retries_during_a_slow_scan_use_one_thread() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    let outputs = Arc::new(outputs);
    // The scan needs the write lock to add this file to the index.
    fs::create_dir_all(outputs.root().join("0/1")).unwrap();
    fs::write(outputs.root().join("0/1/1.stdout.0"), "text").unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();

    let frozen = outputs.write_lock();
    let is_thread_free = runtime.block_on(async {
        for _ in 0..10 {
            assert!(outputs.begin_audit(3, 0).now_or_never().is_none());
        }
        let other = outputs.run_blocking(IoClass::Background, |_| Ok(()));
        tokio::time::timeout(std::time::Duration::from_secs(30), other).await.is_ok()
    });

    drop(frozen);
    assert!(is_thread_free);
    runtime.block_on(outputs.begin_audit(3, 0)).unwrap();
    assert_eq!(outputs.due_attempts(10).len(), 1);
}

#[test]
fn tidy_after_a_mass_deletion_works_in_batches() {
    let (_directory, outputs) = outputs(OutputLimits::default());
    for number in 0..=store::CLEANUP_JOBS_MAX {
        finish(&outputs, numbered(number), b"text");
        outputs.schedule_job_cleanup(JobId(number));
    }
    for remaining in [1, 0] {
        outputs.clean_up_deleted_jobs().unwrap();
        assert_eq!(outputs.attempt_count(), remaining);
        assert_eq!(outputs.has_deleted_jobs(), remaining > 0);
    }
}
