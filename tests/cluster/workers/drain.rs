//! A worker that receives SIGTERM lets its commands finish.

use std::{fs, path::Path, time::Duration};

use nix::sys::signal::Signal;
use serde_json::json;

use crate::harness::{Cluster, Process, SETTLE, Session, eventually, logs::wait_for_log};

/// Starts a worker with a job that runs until the file `go` exists. Like many programs, its
/// command handles SIGTERM.
fn start_busy_worker(cluster: &Cluster, session: &Session, flags: &[&str]) -> (Process, u64) {
    let line = "trap 'exit 0' TERM; touch ready; until test -e go; do sleep 0.02; done";
    let id = session.submit(&json!({"queue": "remote", "shell": line, "cwd": cluster.directory()}));
    let worker = Process::start(cluster, "worker", &[&["worker", "--queue", "remote", "--slots", "2"], flags].concat());
    eventually("the command runs", SETTLE, || cluster.directory().join("ready").exists().then_some(()));
    (worker, id)
}

fn assert_requeued(session: &Session, id: u64) {
    let job = session.job(id);
    assert_eq!(job["status"], "queued", "{job}");
    assert_eq!(job["ops"][0]["history"][0]["fail_reason"], "interrupted", "{job}");
}

#[test]
fn terminate_worker_finishes_its_commands_and_starts_no_others() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let (worker, id) = start_busy_worker(&cluster, &session, &["--grace", "1h"]);

    worker.terminate();
    wait_for_log(&cluster, "worker", "running jobs");
    let later = session.submit(&json!({"queue": "remote", "shell": "true"}));
    fs::write(cluster.directory().join("go"), "").unwrap();

    assert_eq!(worker.ended(SETTLE), Some(0));
    assert_eq!(session.status(id), "success");
    assert_eq!(session.status(later), "queued");
}

#[test]
fn terminate_worker_interrupts_after_its_grace_period_or_lifetime() {
    // Five seconds of the lifetime are the command's own grace period.
    for flags in [&["--grace", "100ms"][..], &["--grace", "1h", "--max-time", "9s"]] {
        let cluster = Cluster::of_one();
        let session = Session::new(&cluster, "q");
        let (worker, id) = start_busy_worker(&cluster, &session, flags);

        assert_eq!(worker.end_with(Signal::SIGTERM, SETTLE), Some(0), "{flags:?}");

        assert_requeued(&session, id);
    }
}

#[test]
fn second_signal_to_draining_worker_interrupts_gracefully() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let (worker, id) = start_busy_worker(&cluster, &session, &["--grace", "1h"]);
    worker.terminate();
    wait_for_log(&cluster, "worker", "waiting for running jobs");

    assert_eq!(worker.end_with(Signal::SIGTERM, SETTLE), Some(0));

    assert_requeued(&session, id);
    assert_eq!(session.job(id)["ops"][0]["history"][0]["exit_code"], 0, "the command has handled SIGTERM");
}

#[test]
fn packaged_workers_derive_their_grace_period_from_their_stop_timeout() {
    for (file, timeout, grace) in [
        ("raftq-worker.service", "TimeoutStopSec=", "--name %H --grace "),
        ("container/compose.yaml", "  stop_grace_period: ", "[worker, --grace, "),
    ] {
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging").join(file)).unwrap();
        let [timeout, grace] = [timeout, grace].map(|label| {
            let (_, rest) = text.split_once(label).expect(label);
            Duration::from_secs(rest.split(['s', '\n']).next().unwrap().parse().unwrap())
        });
        assert_eq!(grace + Duration::from_secs(15), timeout, "{file}");
    }
}
