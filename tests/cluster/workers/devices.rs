//! Tests of GPUs as devices. The GPUs are simulated: only their IDs exist, or a script stands in for `nvidia-smi`.

use std::{fs, os::unix::fs::PermissionsExt};

use serde_json::{Value, json};

use crate::harness::{
    Cluster, Process, SETTLE, Session,
    devices::{devices_of, finish_holding_job, holding_job},
    eventually,
    logs::wait_for_log,
};

fn start_worker(cluster: &Cluster, name: &str, variables: &[(&str, &str)], flags: &[&str]) -> Process {
    Process::start_with(cluster, name, variables, &[&["worker", "--name", name, "--queue", "gpu"], flags].concat())
}

/// Installs this script as `nvidia-smi`, and returns the `PATH` that finds it.
fn install_nvidia_smi(cluster: &Cluster, script: &str) -> String {
    let program = cluster.directory().join("nvidia-smi");
    fs::write(&program, format!("#!/bin/sh\n{script}\n")).expect("the directory is writable");
    fs::set_permissions(program, fs::Permissions::from_mode(0o755)).expect("the file exists");
    format!("{}:{}", cluster.directory().display(), std::env::var("PATH").expect("PATH is set"))
}

/// Runs a job in the queue `gpu`, and returns the expansion of `text`.
fn expand(session: &Session, text: &str, mut spec: Value) -> Value {
    spec["queue"] = "gpu".into();
    spec["shell"] = format!("printf '\"%s\"' \"{text}\" > $RAFTQ_RESULT_FILE").into();
    session.wait_status(session.submit(&spec), "success")["ops"][0]["result"].clone()
}

#[test]
fn sweep_with_one_dead_gpu_succeeds_and_paused_gpu_gets_no_job() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _workers = [("left", "0-3"), ("right", "4-7")]
        .map(|(name, gpus)| start_worker(&cluster, name, &[], &["--gpus", gpus, "--slots", "8"]));

    // Filling every device shows that both workers are claiming, so the dead device will receive jobs.
    let fill = |count: usize| {
        let ids = session.submit_each(&vec![holding_job(&cluster, "gpu", json!({"gpu": 1})); count]);
        let mut devices: Vec<String> = ids.iter().map(|id| devices_of(&cluster, *id)).collect();
        devices.sort();
        (ids, devices.concat())
    };
    let (holders, devices) = fill(8);
    assert_eq!(devices, "01234567");

    let script = "echo $CUDA_VISIBLE_DEVICES > $RAFTQ_RESULT_FILE; test $CUDA_VISIBLE_DEVICES != 2";
    let flags = "submit -q gpu --array 1-40 --gpus 1 --retries 1 --backoff 10ms --shell".split(' ');
    let (code, printed) = Process::output(&cluster, &flags.chain([script]).collect::<Vec<_>>());
    assert_eq!(code, Some(0), "{printed}");

    let dead = *holders.iter().find(|id| devices_of(&cluster, **id) == "2").expect("a job holds the device");
    finish_holding_job(&cluster, dead);
    let sweep: Vec<u64> = (1..=40).map(|offset| holders[7] + offset).collect();
    eventually("the dead device fails a job", SETTLE, || (session.job(sweep[0])["attempts"] == 1).then_some(()));
    holders.iter().filter(|id| **id != dead).for_each(|id| finish_holding_job(&cluster, *id));

    for id in &sweep {
        let job = session.wait_status(*id, "success");
        assert_eq!(job["gpus"], json!([job["ops"][0]["result"].to_string()]), "{job}");
    }
    let first = session.job(sweep[0]);
    assert_eq!(first["ops"][0]["history"][0]["gpus"], json!(["2"]), "{first}");

    session.post("/v1/workers/left/pause", &json!({"gpus": ["2"]})).ok();
    let (holders, devices) = fill(7);
    assert_eq!(devices, "0134567");
    let last = session.submit(&holding_job(&cluster, "gpu", json!({"gpu": 1})));
    let freed = devices_of(&cluster, holders[0]);
    finish_holding_job(&cluster, holders[0]);
    assert_eq!(devices_of(&cluster, last), freed);
}

