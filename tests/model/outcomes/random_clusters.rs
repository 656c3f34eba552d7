//! Random workloads on clusters whose workers come and go.

use raftq_types::{
    command::{Command, PolicyChange, WorkerChange},
    feature_level::FeatureLevel,
    ids::Priority,
    job::{Needs, StartTime},
    resources::{GPU, Supplies, Supply},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    cluster::{Cluster, POOL, Task, Worker},
    random::{for_each_seed, pick},
};

const EVENTS: usize = 80;
const NAMES: [&str; 4] = ["a", "b", "c", POOL];
const QUEUES: [&str; 2] = ["default", "other"];
const LIMIT_GROUPS: [&str; 3] = ["db", "smtp", "api"];

#[test]
fn run_random_cluster_starts_every_job_that_fits_an_idle_worker() {
    for_each_seed(20, |seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let machines = NAMES.map(|name| machine(name, random));
        let mut cluster = Cluster::at(FeatureLevel::NEWEST);
        cluster.replica.checks_every_entry = false;
        cluster.define_limit("db", "1");
        cluster.define_limit("smtp", "2/20s");
        cluster.define_limit("api", "2 3/10s");
        let hold_impossible = Some(random.random());
        cluster.replica.accept(Command::Policy(PolicyChange { hold_impossible, ..PolicyChange::default() }));

        for _ in 0..EVENTS {
            event(&mut cluster, &machines, random);
            let ms = if random.random_bool(0.02) { 400_000 } else { pick(random, &[0, 1_000, 3_000, 10_000]) };
            run_for(&mut cluster, ms);
            cluster.check_wait_reasons();
        }

        finish_all_jobs(&mut cluster);
    });
}

fn run_for(cluster: &mut Cluster, ms: u64) {
    if let Err(starvation) = cluster.run_for(ms) {
        let reasons = cluster.replica.state.wait_reasons(starvation.job);
        let reserved: Vec<_> = cluster.replica.live_jobs().filter(|job| job.reservation().is_some()).collect();
        panic!("{starvation:?}: {reasons:?}, {:?}\nreserved: {reserved:?}", cluster.replica.job(starvation.job));
    }
}

fn event(cluster: &mut Cluster, machines: &[Worker], random: &mut StdRng) {
    let machine = pick(random, machines);
    let name = &*machine.claim.worker.clone();
    let is_up = cluster.worker(name).is_some_and(|worker| worker.left_at.is_none());

    match random.random_range(0..20) {
        0..4 => cluster.start_worker(machine),
        4 | 5 if is_up => cluster.stop_worker(name),
        6 if is_up && name != POOL => {
            cluster.crash_worker(name);
            if random.random() {
                cluster.replica.accept(Command::Worker(WorkerChange::Evict { id: name.into(), force: true }));
                cluster.paused_workers.remove(name);
            }
        }
        7 | 8 if is_up && name != POOL => cluster.pause_worker(name, random.random_bool(0.4)),
        9 => cluster.pause_queue(pick(random, &QUEUES), random.random_bool(0.3)),
        10 => cluster.replica.accept(Command::Fair { queue: pick(random, &QUEUES).into(), fair: random.random() }),
        11 | 12 => cluster.replica.reload(),
        _ => {
            for _ in 0..random.random_range(1..4) {
                cluster.submit(1, &task(random));
            }
        }
    }
}

/// Adds a worker that has everything. Every job must then succeed or fail, and no job can wait forever.
fn finish_all_jobs(cluster: &mut Cluster) {
    for name in cluster.paused_workers.clone() {
        cluster.pause_worker(&name, false);
    }
    QUEUES.into_iter().for_each(|queue| cluster.pause_queue(queue, false));

    let supplies = Supplies(all_supplies(4).into_iter().map(|(name, supply)| (name.into(), supply)).collect());
    let mut last = Worker { programs: vec!["sh", "ffmpeg"], ..Worker::named("last", &QUEUES, 8, 16_000) };
    last.claim.named_resources = supplies;
    cluster.start_worker(last);

    run_for(cluster, 900_000);
    let waiting = cluster.replica.live_jobs().filter(|job| !job.has_failed());
    let waiting: Vec<_> = waiting.map(|job| (job, cluster.replica.state.wait_reasons(job.id))).collect();
    assert!(waiting.is_empty(), "these jobs wait forever: {waiting:?}");
    cluster.replica.reload();
}

fn all_supplies(gpus: usize) -> [(&'static str, Supply); 3] {
    [(GPU, Supply::Devices(vec![1_000; gpus])), ("io", Supply::Amount(3_000)), ("avx512", Supply::Label)]
}

fn machine(name: &str, random: &mut StdRng) -> Worker {
    let supplies = all_supplies(random.random_range(1..4)).into_iter().filter(|_| random.random());
    let supplies = Supplies(supplies.map(|(name, supply)| (name.into(), supply)).collect());
    let queues = pick(random, &[&QUEUES[..], &QUEUES[..], &QUEUES[..1], &QUEUES[1..]]);
    let mut worker = Worker::named(name, queues, random.random_range(1..5), pick(random, &[1_000, 1_500, 4_000]));
    worker.programs = pick(random, &[&["sh"][..], &["sh", "ffmpeg"]]).to_vec();
    worker.claim.named_resources = supplies;
    worker.claim.largest_first = random.random_bool(0.3);
    worker
}

fn task(random: &mut StdRng) -> Task {
    let mut task =
        Task::command(pick(random, &QUEUES), pick(random, &["sh", "sh", "sh", "ffmpeg", "ffmpeg", "mistyped"]));
    task.run_ms = pick(random, &[1_000, 5_000, 20_000]);
    let spec = &mut task.spec;

    spec.priority = Some(Priority(random.random_range(-1..2)));
    spec.tenant = Some(pick(random, &["acme", "globex", "initech"]).into());
    spec.needs = Some(Needs { ram_mb: pick(random, &[0, 0, 300, 700, 1_000, 3_000]), ..Needs::default() });
    spec.when = pick(random, &[StartTime::Now, StartTime::Now, StartTime::Delay(7_000)]);

    let limits = LIMIT_GROUPS.into_iter().filter(|_| random.random_bool(0.15));
    spec.limits = limits.map(|name| (name.into(), None)).collect();

    let requests = [(GPU, pick(random, &[250, 500, 700, 1_000, 2_000])), ("io", 2_000), ("avx512", 1_000)];
    let requests = requests.into_iter().filter(|_| random.random_bool(0.2));
    spec.resources = requests.map(|(name, milli)| (name.into(), milli)).collect();
    if random.random_bool(0.15) { task.exceeding_memory() } else { task }
}
