//! Tests of `raftq hold` and `raftq unhold`.

use super::exit_codes::typed;
use crate::{harness::Cluster, jobs::holders::await_newest_level};

#[track_caller]
pub fn succeed(cluster: &Cluster, line: &str) -> String {
    let output = typed(cluster, line);
    assert_eq!(output.code, 0, "{line}: {}", output.stderr);
    output.stdout
}

pub fn statuses(cluster: &Cluster) -> String {
    succeed(cluster, "raftq list -o status").split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Starts a cluster in which job 1 failed, job 2 is delayed and job 3 is on hold. All jobs are in the group `night`.
pub fn cluster_with_held_job() -> Cluster {
    let cluster = Cluster::of_one();
    await_newest_level(&cluster);
    assert_eq!(typed(&cluster, "raftq submit -g night --wait -- false").code, 1);
    succeed(&cluster, "raftq submit -g night --delay 1d -- true");
    succeed(&cluster, "raftq submit -g night -q unserved -- true");
    succeed(&cluster, "raftq hold 3 --reason 'not before Monday'");
    assert_eq!(statuses(&cluster), "buried delayed buried");
    cluster
}

#[test]
fn unhold_by_selection_releases_only_held_jobs() {
    let cluster = cluster_with_held_job();
    let failed_version = succeed(&cluster, "raftq list 1 -o version");

    assert!(succeed(&cluster, "raftq unhold -g night --dry-run").contains("matched\t1\n"));
    assert_eq!(statuses(&cluster), "buried delayed buried");

    assert!(succeed(&cluster, "raftq unhold -g night").starts_with("matched\t1\nchanged\t1\n"));
    assert!(succeed(&cluster, "raftq unhold -g night").contains("matched\t0\n"));
    assert_eq!(statuses(&cluster), "buried delayed queued");
    assert_eq!(succeed(&cluster, "raftq list 1 -o version"), failed_version);
}

#[test]
fn unhold_by_id_rejects_failed_and_missing_jobs() {
    let cluster = cluster_with_held_job();
    let failed_version = succeed(&cluster, "raftq list 1 -o version");

    let output = typed(&cluster, "raftq unhold 1-3 99");
    assert_eq!((output.code, output.stdout.as_str()), (1, "2\tdelayed (unchanged)\n3\tqueued\n"), "{}", output.stderr);
    assert!(output.stderr.contains("raftq retry 1") && output.stderr.contains("job 99"), "{}", output.stderr);
    assert_eq!(succeed(&cluster, "raftq list 1 -o version"), failed_version);

    assert_eq!(succeed(&cluster, "raftq unhold 3"), "3\tqueued (unchanged)\n");
    assert_eq!(typed(&cluster, "raftq unhold").code, 2);
}
