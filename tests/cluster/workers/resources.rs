//! Tests of named resources on remote workers and in the pool. The GPUs are simulated: only their IDs exist.

use std::path::Path;

use serde_json::{Value, json};

use crate::harness::{
    Cluster, Process, SETTLE, Session,
    devices::{devices_of, finish_holding_job, holding_job},
    eventually,
};

/// Starts a worker for the queue `gpu`. The worker's own device list selects CUDA on any hardware.
fn start_worker(cluster: &Cluster, flags: &[&str]) -> Process {
    let arguments = [&["worker", "--queue", "gpu", "--slots", "8"], flags].concat();
    Process::start_with(cluster, "worker", &[("CUDA_VISIBLE_DEVICES", "4,6")], &arguments)
}

fn wait_for_file(path: &Path) {
    eventually(&format!("{} exists", path.display()), SETTLE, || path.exists().then_some(()));
}

/// Checks how a worker with the GPUs 4 and 6 and eight slots assigns its devices.
fn check_device_assignment(cluster: &Cluster, queue: &str) {
    cluster.wait_for_newest_level();
    let session = Session::new(cluster, "q");
    let submit = |resources: Value| session.submit(&holding_job(cluster, queue, resources));
    let running = [0.5, 0.5, 1.0].map(|gpus| submit(json!({"gpu": gpus})));
    assert_eq!(running.map(|id| devices_of(cluster, id)), ["4", "4", "6"]);

    let plain = submit(json!({}));
    assert_eq!(devices_of(cluster, plain), "");
    let both = submit(json!({"gpu": 2}));
    for id in running {
        assert_eq!(session.status(both), "queued");
        finish_holding_job(cluster, id);
        session.wait_status(id, "success");
    }
    assert_eq!(devices_of(cluster, both), "4,6");
}

#[test]
fn worker_with_auto_gpus_packs_fractions_within_its_own_devices() {
    let cluster = Cluster::of_one();
    let _worker = start_worker(&cluster, &["--gpus", "auto"]);
    check_device_assignment(&cluster, "gpu");
}

#[test]
fn pool_with_gpus_packs_fractions_within_its_devices() {
    let cluster = Cluster::builder().nodes(1).pool_size(8).start();
    let node = cluster.node(1);
    node.kill();
    node.set_shell_prelude("export CUDA_VISIBLE_DEVICES=0,4,6");
    node.start_with(&["--pool-gpus", "4,6"]);
    cluster.wait_ready(node);
    check_device_assignment(&cluster, "default");
}

#[test]
fn cancel_gpu_job_withholds_its_device_until_the_command_exits() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = start_worker(&cluster, &["--gpus", "4", "--lease", "3s"]);
    let submit = |line: &str| {
        session.submit(&json!({"queue": "gpu", "shell": line, "cwd": cluster.directory(), "resources": {"gpu": 1}}))
    };
    let slow = submit("trap 'sleep 1; exit' TERM; echo $$ > pid; touch ready; while true; do sleep 0.02; done");
    wait_for_file(&cluster.directory().join("ready"));

    let next = submit("! kill -0 $(cat pid)");
    assert_eq!(Process::output(&cluster, &["cancel", "--kill", &slow.to_string()]).0, Some(0));

    assert_eq!(session.wait_status(next, "success")["attempts"], 1);
}

#[test]
fn worker_with_amount_and_label_limits_only_the_amount() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = start_worker(&cluster, &["--resource", "io=2", "--resource", "avx512"]);
    let submit = |resources: Value| session.submit(&holding_job(&cluster, "gpu", resources));

    let [first, second, third] = [(); 3].map(|()| submit(json!({"io": 1, "avx512": 1})));
    assert_eq!([first, second].map(|id| devices_of(&cluster, id)), ["4,6", "4,6"]);
    assert_eq!(session.status(third), "queued");

    finish_holding_job(&cluster, first);
    session.wait_status(third, "running");
}

#[test]
fn exit_when_idle_first_runs_jobs_that_waited_for_a_device() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&vec![json!({"queue": "gpu", "shell": "true", "resources": {"gpu": 1}}); 3]);
    assert_eq!(start_worker(&cluster, &["--gpus", "4", "--exit-when-idle"]).ended(SETTLE), Some(0));
    assert!(ids.iter().all(|id| session.status(*id) == "success"));
}

#[test]
fn worker_with_invalid_resource_flags_exits_with_usage_error() {
    let cluster = Cluster::of_one();
    for (flag, value, expected) in [
        ("--gpus", "0,0", "listed twice"),
        ("--resource", "gpu=2", "--gpus"),
        ("--resource", "io=1,io=2", "each name once"),
        ("--pass-env", "A=1", "name of an environment variable"),
    ] {
        let (code, stderr) = Process::stderr(&cluster, &["worker", flag, value]);
        assert_eq!(code, Some(2), "{flag} {value}: {stderr}");
        assert!(stderr.contains(expected), "{flag} {value}: {stderr}");
    }
}
