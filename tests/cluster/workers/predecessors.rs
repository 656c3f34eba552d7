//! Tests of how a restarted `raftq worker` reports the jobs of a dead worker, and only of a dead worker.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use nix::sys::signal::Signal;
use serde_json::json;

use crate::harness::{Cluster, Process, SETTLE, Session, eventually, stays};

fn start_worker(cluster: &Cluster, scratch: &Path, queue: &str) -> Process {
    let scratch = scratch.to_str().expect("UTF-8");
    // The packaged unit sets a name, which the operator's flags can replace.
    let arguments = ["worker", "--name", "host", "--name", "w1", "--queue", queue, "--scratch-dir", scratch];
    Process::start(cluster, queue, &arguments)
}

/// Starts a worker with a job whose lease outlasts the test. Also returns the worker's directory.
fn start_busy_worker(cluster: &Cluster, scratch: &Path) -> (Process, u64, PathBuf) {
    let spec = json!({"queue": "first", "shell": "sleep 300", "lease_ms": 3_600_000});
    let id = Session::new(cluster, "q").submit(&spec);
    let worker = start_worker(cluster, scratch, "first");
    let prefix = format!("raftq-worker-{}-", worker.pid());
    Session::new(cluster, "q").wait_status(id, "running");
    let root = eventually("the instance is recorded", SETTLE, || {
        let mut entries = fs::read_dir(scratch).ok()?.flatten();
        let root = entries.find(|entry| entry.file_name().to_string_lossy().starts_with(&prefix))?.path();
        let has_supervisor = root.join("supervisor").exists();
        (has_supervisor && fs::read_to_string(root.join("instance")).ok()?.ends_with('}')).then_some(root)
    });
    (worker, id, root)
}

/// Checks that a second worker with the same name runs jobs without reporting job `id`.
fn check_not_reported(cluster: &Cluster, scratch: &Path, id: u64) {
    let session = Session::new(cluster, "q");
    let _second = start_worker(cluster, scratch, "second");
    session.wait_status(session.submit(&json!({"queue": "second", "sleep": 0})), "success");
    stays("the job keeps its lease", Duration::from_secs(2), || session.status(id) == "running");
}

#[test]
fn restarted_worker_reports_jobs_of_killed_worker_as_lost() {
    let cluster = Cluster::of_one();
    let scratch = cluster.directory().join("scratch");
    let (worker, id, root) = start_busy_worker(&cluster, &scratch);
    worker.end_with(Signal::SIGKILL, SETTLE);
    let _second = start_worker(&cluster, &scratch, "second");
    assert_eq!(Session::new(&cluster, "q").wait_status(id, "queued")["lost"], 1);
    eventually("the directory is removed", SETTLE, || (!root.exists()).then_some(()));
}

#[test]
fn repeated_crashes_strand_no_short_job() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let scratch = cluster.directory().join("scratch");
    let spec = json!({"queue": "short", "argv": ["true"], "lease_ms": 3_600_000, "lost_limit": 10});
    let succeeded = || session.get("/v1/stats").ok()["totals"]["success"].as_u64().unwrap();

    for round in 1..=3 {
        session.submit_each(&vec![spec.clone(); 200]);
        let worker = start_worker(&cluster, &scratch, "short");
        eventually("the worker is busy", SETTLE, || (succeeded() > 200 * round - 150).then_some(()));
        worker.end_with(Signal::SIGKILL, SETTLE);
    }

    let _last = start_worker(&cluster, &scratch, "short");
    eventually("every job succeeds", SETTLE, || (succeeded() == 600).then_some(()));
}

#[test]
fn worker_does_not_report_jobs_of_frozen_namesake() {
    let cluster = Cluster::of_one();
    let scratch = cluster.directory().join("scratch");
    let (worker, id, _) = start_busy_worker(&cluster, &scratch);
    worker.pause();
    check_not_reported(&cluster, &scratch, id);
}

#[test]
fn worker_does_not_report_jobs_without_proof_that_commands_exited() {
    let cluster = Cluster::of_one();
    let scratch = cluster.directory().join("scratch");
    let (worker, id, root) = start_busy_worker(&cluster, &scratch);
    fs::remove_file(root.join("supervisor")).expect("the file exists");
    worker.end_with(Signal::SIGKILL, SETTLE);
    check_not_reported(&cluster, &scratch, id);
}

#[test]
fn worker_does_not_report_jobs_of_other_machine() {
    let cluster = Cluster::of_one();
    let scratch = cluster.directory().join("scratch");
    let (worker, id, root) = start_busy_worker(&cluster, &scratch);

    worker.end_with(Signal::SIGKILL, SETTLE);
    fs::write(root.join("lock"), "another boot").unwrap();
    let record = fs::read_to_string(root.join("instance")).unwrap();
    fs::write(root.join("instance"), record.replace(r#""host":""#, r#""host":"other-"#)).unwrap();

    check_not_reported(&cluster, &scratch, id);
}

#[test]
fn restarted_worker_reports_jobs_from_before_reboot() {
    let cluster = Cluster::of_one();
    // The cluster's directory can be in memory, and only a local disk is evidence of a reboot.
    let scratch = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (worker, id, root) = start_busy_worker(&cluster, scratch.path());

    fs::remove_file(root.join("supervisor")).expect("the file exists");
    worker.end_with(Signal::SIGKILL, SETTLE);
    fs::write(root.join("lock"), "another boot").unwrap();

    let _second = start_worker(&cluster, scratch.path(), "second");
    assert_eq!(Session::new(&cluster, "q").wait_status(id, "queued")["lost"], 1);
}

#[test]
fn worker_leaves_record_of_other_cluster_to_that_cluster() {
    let cluster = Cluster::of_one();
    let other = Cluster::of_one();
    let scratch = cluster.directory().join("scratch");
    let (worker, id, _) = start_busy_worker(&cluster, &scratch);
    let (_other_worker, other_id, _) = start_busy_worker(&other, &scratch);

    worker.end_with(Signal::SIGKILL, SETTLE);
    check_not_reported(&other, &scratch, other_id);

    let _second = start_worker(&cluster, &scratch, "second");
    assert_eq!(Session::new(&cluster, "q").wait_status(id, "queued")["lost"], 1);
}