#[test]
fn workers_and_pool_with_the_same_gpu_take_turns() {
    let cluster = Cluster::builder().nodes(1).pool_size(2).start();
    let node = cluster.node(1);
    node.kill();
    node.start_with(&["--pool-gpus", "5"]);
    cluster.wait_ready(node);
    cluster.wait_for_newest_level();
    let session = Session::new(&cluster, "q");
    let submit = |queue| session.submit(&holding_job(&cluster, queue, json!({"gpu": 1})));
    let on_pool = submit("default");
    assert_eq!(devices_of(&cluster, on_pool), "5");

    let _worker = start_worker(&cluster, "second", &[], &["--gpus", "5,6", "--slots", "2"]);
    let [first, waiting] = ["gpu"; 2].map(submit);
    assert_eq!(devices_of(&cluster, first), "6");
    wait_for_log(&cluster, "second", "GPU 5 is in use by another worker");
    assert_eq!(session.status(waiting), "queued");
    finish_holding_job(&cluster, on_pool);
    assert_eq!(devices_of(&cluster, waiting), "5");

    let last = submit("default");
    eventually("the pool notices the worker", SETTLE, || node.log().contains("GPU 5 is in use").then_some(()));
    assert!(!cluster.directory().join(format!("devices-{last}")).exists());
    finish_holding_job(&cluster, waiting);
    assert_eq!(devices_of(&cluster, last), "5");
    finish_holding_job(&cluster, last);
    assert_eq!(session.wait_status(last, "success")["attempts"], 1);
}

#[test]
fn worker_with_auto_gpus_offers_mig_instances_and_reports_other_containers() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    // Locks on UUIDs apply to the entire machine, which other tests share.
    let [first, second] = [(); 2].map(|()| format!("MIG-{:x}", rand::random::<u64>()));
    let list =
        format!("GPU 0: A100 (UUID: GPU-1)\n  MIG 3g Device 0: (UUID: {first})\n  MIG 3g Device 1: (UUID: {second})");
    let path = install_nvidia_smi(&cluster, &format!("echo '{list}'"));
    let hardware = json!({"uuids": [second], "network_namespace": "net:[1]"});
    session.put("/v1/workers/container", &json!({"metadata": {"gpu_hardware": hardware}})).ok();

    let _worker = start_worker(&cluster, "worker", &[("PATH", &path)], &["--gpus", "auto"]);

    let spec = json!({"resources": {"gpu": 0.25}, "env": {"CUDA_DEVICE_ORDER": "FASTEST_FIRST"}});
    let expected = format!("{first} PCI_BUS_ID 0.25");
    assert_eq!(expand(&session, "$CUDA_VISIBLE_DEVICES $CUDA_DEVICE_ORDER $RAFTQ_GPUS", spec), expected);

    wait_for_log(&cluster, "worker", &format!("worker container in another container also offers {second}"));
    wait_for_log(&cluster, "worker", "ignores GPUs");
}

#[test]
fn worker_with_unusable_gpus_reports_the_cause() {
    let cluster = Cluster::of_one();
    let outside = start_worker(&cluster, "outside", &[("CUDA_VISIBLE_DEVICES", "2,3")], &["--gpus", "0,1"]);
    assert_eq!(outside.ended(SETTLE), Some(2));
    wait_for_log(&cluster, "outside", "not in the inherited list CUDA_VISIBLE_DEVICES=2,3");

    let path = install_nvidia_smi(&cluster, "echo 'Driver/library version mismatch'; exit 18");
    let _broken =
        start_worker(&cluster, "broken", &[("PATH", &path), ("CUDA_VISIBLE_DEVICES", "0")], &["--gpus", "auto"]);
    wait_for_log(&cluster, "broken", "Driver/library version mismatch");
    wait_for_log(&cluster, "broken", "found no GPU");
}

#[test]
fn worker_in_allocation_describes_the_share_and_leaves_cpu_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let cpu_job = session.submit(&json!({"queue": "gpu", "shell": "true"}));
    let allocation =
        [("SLURM_JOB_ID", "7"), ("SLURM_CPUS_PER_TASK", "64"), ("SLURM_NTASKS", "8"), ("SLURM_GPUS_ON_NODE", "2")];
    let flags = ["--gpus", "0,1", "--cores", "64", "--slots", "4", "--gpu-jobs-only"];
    let _worker = start_worker(&cluster, "worker", &allocation, &flags);

    let text = "$SLURM_CPUS_PER_TASK $SLURM_NTASKS $SLURM_GPUS_ON_NODE $OMP_NUM_THREADS";
    let gpu = json!({"gpu": 1});
    assert_eq!(expand(&session, text, json!({"resources": gpu, "needs": {"cores": 2}})), "2 1 1 2");
    assert_eq!(expand(&session, text, json!({"resources": gpu, "env": {"OMP_NUM_THREADS": "3"}})), "16 1 1 3");
    assert_eq!(session.status(cpu_job), "queued");
}
