//! A parameter sweep on two workers with simulated GPUs, across a failover.
//!
//! Each job appends a line to one file after it has received its devices, and another line before it releases them.
//! The order of the lines therefore shows which jobs shared a device, without relying on the cluster's own records.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use raftq_types::feature_level::FeatureLevel;

use crate::harness::{Cluster, Process, SETTLE, eventually};

const SOON: Duration = Duration::from_secs(60);
/// The GPUs per job and the number of jobs of each array, in the order of submission.
const ARRAYS: [(&str, usize); 3] = [("0.5", 12), ("1", 8), ("2", 3)];
/// Later jobs of the first array run until the leader has been killed. They fill all four devices.
const JOBS_BEFORE_FAILOVER: usize = 4;

#[test]
fn gpu_sweep_with_failover_never_oversubscribes_a_device() {
    let cluster = Cluster::builder().pool_size(0).start();
    eventually("the cluster has the newest feature level", SETTLE, || {
        (cluster.status(cluster.leader())["feature_level"] == FeatureLevel::NEWEST.0).then_some(())
    });

    let journal = cluster.directory().join("journal");
    let gate = cluster.directory().join("gate");
    fs::write(&gate, "").expect("the gate can be created");
    for (gpus, jobs) in ARRAYS {
        let indexes = format!("1-{jobs}");
        let script = job_script(gpus, &journal, &gate);
        let submit = ["submit", "--queue", "sweep", "--gpus", gpus, "--array", &indexes, "--shell", &script];
        let (code, errors) = Process::stderr(&cluster, &submit);
        assert_eq!(code, Some(0), "{errors}");
    }

    // The workers have more slots than half devices, so only the GPUs limit concurrency.
    let _workers = [("left", "0,1"), ("right", "2,3")].map(|(name, gpus)| {
        Process::start(&cluster, name, &["worker", "--name", name, "--queue", "sweep", "--slots", "6", "--gpus", gpus])
    });

    let read_journal = || fs::read_to_string(&journal).unwrap_or_default();
    eventually("all devices are in use", SOON, || (started_jobs(&read_journal()).len() >= ARRAYS[0].1).then_some(()));
    cluster.kill_leader();
    fs::remove_file(&gate).expect("the gate exists");
    let client = cluster.client();
    let mut expected: Vec<String> =
        ARRAYS.iter().flat_map(|(gpus, jobs)| (1..=*jobs).map(move |index| format!("{gpus}/{index}"))).collect();
    eventually("all jobs have succeeded", SOON, || {
        (client.list("status=success").len() == expected.len()).then_some(())
    });

    let journal = read_journal();
    let mut started = started_jobs(&journal);
    started.sort_unstable();
    expected.sort();
    assert_eq!(started, expected, "each job runs once");
    assert_eq!(peak_halves_by_device(&journal), BTreeMap::from([("0", 2), ("1", 2), ("2", 2), ("3", 2)]), "{journal}");
}

/// Returns a script that writes `start|end GPUS/INDEX DEVICES` to the journal.
fn job_script(gpus: &str, journal: &Path, gate: &Path) -> String {
    let record = |event| format!("echo {event} {gpus}/$RAFTQ_INDEX $CUDA_VISIBLE_DEVICES >> {}", journal.display());
    let is_held = format!("[ $RAFTQ_INDEX -gt {JOBS_BEFORE_FAILOVER} ] && [ -e {} ]", gate.display());
    format!("{}; while {is_held}; do sleep 0.1; done; sleep 0.2; {}", record("start"), record("end"))
}

fn started_jobs(journal: &str) -> Vec<&str> {
    journal.lines().filter_map(|line| line.strip_prefix("start ")?.split(' ').next()).collect()
}

/// Returns the highest load of each device, in half devices.
fn peak_halves_by_device(journal: &str) -> BTreeMap<&str, i32> {
    let mut loads = BTreeMap::new();
    let mut peaks = BTreeMap::new();
    for line in journal.lines() {
        let [event, job, devices] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("no devices in '{line}'") };
        let (device_count, halves) = match job.split_once('/') {
            Some(("0.5", _)) => (1, 1),
            Some(("1", _)) => (1, 2),
            Some(("2", _)) => (2, 2),
            _ => panic!("unknown job in '{line}'"),
        };
        assert_eq!(devices.split(',').count(), device_count, "{line}");
        for device in devices.split(',') {
            let load: &mut i32 = loads.entry(device).or_default();
            *load += if event == "start" { halves } else { -halves };
            let peak: &mut i32 = peaks.entry(device).or_default();
            *peak = (*peak).max(*load);
        }
    }
    peaks
}
