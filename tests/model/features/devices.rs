//! The GPUs that grants name: retries, suspicion and pauses.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{Claim, Command, GpuHost, WorkerCapabilities, WorkerChange, WorkerRegistration},
    ids::JobId,
    job::{Json, Spec, Status},
    resources::{GPU, Supplies, Supply, UNIT_MILLI},
};

use crate::harness::{
    jobs::failure,
    log::{claim, spec, success},
    replica::Replica,
};

/// A worker's name and its GPUs.
type Machine = (&'static str, &'static [&'static str]);

const FIRST: Machine = ("first", &["0", "1", "2", "3"]);
const SECOND: Machine = ("second", &["4", "5", "6", "7"]);
const SMALL: Machine = ("small", &["0"]);

#[test]
fn sweep_with_one_dead_gpu_and_one_retry_succeeds_and_suspects_that_gpu() {
    let mut replica = with_machines(&[FIRST, SECOND]);
    let jobs = replica.submit_all(vec![gpu_job(); 40]);

    let mut failures = 0;
    while replica.live_jobs().next().is_some() {
        // The dead GPU fails its jobs at once, so it is offered again and again while the other jobs run.
        let mut running = Vec::new();
        while let granted @ [_, ..] = &[FIRST, SECOND].map(|machine| fill(&mut replica, machine)).concat()[..] {
            let (dead, healthy): (Vec<JobId>, Vec<JobId>) =
                granted.iter().partition(|job| gpus(&replica, **job) == ["2"]);
            failures += dead.len() as u32;
            dead.into_iter().for_each(|job| replica.call(job, failure()));
            running.extend(healthy);
        }

        assert!(!running.is_empty(), "a retry must be able to run");
        replica.reload();
        running.into_iter().for_each(|job| replica.call(job, success(None)));
    }

    assert!(jobs.iter().all(|job| replica.status(job.id) == Status::Success));
    assert!(failures > 30, "the dead GPU received only {failures} jobs");
    assert_eq!(replica.state.workers()["first"].more.suspected_devices, [("2".into(), failures)].into());
    assert!(replica.state.workers()["second"].more.suspected_devices.is_empty());
}

#[test]
fn pause_follows_the_device_of_a_host_through_restarts_and_renumbering() {
    let register_on_host = |replica: &mut Replica, (name, gpus): Machine, uuids: &[&str]| {
        let named_resources = supplies(vec![UNIT_MILLI; gpus.len()]);
        replica.accept(Command::Worker(WorkerChange::Register(Box::new(WorkerRegistration {
            id: name.into(),
            info: Json("{}".into()),
            ttl_ms: Some(60_000),
            resources: None,
            queues: Vec::new(),
            capabilities: WorkerCapabilities { named_resources, ..WorkerCapabilities::default() },
            gpu_ids: ids(gpus),
            claims: None,
            gpu_host: GpuHost::of_worker("node7", &ids(gpus), ids(uuids)),
        }))));
    };

    let mut replica = with_machines(&[]);
    let before: Machine = ("before", &["0", "1"]);
    register_on_host(&mut replica, before, &["GPU-a", "GPU-b"]);
    replica.accept(pause(("before", &["1"]), true));
    replica.accept(Command::Worker(WorkerChange::Remove { id: "before".into() }));
    replica.reload();

    replica.submit_all(vec![gpu_job(); 2]);
    let unregistered = Claim { host: "node7".into(), ..offer(&replica, ("after", &["0", "1"])) };
    let granted: Vec<JobId> = replica.claim(unregistered).iter().map(|grant| grant.job).collect();
    assert_eq!(granted.iter().flat_map(|job| gpus(&replica, *job)).collect::<Vec<_>>(), ["0"]);

    register_on_host(&mut replica, ("renumbered", &["0", "1"]), &["GPU-b", "GPU-c"]);
    register_on_host(&mut replica, ("without_driver", &["0", "1"]), &[]);
    let paused = |replica: &Replica, worker| ["0", "1"].map(|id| replica.state.is_device_paused(worker, id));
    assert_eq!([paused(&replica, "renumbered"), paused(&replica, "without_driver")], [[true, false], [false, true]]);
    replica.accept(pause(("renumbered", &["0"]), false));
    assert!(!replica.state.has_paused_devices());
}

#[test]
fn retry_returns_to_its_gpu_once_no_other_remains() {
    let removals = [
        Command::Worker(WorkerChange::Remove { id: "second".into() }),
        Command::PauseWorker { id: "second".into(), paused: true },
        pause(SECOND, true),
    ];

    for removal in removals {
        let mut replica = with_machines(&[SMALL, SECOND]);
        let job = replica.submit(gpu_job());
        fill(&mut replica, SMALL);
        replica.call(job, failure());

        assert_eq!(fill(&mut replica, SMALL), []);

        replica.accept(removal);
        assert_eq!(fill(&mut replica, SMALL), [job]);

        replica.call(job, success(None));
        assert!(replica.state.workers()["small"].more.suspected_devices.is_empty(), "the GPU works after all");
    }
}

#[test]
fn paused_gpu_keeps_its_job_and_receives_no_other_until_it_resumes() {
    let mut replica = with_machines(&[SMALL]);
    let [running, waiting] = [(); 2].map(|()| replica.submit(gpu_job()));
    assert_eq!(fill(&mut replica, SMALL), [running]);

    replica.accept(pause(SMALL, true));
    replica.call(running, success(None));
    replica.accept(Command::Worker(WorkerChange::Remove { id: "small".into() }));
    replica.reload();
    replica.accept(register(SMALL));
    assert_eq!(fill(&mut replica, SMALL), []);

    replica.accept(pause(SMALL, false));
    assert_eq!(fill(&mut replica, SMALL), [waiting]);
}

#[test]
fn pause_unknown_gpu_is_rejected() {
    let mut replica = with_machines(&[SMALL]);
    for machine in [("small", SECOND.1), ("small", &[]), SECOND] {
        assert!(matches!(replica.run(pause(machine, true)), CommandResponse::Refused(_)), "{machine:?}");
    }
}

#[test]
fn claim_for_gpu_jobs_only_leaves_other_jobs() {
    let mut replica = with_machines(&[SMALL]);
    replica.submit(spec());
    let with_gpu = replica.submit(gpu_job());
    let granted = replica.claim(Claim { gpu_jobs_only: true, ..offer(&replica, SMALL) });
    assert_eq!(granted.iter().map(|grant| grant.job).collect::<Vec<_>>(), [with_gpu]);
}

fn with_machines(machines: &[Machine]) -> Replica {
    let mut replica = Replica::new();
    machines.iter().for_each(|machine| replica.accept(register(*machine)));
    replica
}

fn gpu_job() -> Spec {
    let mut spec = Spec { resources: [(GPU.into(), UNIT_MILLI)].into(), ..spec() };
    spec.policy.retries = 1;
    spec.policy.backoff_base_ms = 0;
    spec
}

fn register((name, gpus): Machine) -> Command {
    let named_resources = supplies(vec![UNIT_MILLI; gpus.len()]);
    Command::Worker(WorkerChange::Register(Box::new(WorkerRegistration {
        id: name.into(),
        info: Json("{}".into()),
        ttl_ms: Some(60_000),
        resources: None,
        queues: Vec::new(),
        capabilities: WorkerCapabilities { named_resources, ..WorkerCapabilities::default() },
        gpu_ids: ids(gpus),
        claims: None,
        gpu_host: None,
    })))
}

fn pause((name, gpus): Machine, paused: bool) -> Command {
    Command::PauseDevices { worker: name.into(), gpus: ids(gpus), paused }
}

/// Offers the machine's unused GPUs.
fn offer(replica: &Replica, (name, devices): Machine) -> Claim {
    let used: Vec<&str> = replica.state.jobs_leased_by(name).flat_map(|job| gpus(replica, job)).collect();
    let free = devices.iter().map(|id| if used.contains(id) { 0 } else { UNIT_MILLI }).collect();
    Claim { worker: name.into(), max: 8, named_resources: supplies(free), gpu_ids: ids(devices), ..claim(true) }
}

fn fill(replica: &mut Replica, machine: Machine) -> Vec<JobId> {
    replica.claim(offer(replica, machine)).iter().map(|grant| grant.job).collect()
}

fn gpus(replica: &Replica, job: JobId) -> Vec<&str> {
    replica.job(job).lease().expect("the job is running").gpus.iter().map(|id| &**id).collect()
}

fn supplies(free: Vec<u64>) -> Supplies {
    Supplies([(GPU.into(), Supply::Devices(free))].into())
}

fn ids(gpus: &[&str]) -> Vec<Arc<str>> {
    gpus.iter().map(|id| Arc::from(*id)).collect()
}
