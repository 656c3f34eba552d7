//! Tests of `raftq retry`, and of the dependents that `raftq cancel` lists.

use crate::harness::{
    Cluster, bash, bash_ok,
    jobs::{cluster_with_held_job, listed_statuses},
};

#[test]
fn retry_never_lifts_a_hold() {
    let cluster = cluster_with_held_job();
    bash_ok(&cluster, "raftq pause default");
    for _ in 0..2 {
        let retry = bash(&cluster, "raftq retry -g night");
        assert_eq!(retry.code, 0, "{}", retry.stderr);
        assert!(retry.stderr.contains("skipped 1 job on hold"), "{}", retry.stderr);
        assert_eq!(listed_statuses(&cluster), "queued delayed buried");
    }
    for ids in ["3", "1 3", "3 -g night"] {
        let retry = bash(&cluster, &format!("raftq retry {ids}"));
        assert_eq!(retry.code, 1, "{}", retry.stderr);
        assert!(retry.stderr.contains("raftq unhold 3"), "{}", retry.stderr);
    }
    assert!(bash(&cluster, "raftq retry 3 --dry-run").stderr.contains("1 job would be rejected"));
    assert_eq!(bash_ok(&cluster, "raftq list 3 -o state"), "on_hold\n");
}

#[test]
fn retry_since_selects_only_failures_in_the_period() {
    let cluster = cluster_with_held_job();
    assert_eq!(bash(&cluster, "raftq submit --on-failure finish --wait -- false").code, 1);
    bash_ok(&cluster, "raftq pause default");

    assert!(bash_ok(&cluster, "raftq retry --until 2h").starts_with("matched\t0\n"));
    bash_ok(&cluster, "raftq retry --since 2h");
    assert_eq!(listed_statuses(&cluster), "queued delayed buried queued");
}

#[test]
fn cancel_with_dependents_lists_them_also_in_a_dry_run() {
    let cluster = Cluster::of_one();
    for depends in ["", "-d 1:success", "-d 2:success", "-d 1:canceled"] {
        bash_ok(&cluster, &format!("raftq submit -q idle {depends} -- true"));
    }
    let dry_run = bash(&cluster, "raftq cancel 1 --dry-run");
    assert!(dry_run.stderr.contains("would also cancel 2 dependent jobs: 2-3"), "{}", dry_run.stderr);
    assert_eq!(listed_statuses(&cluster), "queued blocked blocked blocked");

    let cancel = bash(&cluster, "raftq cancel 1");
    assert_eq!(cancel.stdout, "1\tcanceled\n");
    assert!(cancel.stderr.contains("2 dependent jobs: 2-3"), "{}", cancel.stderr);
    assert_eq!(listed_statuses(&cluster), "canceled canceled canceled queued");
}
