//! Tests of worker shapes, and of what the autoscaler requests from a Slurm whose commands a script mocks.

use std::{fs, os::unix::fs::symlink, time::Duration};

use nix::sys::signal::Signal;
use serde_json::json;

use crate::harness::{
    Cluster, Process, Session,
    autoscaler::{started_workers, wait_explanation},
    eventually,
};

const SOON: Duration = Duration::from_secs(30);

/// Starts `raftq runners` with the mock, which keeps its files in the cluster's directory.
fn start_runners(cluster: &Cluster, flags: &[&str]) -> Process {
    let directory = cluster.directory();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/workers/autoscaler/slurm");
    for name in ["sinfo", "squeue", "sbatch", "scancel"] {
        symlink(script, directory.join(name)).expect("the directory is writable");
    }
    let path = format!("{}:{}", directory.display(), std::env::var("PATH").expect("PATH is set"));
    let arguments = [&["runners", "--via", "slurm", "--single-machine", "-q", "etl", "--every", "1s"], flags].concat();
    Process::start_with(cluster, "runners", &[("PATH", &path)], &arguments)
}

/// Returns the arguments of each call of `sbatch`.
fn submissions(cluster: &Cluster) -> Vec<String> {
    fs::read_to_string(cluster.directory().join("submitted")).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn wait_for_status(session: &Session, job: u64, text: &str) {
    eventually(&format!("the status has `{text}`"), SOON, || {
        wait_explanation(session, job).contains(text).then_some(())
    });
}

#[test]
fn autoscale_with_shape_packs_jobs_and_keeps_cpu_workers_off_gpus() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "etl");
    let ids = session.submit_each(&vec![json!({"queue": "etl", "shell": "true", "needs": {"cores": 1}}); 1000]);
    session.submit_each(&vec![json!({"queue": "etl", "shell": "true", "resources": {"gpu": 0.25}}); 8]);

    let _runners = start_runners(&cluster, &["--shape", "cores=64,option=--exclusive", "--", "--gres=gpu:a100:1"]);
    wait_for_status(&session, ids[0], "18 waiting for a machine");

    let submitted = submissions(&cluster);
    let [cpu, gpu] = &submitted[..] else { panic!("{submitted:?}") };
    for (line, parts) in [
        (cpu, ["--cpus-per-task=64 ", "--partition=long ", "--exclusive ", "--array=1-16 "]),
        (gpu, ["--cpus-per-task=4 ", "--partition=gpu ", "--gres=gpu:a100:1 ", "--array=1-2 "]),
    ] {
        assert!(parts.iter().all(|part| line.contains(part)), "{line}");
    }
    assert!(!cpu.contains("--gres"), "{submitted:?}");
    assert!(!gpu.contains("--exclusive"), "{submitted:?}");
}

#[test]
fn autoscale_in_hidden_partition_with_time_limit_shortens_workers_and_respects_max() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "etl");
    let ids = session.submit_each(&vec![json!({"queue": "etl", "shell": "true"}); 21]);

    let _runners = start_runners(&cluster, &["--max", "10", "--", "--partition=lab"]);
    wait_for_status(&session, ids[0], "10 waiting for a machine (QOSGrpCpuLimit)");
    wait_for_status(&session, ids[0], "at most 360 min in partition lab (QOSMaxWallDurationPerJobLimit)");

    let submitted = submissions(&cluster);
    assert!(
        matches!(&submitted[..], [long, short] if long.contains("--time=720 ") && short.contains("--time=360 ")),
        "{submitted:?}"
    );
    assert_eq!(fs::read_to_string(cluster.directory().join("entries")).expect("the file exists").lines().count(), 10);
}

#[test]
fn autoscale_locally_with_shape_runs_jobs_together_after_setup() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "etl");
    // Each job finishes only after the other has started.
    let script = "touch $A-$B-$RAFTQ_JOB_ID; until [ $(ls one-two-* | wc -l) = 2 ]; do sleep 0.02; done";
    let ids = session.submit_each(&vec![json!({"queue": "etl", "shell": script, "cwd": cluster.directory()}); 2]);
    let shape = "cores=1,slots=2,ram=256M,setup=export B=two";
    let flags = ["runners", "--via", "local", "-q", "etl", "--setup", "export A=one", "--shape", shape];

    let runners = Process::start(&cluster, "runners", &flags);

    for id in ids {
        session.wait_status(id, "success");
    }
    eventually("one worker is registered", SOON, || (started_workers(&session).len() == 1).then_some(()));
    assert_eq!(runners.end_with(Signal::SIGTERM, SOON), Some(0));
}
