//! Backlogged tenants of equal priority get equal turns at everything that they compete for.

use raftq_types::{
    feature_level::FeatureLevel,
    ids::Priority,
    job::{Spec, Status},
    resources::GPU,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use crate::harness::{
    cluster::{Cluster, Task, Worker},
    levels::{PREVIOUS_LEVEL, Verdict, assert_holds_only_now, assert_holds_only_now_for_seeds, require},
    random::pick,
};

const TENANTS: [&str; 3] = ["ann", "bob", "cy"];

#[test]
fn tenants_with_random_other_work_get_equal_turns_at_the_contended_thing() {
    assert_holds_only_now_for_seeds(16, |level, seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let contended = |task: Task| match seed % 4 {
            0 => task.gpus(1),
            1 => task.limit("db"),
            2 => task.limit("api"),
            _ => task.kind("render"),
        };

        let general = Worker::new(&["lab"], random.random_range(2..6)).kinds(&["exec", "etl"]).gpus(1);
        let others = [Worker::new(&["lab"], 1).kinds(&["render"]), Worker::new(&["lab", "other"], 2).kinds(&["etl"])];
        let mut cluster = Cluster::new(level, [general].into_iter().chain(others));
        cluster.make_fair("lab");
        for (name, definition) in [("db", "1"), ("api", "3/10s"), ("wide", "100")] {
            cluster.define_limit(name, definition);
        }

        let mut tasks = vec![Task::new("other", 2).kind("etl")];
        for tenant in TENANTS {
            let mut task = || Task::new("lab", random.random_range(1..4)).tenant(tenant);
            cluster.define_limit(tenant, "5");
            let own = [contended(task()), contended(task()).limit(tenant)];
            let other = [task(), task().kind("etl"), task().limit("wide"), task().kind("etl").priority(1)];
            let mut task = Task { run_ms: 3_000, ..pick(random, &own) };
            task.spec.comment = Some("contended".into());
            tasks.push(task);
            tasks.extend(other.into_iter().filter(|_| random.random_bool(0.4)));
        }
        tasks.shuffle(random);
        for task in &tasks {
            cluster.submit(300, task);
        }

        // The first turns go by age.
        cluster.run_for_s(15);
        cluster.starts.clear();
        cluster.run_for_s(100);
        equal_turns(&cluster, &TENANTS, |spec| spec.comment.is_some())
    });
}

#[test]
fn tenant_with_cpu_jobs_gets_half_of_the_gpu() {
    for order in [[0, 1, 2], [2, 0, 1]] {
        assert_holds_only_now(|level| {
            let mut cluster = Cluster::new(level, [Worker::new(&["lab"], 3).gpus(1)]);
            cluster.make_fair("lab");
            let tasks = [("bob", 1), ("ann", 1)].map(|(tenant, gpus)| Task::new("lab", 3).tenant(tenant).gpus(gpus));
            let tasks = [&tasks[0], &tasks[1], &Task::new("lab", 1).tenant("ann")];
            order.iter().for_each(|at| _ = cluster.submit(200, tasks[*at]));
            cluster.run_for_s(90);
            equal_turns(&cluster, &["ann", "bob"], |spec| spec.resources.contains_key(GPU))
        });
    }
}

#[test]
fn tenant_with_several_kinds_gets_no_extra_slots() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["lab"], 1).gpus(1)]);
    cluster.make_fair("lab");
    let ann = Task::new("lab", 1).tenant("ann");
    for task in [ann.clone(), ann.clone().kind("etl"), ann.gpus(1), Task::new("lab", 1).tenant("bob")] {
        cluster.submit(50, &task);
    }
    cluster.run_for_s(60);
    assert_eq!(equal_turns(&cluster, &["ann", "bob"], |_| true), Ok(()));
}

#[test]
fn urgent_jobs_do_not_cost_their_tenant_its_normal_turns() {
    assert_holds_only_now(|level| {
        let mut cluster = Cluster::new(level, [Worker::new(&["lab"], 1)]);
        cluster.make_fair("lab");
        TENANTS.iter().for_each(|tenant| _ = cluster.submit(50, &Task::new("lab", 1).tenant(tenant)));
        for _ in 0..20 {
            cluster.submit(1, &Task::new("lab", 1).tenant("ann").priority(-1));
            cluster.run_for_s(3);
        }
        equal_turns(&cluster, &TENANTS, |spec| spec.priority != Some(Priority(-1)))
    });
}

