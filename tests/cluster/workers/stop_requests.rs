//! Tests of cancellations, time limits and grace periods, in the pool and in `raftq worker`.

use std::{fs, time::Duration};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{Cluster, Process, SETTLE, Session, eventually, stays};

/// Far longer than any test, so that no lease expires.
const HOUR_MS: u64 = 3_600_000;
/// Longer than the default grace period of five seconds.
const BEYOND_DEFAULT_GRACE: Duration = Duration::from_secs(6);

/// A command that survives SIGTERM until the file `exit` exists. It creates `NAME.ready` and `NAME.term`.
fn stubborn(cluster: &Cluster, queue: &str, name: &str, grace_s: u64) -> Value {
    let line =
        format!("trap 'touch {name}.term' TERM; touch {name}.ready; until test -e exit; do sleep 0.05; done; exit 1");
    json!({"queue": queue, "shell": line, "cwd": cluster.directory(), "grace_s": grace_s, "lease_ms": HOUR_MS})
}

fn wait_for_file(cluster: &Cluster, name: &str) {
    eventually(name, SETTLE, || cluster.directory().join(name).exists().then_some(()));
}

fn start_worker(cluster: &Cluster, slots: &str) -> Process {
    Process::start(cluster, "worker", &["worker", "--queue", "remote", "--slots", slots])
}

#[test]
fn cancel_reaches_busy_worker_with_long_lease() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = start_worker(&cluster, "1");

    for name in ["first", "second"] {
        let id = session.submit(&stubborn(&cluster, "remote", name, 3600));
        wait_for_file(&cluster, &format!("{name}.ready"));
        session.verb(id, "cancel", json!({"kill": true}));
        wait_for_file(&cluster, &format!("{name}.term"));
        assert_eq!(session.status(id), "canceling");
        // A second cancel skips the grace period.
        session.verb(id, "cancel", json!({"kill": true}));
        assert_eq!(session.wait_status(id, "canceled")["lost"], 0);
    }
}

#[test]
fn grace_period_outlasts_default_after_cancel_and_time_limit() {
    let cluster = Cluster::builder().nodes(1).pool_size(2).start();
    let session = Session::new(&cluster, "q");
    let _worker = start_worker(&cluster, "2");

    let jobs = ["default", "remote"].map(|queue| {
        let canceled = session.submit(&stubborn(&cluster, queue, &format!("{queue}-canceled"), 3600));
        let mut spec = stubborn(&cluster, queue, &format!("{queue}-late"), 3600);
        spec["timeout_s"] = json!(3);
        let late = session.submit(&spec);

        wait_for_file(&cluster, &format!("{queue}-canceled.ready"));
        session.verb(canceled, "cancel", json!({"kill": true}));
        ["canceled", "late"].iter().for_each(|name| wait_for_file(&cluster, &format!("{queue}-{name}.term")));
        (canceled, late)
    });

    stays("the commands are alive", BEYOND_DEFAULT_GRACE, || {
        jobs.iter()
            .all(|(canceled, late)| session.status(*canceled) == "canceling" && session.status(*late) == "running")
    });

    fs::write(cluster.directory().join("exit"), "").unwrap();
    for (canceled, late) in jobs {
        session.wait_status(canceled, "canceled");
        let job = session.wait_status(late, "buried");
        assert_eq!(job["fail_reason"], "time", "{job}");
        assert_eq!(job["exit_code"], 1, "{job}");
    }
}

/// Log lines make the worker renew the lease until the cluster rejects that.
#[test]
fn outcome_is_reported_after_grace_period() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = start_worker(&cluster, "1");
    let line = "trap '' TERM; while true; do echo '::raftq log alive'; sleep 0.01; done";

    let id =
        session.submit(&json!({"queue": "remote", "shell": line, "timeout_s": 1, "grace_s": 0.3, "lease_ms": HOUR_MS}));
    let job = session.wait_status(id, "buried");

    assert_eq!(job["fail_reason"], "time", "{job}");
    assert_eq!(job["lost"], 0, "{job}");
}

#[test]
fn stop_worker_waits_for_grace_period_until_second_signal() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&stubborn(&cluster, "remote", "job", 3600));
    let worker = start_worker(&cluster, "2");
    wait_for_file(&cluster, "job.ready");

    worker.terminate();
    wait_for_file(&cluster, "job.term");
    stays("the command is alive", BEYOND_DEFAULT_GRACE, || session.status(id) == "running");

    worker.end_with(Signal::SIGTERM, SETTLE);
    assert_eq!(session.wait_status(id, "queued")["lost"], 0);
}

#[test]
fn stop_leader_waits_for_grace_period() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&stubborn(&cluster, "default", "job", 3600));
    wait_for_file(&cluster, "job.ready");

    let node = cluster.node(1);
    let pid = nix::unistd::Pid::from_raw(node.pid().expect("it runs") as i32);
    nix::sys::signal::kill(pid, Signal::SIGTERM).expect("it runs");

    wait_for_file(&cluster, "job.term");
    stays("the command is alive", BEYOND_DEFAULT_GRACE, || session.status(id) == "running");
    assert!(node.terminate(SETTLE).code().is_some(), "a second signal skips the grace period");
}

#[test]
fn worker_with_max_time_begins_long_grace_period_early() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let long = session.submit(&stubborn(&cluster, "remote", "long", 3600));
    session.submit(&stubborn(&cluster, "remote", "short", 5));

    let worker =
        Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "2", "--max-time", "20s"]);
    wait_for_file(&cluster, "long.term");
    assert!(!cluster.directory().join("short.term").exists());

    assert_eq!(worker.ended(SETTLE), Some(0));
    assert!(cluster.directory().join("short.term").exists());
    assert_eq!(session.status(long), "queued");
}

#[test]
fn submit_and_edit_set_grace_period_and_time_limit_of_any_kind() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let (code, id) = Process::output(&cluster, &["submit", "--kind", "mail", "--time-limit", "90s", "--grace", "2m"]);
    assert_eq!(code, Some(0));
    let id = id.trim();
    let job = || session.job(id.parse().unwrap());
    assert_eq!(job()["ops"][0]["timeout_s"], 90);
    assert_eq!(job()["grace_s"], 120);

    assert_eq!(Process::output(&cluster, &["edit", id, "--grace", "500ms"]).0, Some(0));
    assert_eq!(job()["ops"][0]["timeout_s"], 90);
    assert_eq!(job()["grace_s"], json!(0.5));

    let (_, shown) = Process::output(&cluster, &["show", id]);
    assert!(shown.contains("grace_s"), "{shown}");
    assert!(shown.contains("timeout_s"), "{shown}");

    let (code, error) = Process::stderr(&cluster, &["submit", "--grace", "2d", "--", "true"]);
    assert_eq!(code, Some(2), "{error}");
    assert!(error.contains("--grace"), "{error}");
}

/// Each run holds a lock for as long as its processes live, so a second run fails if it overlaps with the first.
#[test]
fn evicted_worker_stops_its_earlier_run_before_it_runs_the_job_again() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "2", "--name", "w"]);
    let line = "trap '' TERM; flock --nonblock lock sh -c 'test -e ready || { sleep 1; touch ready; sleep 600; }'";
    let id =
        session.submit(&json!({"queue": "remote", "shell": line, "cwd": cluster.directory(), "lease_ms": HOUR_MS}));
    // By then, the worker has reported the process ID. A rejection of that call would also stop the command.
    wait_for_file(&cluster, "ready");

    session.post("/v1/workers/w/evict", &json!({"force": true})).ok();

    assert_eq!(session.wait_status(id, "success")["lost"], 1);
}
