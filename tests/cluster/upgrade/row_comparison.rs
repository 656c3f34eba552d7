//! Applies the same logs with the latest release and with this version, and compares every row.
//!
//! The state hash covers only entries and responses, and members of different versions do not compare their rows. A row
//! that this version writes differently at a released level would therefore stop a node only after an upgrade has completed.
//! Gate such a change with a new feature level.

use std::{env, path::Path, process::Command};

use raftq_core::rows::Row;
use raftq_types::codec::{self, Format};

use crate::harness::{
    Cluster, LATEST_RELEASE, LATEST_RELEASE_LEVEL,
    log_replica::{LogReplica, recorded_log},
    released_program,
    rows::{StoredRows, differences},
};

/// Retention later deletes the jobs of the first scenarios. `log_replay.rs` compares the rows at the end of each log.
#[test]
fn replay_of_recorded_log_before_retention_writes_the_rows_of_the_release() {
    let Some(released) = released_program(LATEST_RELEASE) else { return };
    LogReplica::replay_and_compare(&recorded_log(LATEST_RELEASE_LEVEL, "tar.gz"), 60, &released);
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
    for percent in [25, 50, 75] {
        LogReplica::replay_and_compare(&archive, percent, &released);
    }
    let stored = LogReplica::replay_and_compare(&archive, 100, &released).rows();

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
