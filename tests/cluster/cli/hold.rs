//! Tests of `raftq hold` and `raftq unhold`.

use crate::harness::{
    bash, bash_ok,
    jobs::{cluster_with_held_job, listed_statuses},
};

#[test]
fn unhold_by_selection_releases_only_held_jobs() {
    let cluster = cluster_with_held_job();
    let failed_version = bash_ok(&cluster, "raftq list 1 -o version");

    assert!(bash_ok(&cluster, "raftq unhold -g night --dry-run").contains("matched\t1\n"));
    assert_eq!(listed_statuses(&cluster), "buried delayed buried");

    assert!(bash_ok(&cluster, "raftq unhold -g night").starts_with("matched\t1\nchanged\t1\n"));
    assert!(bash_ok(&cluster, "raftq unhold -g night").contains("matched\t0\n"));
    assert_eq!(listed_statuses(&cluster), "buried delayed queued");
    assert_eq!(bash_ok(&cluster, "raftq list 1 -o version"), failed_version);
}

#[test]
fn unhold_by_id_rejects_failed_and_missing_jobs() {
    let cluster = cluster_with_held_job();
    let failed_version = bash_ok(&cluster, "raftq list 1 -o version");

    let output = bash(&cluster, "raftq unhold 1-3 99");
    assert_eq!(output.code, 1, "{}", output.stderr);
    assert_eq!(output.stdout, "2\tscheduled (unchanged)\n3\twaiting\n", "{}", output.stderr);
    assert!(output.stderr.contains("raftq retry 1"), "{}", output.stderr);
    assert!(output.stderr.contains("job 99"), "{}", output.stderr);
    assert_eq!(bash_ok(&cluster, "raftq list 1 -o version"), failed_version);

    assert_eq!(bash_ok(&cluster, "raftq unhold 3"), "3\twaiting (unchanged)\n");
    assert_eq!(bash(&cluster, "raftq unhold").code, 2);
}
