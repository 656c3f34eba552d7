//! Applies the same logs with the latest release and with this version, and compares every row.
//!
//! The state hash covers only entries and responses, and members of different versions do not compare their rows. A row
//! that this version writes differently at a released level would therefore stop a node only after an upgrade has completed.
//! Gate such a change with a new feature level.

use std::{collections::BTreeSet, env, path::Path, process::Command, thread};

use bytes::Bytes;
use raftq_core::rows::Row;
use raftq_types::codec::{self, Format};

use crate::harness::{
    Cluster, LATEST_RELEASE, LATEST_RELEASE_LEVEL,
    log_replica::{StoredRows, recorded_log, replay_rows},
    released_program,
};

const DIFFERENCES_SHOWN: usize = 5;

#[test]
fn replay_of_each_recorded_log_writes_the_rows_of_the_release() {
    let Some(released) = released_program(LATEST_RELEASE) else { return };
    for level in 1..=LATEST_RELEASE_LEVEL {
        assert_same_rows(&recorded_log(level, "tar.gz"), 100, &released);
    }
    // Retention later deletes the jobs of the first scenarios.
    assert_same_rows(&recorded_log(LATEST_RELEASE_LEVEL, "tar.gz"), 60, &released);
}

#[test]
fn replay_of_random_log_writes_the_rows_of_the_release() {
    let Some(released) = released_program(LATEST_RELEASE) else { return };
    let seed = env::var("RAFTQ_SEED").unwrap_or_else(|_| "1".to_owned());
    // Timing also affects the log, so it goes into a directory that a failed test keeps.
    let scratch = Cluster::builder().nodes(0).configure();
    let archive = scratch.directory().join(format!("seed-{seed}.tar.gz"));
    let recorded = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/dev/record-random-log"))
        .arg(&released)
        .args([LATEST_RELEASE_LEVEL.to_string(), seed])
        .arg(&archive)
        .status();
    assert!(recorded.expect("Python is installed").success(), "cannot record the log");

    // Later entries can overwrite a differing row, so the end alone is not enough.
    let [.., stored] = [25, 50, 75, 100].map(|percent| assert_same_rows(&archive, percent, &released));

    // The recorder ignores rejections, so a workload that had become invalid would otherwise pass.
    let rows: Vec<Row> = stored.values().filter_map(|value| codec::decode(Format::ROW, value).ok()).collect();
    assert!(rows.iter().filter(|row| matches!(row, Row::Step(_))).count() > 50);
    assert!(rows.iter().any(|row| matches!(row, Row::QueuedSignal(_))));
    assert!(rows.iter().any(|row| matches!(row, Row::Child(_, Some(_)))));
    assert!(rows.iter().any(|row| matches!(row, Row::Batch(_))));
    assert!(rows.iter().any(|row| matches!(row, Row::RunRecord(_))));
    assert!(rows.iter().any(|row| matches!(row, Row::Born(spec, _) if spec.revision.is_some())));
}

#[test]
fn compare_changed_missing_and_added_rows_reports_each() {
    let row = |key: &'static str, count| (("jobs", key.into()), codec::encode(Format::ROW, &Row::Count(count)).into());
    let released = StoredRows::from([row("changed", 1), row("missing", 2), row("same", 3)]);
    let current = StoredRows::from([row("added", 4), row("changed", 5), row("same", 3)]);
    let expected = [
        "jobs b\"added\"\n  released: none\n  current:  Count(4)",
        "jobs b\"changed\"\n  released: Count(1)\n  current:  Count(5)",
        "jobs b\"missing\"\n  released: Count(2)\n  current:  none",
    ];
    assert_eq!(differences(&released, &current), expected);
}

/// Compares and returns the rows after the first `percent` of the log's entries.
fn assert_same_rows(archive: &Path, percent: u64, released_program: &Path) -> StoredRows {
    let [released, current] = thread::scope(|scope| {
        [Some(released_program), None]
            .map(|program| scope.spawn(move || replay_rows(archive, percent, program)))
            .map(|replay| replay.join().expect("the log is replayed"))
    });

    let place = format!("{percent}% of {}", archive.display());
    assert!(current.len() > 100, "{place}: only {} rows", current.len());
    let found = differences(&released, &current);
    let shown = found[..found.len().min(DIFFERENCES_SHOWN)].join("\n");
    assert!(found.is_empty(), "{place}: {} of {} rows differ:\n{shown}", found.len(), current.len());
    current
}

fn differences(released: &StoredRows, current: &StoredRows) -> Vec<String> {
    let places: BTreeSet<_> = released.keys().chain(current.keys()).collect();
    let mut found = Vec::new();
    for place @ (family, key) in places.into_iter().filter(|place| released.get(place) != current.get(place)) {
        // A new layout can encode the same row differently.
        let [old, new] = [released, current].map(|rows| rows.get(place).map(decode));
        if old != new {
            found.push(format!("{family} {key:?}\n  released: {}\n  current:  {}", describe(old), describe(new)));
        }
    }
    found
}

/// Returns the bytes of a value that is not a [`Row`], such as the applied position with the state hash.
fn decode(value: &Bytes) -> Result<Row, &Bytes> {
    codec::decode(Format::ROW, value).map_err(|_| value)
}

fn describe(value: Option<Result<Row, &Bytes>>) -> String {
    match value {
        Some(Ok(row)) => format!("{row:?}"),
        Some(Err(bytes)) => format!("{bytes:?}"),
        None => "none".to_owned(),
    }
}
