//! A limit group's slot goes to the most urgent job that an available worker can run, and a job with several limit
//! groups does not starve.

use raftq_types::{command::Command, feature_level::FeatureLevel, job::Status};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    cluster::{Cluster, Task, Worker},
    levels::{assert_holds_only_now, assert_holds_only_now_for_seeds, require},
    random::pick,
};

#[test]
fn slot_in_random_cluster_never_goes_to_a_lower_priority_than_an_available_worker_could_run() {
    assert_holds_only_now_for_seeds(12, |level, seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let queues = ["a", "b", "c"];
        let kinds = ["exec", "etl"];
        // Each worker has more slots than the group, so it is always available.
        let workers = queues.iter().flat_map(|queue| kinds.map(|kind| Worker::new(&[queue], 4).kinds(&[kind])));
        let mut cluster = Cluster::new(level, workers);
        cluster.make_fair("b");
        cluster.define_limit("db", pick(random, &["1", "3", "1/2s", "3/5s"]));

        for _ in 0..25 {
            let task = Task::new(pick(random, &queues), random.random_range(1..4)).kind(pick(random, &kinds));
            let task = task.priority(random.random_range(0..3)).tenant(pick(random, &["ann", "bob"])).limit("db");
            cluster.submit(random.random_range(1..6), &task);
            let first = cluster.starts.len();
            cluster.run_for_s(2);

            let waiting = cluster.replica.live_jobs().filter(|job| job.status() == Status::Queued);
            let most_urgent = waiting.map(|job| job.priority()).min();
            let least_urgent = cluster.starts[first..].iter().filter_map(|start| start.spec.priority).max();
            let is_inverted = most_urgent.zip(least_urgent).is_some_and(|(waiting, started)| waiting < started);
            require(!is_inverted, || format!("{least_urgent:?} started while {most_urgent:?} was waiting"))?;
        }
        Ok(())
    });
}

#[test]
fn slot_is_not_left_for_an_urgent_job_whose_worker_is_busy_paused_or_dead() {
    let make_unavailable: [fn(&mut Cluster); 3] = [
        |cluster| _ = cluster.submit(1, &Task::new("hi", 1_000).priority(-2)),
        |cluster| cluster.silence_worker("w1"),
        |cluster| {
            cluster.submit(1, &Task::new("hi", 1).priority(-2));
            cluster.run_for_s(0);
            cluster.replica.accept(Command::PauseWorker { id: "w1".into(), paused: true });
        },
    ];

    for make_unavailable in make_unavailable {
        let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["lo"], 1), Worker::new(&["hi"], 1)]);
        cluster.define_limit("db", "1");
        make_unavailable(&mut cluster);
        cluster.submit(50, &Task::new("lo", 1).tenant("bulk").limit("db"));
        cluster.submit(1, &Task::new("hi", 1).priority(-1).limit("db"));

        cluster.run_for_s(20);
        assert_eq!(cluster.count("bulk", |_| true), 21);
    }
}

#[test]
fn slot_that_was_left_for_a_worker_that_died_returns_after_two_seconds() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["lo"], 1), Worker::new(&["hi"], 1)]);
    cluster.define_limit("db", "1");
    let bulk = cluster.submit(1, &Task::new("lo", 1).limit("db"));
    cluster.submit(1, &Task::new("hi", 1).priority(-1).limit("db"));

    let mut claim = cluster.workers[0].offer().expect("the worker is idle");
    claim.rivals.extend(cluster.workers[1].offer());
    assert_eq!(cluster.replica.claim(claim), []);

    cluster.silence_worker("w1");
    assert_eq!(cluster.wait_s(bulk, 10), Some(2));
}

#[test]
fn older_job_of_equal_priority_gets_a_slot_that_another_worker_keeps_using() {
    assert_holds_only_now(|level| {
        let mut cluster = Cluster::new(level, [Worker::new(&["a"], 1), Worker::new(&["b"], 1)]);
        cluster.define_limit("db", "1/10s");
        cluster.submit(1, &Task::new("a", 1).limit("db"));
        let older = cluster.submit(1, &Task::new("b", 1).limit("db"));
        cluster.submit(50, &Task::new("a", 1).limit("db"));
        require(cluster.wait_s(older, 70).is_some(), || "the job starves".into())
    });
}

#[test]
fn job_with_several_limits_in_random_cluster_starts_within_a_bounded_time() {
    assert_holds_only_now_for_seeds(12, |level, seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let own_queue = pick(random, &["a", "own"]);
        let priority = pick(random, &[0, -1]);
        let workers = ["a", "b", "c", "own"].map(|queue| Worker::new(&[queue], random.random_range(1..3)));
        let mut cluster = Cluster::new(level, workers);
        if random.random() {
            cluster.make_fair(own_queue);
        }

        let groups = &["a", "b", "c"][..random.random_range(2..4)];
        for name in groups {
            cluster.define_limit(name, pick(random, &["1", "1", "1/7s", "1/11s"]));
            cluster.submit(1, &Task::new(name, 5).limit(name));
            cluster.run_for_s(1);
        }

        // These classes are older, and never leave the front of their queues.
        for number in 0..40 {
            let own = format!("blocked-{number}");
            cluster.define_limit(&own, "0");
            for name in groups {
                cluster.submit(1, &Task::new(own_queue, 1).priority(-1).limit(name).limit(&own));
            }
        }

        let task = groups.iter().fold(Task::new(own_queue, 1), |task, name| task.limit(name));
        let job = cluster.submit(1, &task.priority(priority));
        for name in groups {
            cluster.submit(60, &Task::new(name, random.random_range(5..12)).limit(name));
        }
        cluster.submit(60 * usize::from(own_queue == "own") + 1, &Task::new("own", 9));

        let bound_s = if priority < 0 { 45 } else { 105 };
        require(cluster.wait_s(job, bound_s).is_some(), || format!("the job has waited for {bound_s} s"))
    });
}

#[test]
fn customer_at_its_own_limit_does_not_reserve_the_global_limit() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["api"], 4)]);
    [("conn", "2"), ("ann", "1"), ("bob", "1")].iter().for_each(|(name, limit)| cluster.define_limit(name, limit));
    cluster.submit(2, &Task::new("api", 1_000).priority(-1).limit("conn").limit("ann"));
    cluster.submit(200, &Task::new("api", 1).tenant("bob").limit("conn").limit("bob"));
    cluster.run_for_s(100);
    assert_eq!(cluster.count("bob", |_| true), 101);
}

#[test]
fn short_job_backfills_a_reserved_slot() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["q"], 4)]);
    ["a", "b"].iter().for_each(|name| cluster.define_limit(name, "1"));
    cluster.submit(1, &Task::new("q", 50).declares_s(50).limit("a"));
    cluster.run_for_s(1);

    let urgent = cluster.submit(1, &Task::new("q", 1).priority(-1).limit("a").limit("b"));
    cluster.submit(1, &Task::new("q", 100).declares_s(100).tenant("long").limit("b"));
    cluster.submit(9, &Task::new("q", 20).declares_s(20).tenant("short").limit("b"));

    assert_eq!(cluster.wait_s(urgent, 100), Some(49));
    assert_eq!(["long", "short"].map(|tenant| cluster.count(tenant, |_| true)), [0, 2]);
}
