//! A job that needs several GPUs starts within a bounded time, and reserves only what it needs.

use raftq_types::{command::Command, feature_level::FeatureLevel, ids::JobId};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    cluster::{Cluster, Task, Worker},
    levels::{assert_holds_only_now, assert_holds_only_now_for_seeds, require},
    random::pick,
};

/// Almost a day. A simulated worker does not renew its leases, which last one day.
const DAY_S: u64 = 86_000;

/// Returns a cluster whose GPUs run staggered low-priority jobs from an ample backlog.
fn busy_cluster(level: FeatureLevel, workers: usize, task: &Task) -> Cluster {
    let mut cluster = Cluster::new(level, vec![Worker::new(&["g"], 8).cores(8).gpus(4); workers]);
    let task = task.clone().priority(1).cores(1).gpus(1).tenant("low");
    for _ in 0..4 * workers {
        cluster.submit(1, &task);
        cluster.run_for_s(task.run_ms / 4_000 / workers as u64 - 1);
    }
    cluster.submit(100, &task);
    cluster
}

fn submit_urgent(cluster: &mut Cluster) -> JobId {
    cluster.submit(1, &Task::new("g", 10).priority(-1).cores(4).gpus(4))
}

#[test]
fn urgent_four_gpu_job_starts_within_one_job_length_without_delaying_a_cpu_job() {
    for (length_s, declared_s) in [(80, 80), (80, 0), (DAY_S, DAY_S), (DAY_S, 0)] {
        assert_holds_only_now(|level| {
            let mut cluster = busy_cluster(level, 1, &Task::new("g", length_s).declares_s(declared_s));
            let urgent = submit_urgent(&mut cluster);
            let since = cluster.now();
            for _ in 0..3 {
                cluster.run_for_s(length_s / 4);
                let cpu = cluster.submit(1, &Task::new("g", DAY_S).priority(1).cores(1));
                require(cluster.wait_s(cpu, 0) == Some(0), || "a CPU job waits next to free cores".into())?;
            }
            cluster.wait_s(urgent, length_s);
            let waited_s = cluster.started_at(urgent).map(|at| (at - since) / 1_000);
            require(waited_s.is_some_and(|s| s * 10 <= length_s * 11), || format!("the job waited for {waited_s:?} s"))
        });
    }
}

#[test]
fn large_job_in_random_cluster_starts_within_a_bounded_time() {
    const LONGEST_S: u64 = 300;
    assert_holds_only_now_for_seeds(16, |level, seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let gpus = pick(random, &[4, 8]);
        let worker = Worker::new(&["g", "other"], 32).cores(64).gpus(gpus);
        let mut cluster = Cluster::new(level, vec![worker; random.random_range(1..4)]);
        cluster.define_limit("license", "3");

        let priority = pick(random, &[0, -1]);
        let needs_license = random.random_bool(0.3);
        let mut submit_small = |cluster: &mut Cluster, count| {
            for _ in 0..count {
                let run_s = random.random_range(LONGEST_S / 2..LONGEST_S);
                let task = Task::new(pick(random, &["g", "other"]), run_s).cores(pick(random, &[1, 1, 3]));
                // Some jobs overrun the time that they declare.
                let task = task.declares_s(pick(random, &[0, run_s, run_s, run_s / 2]));
                let task = task.gpus_milli(pick(random, &[250, 500, 1_000, 1_000, 2_000]));
                cluster.submit(5, &if random.random_bool(0.2) { task.limit("license") } else { task });
            }
        };

        let large = Task::new("g", 10).priority(priority).cores(8).gpus(if seed % 4 == 0 { 4 } else { gpus as u64 });
        let mut large = if needs_license { large.limit("license") } else { large };
        large.spec.when = raftq_types::job::StartTime::Delay(200_000);
        let job = cluster.submit(1, &large);
        submit_small(&mut cluster, 80);

        // The job can wait for a license, then for the jobs that run, and then for a backfilled job that overruns.
        let patience_s = if priority < 0 { 0 } else { 60 };
        let bound_s = 200 + patience_s + LONGEST_S * u64::from(needs_license) + LONGEST_S * 3 / 2;
        require(cluster.wait_s(job, bound_s).is_some(), || format!("the job has waited for {bound_s} s"))
    });
}

#[test]
fn job_that_ends_in_time_backfills_reserved_gpus() {
    let mut cluster = busy_cluster(FeatureLevel::NEWEST, 1, &Task::new("g", 400).declares_s(400));
    let urgent = submit_urgent(&mut cluster);
    let filler = |run_s, tenant| Task::new("g", run_s).priority(2).gpus(1).tenant(tenant);

    cluster.submit(5, &filler(1, "undeclared"));
    cluster.submit(5, &filler(500, "long").declares_s(500));
    cluster.submit(50, &filler(90, "short").declares_s(90));

    assert_eq!(cluster.wait_s(urgent, 400), Some(301));
    assert_eq!(["undeclared", "long", "short"].map(|tenant| cluster.count(tenant, |_| true)), [0, 0, 6]);
}

