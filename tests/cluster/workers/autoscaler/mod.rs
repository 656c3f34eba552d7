//! Tests of `raftq runners`, which starts workers locally, through a real Slurm, or through mock commands.

mod lsf;
mod shapes;
mod slurm;

use std::{collections::BTreeSet, fs, time::Duration};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{Cluster, Process, World, eventually};

const SOON: Duration = Duration::from_secs(30);

/// Returns the explanation that `raftq why` gives for a job.
fn why(world: &World, id: u64) -> String {
    world.get(&format!("/v1/jobs/{id}/why")).ok()["why"].to_string()
}

/// Returns the names of the workers that `raftq runners` has started.
fn started(world: &World) -> BTreeSet<String> {
    let answer = world.get("/v1/workers").ok();
    let workers = answer["workers"].as_array().expect("a list").iter();
    let names = workers.filter_map(|worker| worker["id"].as_str().filter(|id| id.starts_with("raftq-")));
    names.map(str::to_owned).collect()
}

/// Revokes the lease of a killed autoscaler, which would otherwise remain valid for another minute.
fn free_duty(cluster: &Cluster, world: &World) {
    let held = world.get("/v1/jobs?queue=raftq-runners&status=running&fields=ops").ok();
    for job in held["jobs"].as_array().expect("a list") {
        let worker = job["ops"][0]["worker"].as_str().expect("a running job has a worker");
        let (code, printed) = Process::output(cluster, &["workers", "--forget", worker, "--force"]);
        assert_eq!(code, Some(0), "{printed}");
    }
}

fn local(cluster: &Cluster, name: &str) -> Process {
    Process::start(cluster, name, &["runners", "--via", "local", "-q", "etl", "--max", "2", "--every", "1s"])
}

fn wait_for_log(cluster: &Cluster, name: &str, text: &str) {
    let log = cluster.directory().join(format!("{name}.log"));
    let has_logged = || fs::read_to_string(&log).unwrap_or_default().contains(text).then_some(());
    eventually(&format!("{name} says `{text}`"), SOON, has_logged);
}

fn jobs(shell: &str, count: usize) -> Vec<Value> {
    vec![json!({"queue": "etl", "shell": shell}); count]
}

#[test]
fn autoscale_locally_starts_workers_and_survives_failover() {
    let cluster = Cluster::start();
    let world = World::new(&cluster, "etl");
    let runners = local(&cluster, "runners");
    wait_for_log(&cluster, "runners", "starting workers on demand");
    assert_eq!(started(&world), BTreeSet::new());
    for id in world.submit_each(&jobs("sleep 0.1", 5)) {
        world.wait_status(id, "success");
    }
    cluster.kill_leader();
    let ids = world.submit_each(&jobs("sleep 300", 4));
    let running = || ids.iter().filter(|id| world.status(**id) == "running").count();
    eventually("a job runs under the next leader", SOON, || (running() > 0).then_some(()));
    assert!(started(&world).len() <= 2, "{:?}", started(&world));
    assert_eq!(runners.end_with(Signal::SIGTERM, SOON), Some(0));
    assert_eq!((running(), started(&world)), (0, BTreeSet::new()), "its workers have given their jobs back");
}

#[test]
fn standby_autoscaler_takes_over_after_crash() {
    let cluster = Cluster::of_one();
    let world = World::new(&cluster, "etl");
    let first = local(&cluster, "first");
    wait_for_log(&cluster, "first", "starting workers on demand");
    let second = local(&cluster, "second");
    wait_for_log(&cluster, "second", "standing by");
    let ids = world.submit_each(&jobs("sleep 300", 4));
    eventually("a job runs", SOON, || ids.iter().any(|id| world.status(*id) == "running").then_some(()));
    let before = started(&world);

    // Kill the first autoscaler. Its workers keep running and count toward the second autoscaler's limit.
    drop(first);
    free_duty(&cluster, &world);
    wait_for_log(&cluster, "second", "starting workers on demand");
    assert!(started(&world).is_superset(&before));
    eventually("two in all, if the machine has room for them", SOON, || {
        let machine = std::thread::available_parallelism().map_or(1, usize::from).min(2);
        (started(&world).len() == machine).then_some(())
    });
    assert_eq!(second.end_with(Signal::SIGTERM, SOON), Some(0));
    assert_eq!(started(&world), BTreeSet::new());
}