#[test]
fn tenant_with_four_gpu_jobs_gets_as_many_turns_as_one_with_single_gpu_jobs() {
    assert_holds_only_now(|level| {
        let mut cluster = Cluster::new(level, [Worker::new(&["lab"], 8).gpus(4)]);
        cluster.make_fair("lab");
        for run_s in [70, 110, 130, 170] {
            cluster.submit(1, &Task::new("lab", run_s).tenant("cy").gpus(1));
        }
        cluster.submit(100, &Task::new("lab", 100).tenant("bob").gpus(1));
        cluster.submit(100, &Task::new("lab", 100).tenant("ann").gpus(4));
        cluster.submit(300, &Task::new("lab", 40).tenant("ann"));

        cluster.run_for_s(2_000);
        equal_turns(&cluster, &["ann", "bob"], |spec| spec.resources.contains_key(GPU))
    });
}

#[test]
fn fair_queue_with_older_jobs_is_not_behind_another_queue() {
    assert_holds_only_now(|level| {
        let mut cluster = Cluster::new(level, [Worker::new(&["plain", "lab"], 1)]);
        cluster.make_fair("lab");
        cluster.submit(20, &Task::new("lab", 1).tenant("ann"));
        cluster.submit(100, &Task::new("plain", 1));
        // Another tenant's turn for a newer job must not hold up the older jobs either.
        cluster.submit(5, &Task::new("lab", 1).tenant("bob"));

        cluster.run_for_s(24);
        let served = cluster.count("ann", |_| true);
        require(served == 20, || format!("only {served} of the older jobs have run"))
    });
}

#[test]
fn upgrade_with_waiting_tenants_shares_their_limit_group_equally() {
    let mut cluster = Cluster::new(PREVIOUS_LEVEL, [Worker::new(&["lab"], 3)]);
    cluster.make_fair("lab");
    cluster.define_limit("db", "1");
    let ann = Task::new("lab", 1).tenant("ann");
    for task in [Task::new("lab", 3).tenant("bob").limit("db"), Task { run_ms: 3_000, ..ann.clone() }.limit("db"), ann]
    {
        cluster.submit(200, &task);
    }
    cluster.run_for_s(20);

    cluster.replica.state.set_level(FeatureLevel::NEWEST);
    cluster.starts.clear();
    cluster.run_for_s(60);

    assert_eq!(equal_turns(&cluster, &["ann", "bob"], |spec| !spec.limits.is_empty()), Ok(()));
}

#[test]
fn queue_position_in_fair_queue_counts_all_rounds() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["lab"], 1)]);
    cluster.make_fair("lab");
    for (tenant, count, cores) in [("ann", 9, 0), ("bob", 2, 0), ("cy", 4, 0), ("bob", 4, 1), ("ann", 1, 2)] {
        cluster.submit(count, &Task::new("lab", 1).tenant(tenant).cores(cores));
    }
    cluster.run_for_s(4);

    let state = &cluster.replica.state;
    let waiting = cluster.replica.live_jobs().filter(|job| job.lease().is_none());
    let mut predicted: Vec<_> = waiting.map(|job| (state.queue_position(job).count, job.id)).collect();
    predicted.sort();

    cluster.starts.clear();
    cluster.run_for_s(20);
    assert_eq!(predicted, cluster.starts.iter().map(|start| start.job).enumerate().collect::<Vec<_>>());
}

#[test]
fn queue_position_behind_many_tenants_reaches_the_maximum() {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, []);
    cluster.make_fair("lab");
    // The names sort in the opposite order of the submissions.
    let specs = (0..2_100).map(|n| Task::new("lab", 1).tenant(&(9_999 - n).to_string()).spec);
    let jobs = cluster.replica.submit_all(specs);
    let position = |at: usize| cluster.replica.state.queue_position(cluster.replica.job(jobs[at].id)).to_string();
    assert_eq!(position(700), "700 jobs of its queue go first");
    assert_eq!(position(1_050), "more than 1000 jobs of its queue go first");
}

#[test]
fn queue_position_skips_jobs_that_cannot_run() {
    let task = || Task::new("lab", 1);
    for (earlier, position) in [(task(), 1), (task().limit("closed"), 0), (task().cores(8), 0)] {
        let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["lab"], 1).cores(2)]);
        cluster.register(0);
        cluster.define_limit("closed", "0");

        let [earlier, job] = [earlier, task()].map(|task| cluster.replica.submit(task.spec));

        let replica = &cluster.replica;
        assert_eq!(replica.status(earlier), Status::Queued);
        assert_eq!(replica.state.queue_position(replica.job(job)).count, position);
    }
}

/// A round can be incomplete at each end of the measured time, so the counts can differ by two.
fn equal_turns(cluster: &Cluster, tenants: &[&str], is_counted: impl Fn(&Spec) -> bool) -> Verdict {
    let counts: Vec<usize> = tenants.iter().map(|tenant| cluster.count(tenant, &is_counted)).collect();
    let least = counts.iter().min().expect("there are tenants");
    let maximum = counts.iter().max().expect("there are counts");
    require(*least > 2 && maximum - least <= 2, || format!("{tenants:?} got {counts:?} turns"))
}