#[test]
fn job_that_shares_a_limit_with_the_urgent_job_cannot_end_its_reservation() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["g"], 8).gpus(4)]);
    cluster.define_limit("nfs", "2");
    cluster.submit(1, &Task::new("g", 400).declares_s(400).priority(1).gpus(1).limit("nfs"));
    cluster.run_for_s(1);

    let urgent = cluster.submit(1, &Task::new("g", 10).priority(-1).gpus(4).limit("nfs"));
    cluster.submit(3, &Task::new("g", 100).declares_s(100).priority(1).limit("nfs"));
    cluster.submit(3, &Task::new("g", 3_600).declares_s(3_600).priority(1).gpus(1));

    assert_eq!(cluster.wait_s(urgent, 1_000), Some(399));
}

#[test]
fn backfilled_job_that_overruns_is_not_stopped_and_ends_backfilling() {
    let mut cluster = busy_cluster(FeatureLevel::NEWEST, 1, &Task::new("g", 400).declares_s(400));
    let urgent = submit_urgent(&mut cluster);
    cluster.submit(50, &Task::new("g", 600).declares_s(250).priority(2).gpus(1).tenant("liar"));
    assert_eq!(cluster.wait_s(urgent, 1_000), Some(604));
    assert_eq!(cluster.count("liar", |_| true), 1);
}

#[test]
fn urgent_job_drains_only_one_of_several_workers() {
    let mut cluster = busy_cluster(FeatureLevel::NEWEST, 3, &Task::new("g", 1_200));
    let urgent = submit_urgent(&mut cluster);
    while cluster.wait_s(urgent, 50).is_none() {
        assert!(cluster.workers.iter().filter(|worker| worker.running() < 4).count() <= 1);
        assert!(cluster.now() < 2_500_000, "the job starves");
    }
}

#[test]
fn reservation_moves_to_the_worker_that_is_free_sooner() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, vec![Worker::new(&["g"], 8).cores(8).gpus(4); 2]);
    let low = |run_s| Task::new("g", run_s).declares_s(run_s).priority(1).gpus(1);
    [DAY_S, DAY_S, DAY_S, 10, 20, 30, 40, 50].iter().for_each(|run_s| _ = cluster.submit(1, &low(*run_s)));
    cluster.run_for_s(1);

    cluster.submit(50, &low(DAY_S));
    let urgent = submit_urgent(&mut cluster);

    assert_eq!(cluster.wait_s(urgent, 100), Some(49));
    assert_eq!(cluster.workers[0].running(), 4);
}

#[test]
fn reservation_on_a_worker_that_is_paused_or_dies_moves_to_another_worker() {
    let remove: [fn(&mut Cluster); 2] = [
        |cluster| cluster.replica.accept(Command::PauseWorker { id: "w0".into(), paused: true }),
        |cluster| cluster.silence_worker("w0"),
    ];

    for remove in remove {
        let mut cluster = busy_cluster(FeatureLevel::NEWEST, 2, &Task::new("g", 800).declares_s(800));
        let urgent = submit_urgent(&mut cluster);
        cluster.run_for_s(20);
        let reservation = cluster.replica.job(urgent).reservation();
        assert_eq!(reservation.and_then(|reserved| reserved.worker.as_deref()), Some("w0"));

        remove(&mut cluster);
        assert!(cluster.wait_s(urgent, 60 + 800).is_some());
        assert_eq!(cluster.starts.iter().find(|start| start.job == urgent).map(|start| start.worker), Some(1));
    }
}

#[test]
fn worker_with_a_paused_gpu_is_not_drained_for_a_job_that_needs_all_gpus() {
    let mut cluster = busy_cluster(FeatureLevel::NEWEST, 1, &Task::new("g", 400));
    cluster.register(0);
    cluster.replica.accept(Command::PauseDevices { worker: "w0".into(), gpus: vec!["3".into()], paused: true });
    let urgent = submit_urgent(&mut cluster);
    assert_eq!(cluster.wait_s(urgent, 800), None);
    assert_eq!(cluster.workers[0].running(), 3);
}

#[test]
fn largest_first_prefers_the_job_with_most_gpus() {
    assert_holds_only_now(|level| {
        let mut worker = Worker::new(&["g"], 8).cores(8).gpus(4);
        worker.claim.largest_first = true;
        let mut cluster = Cluster::new(level, [worker]);
        cluster.submit(4, &Task::new("g", 10).cores(8).gpus(1));
        let large = cluster.submit(1, &Task::new("g", 10).priority(1).cores(1).gpus(4));
        require(cluster.wait_s(large, 0) == Some(0), || "smaller jobs run first".into())
    });
}

#[test]
fn fraction_of_a_gpu_runs_beside_a_reservation_that_leaves_a_whole_gpu() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["g"], 8).cores(2).gpus(2)]);
    cluster.submit(1, &Task::new("g", 100).cores(1));
    cluster.run_for_s(1);
    let urgent = cluster.submit(1, &Task::new("g", 10).priority(-1).cores(2).gpus(1));
    cluster.submit(3, &Task::new("g", 1_000).gpus_milli(500).tenant("half"));
    assert_eq!(cluster.wait_s(urgent, 200), Some(99));
    assert_eq!(cluster.count("half", |_| true), 2);
}
