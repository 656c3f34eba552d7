//! Specific clusters. The first three scenarios violate the main property under the previous rules, which shows that
//! the property can detect a wrong heuristic.

use raftq_types::{
    command::Command,
    feature_level::FeatureLevel,
    ids::JobId,
    job::{LEASE_MS_MAX, Needs, Status},
};

use crate::harness::{
    cluster::{Cluster, POOL, Starvation, Task, Worker},
    replica::PREVIOUS_SCHEDULER_LEVEL,
};

const MINUTE_MS: u64 = 60_000;

/// Prepares a cluster, and returns the job that must start on the worker named `idle`.
type Scenario = fn(&mut Cluster) -> JobId;

#[test]
fn run_mistyped_commands_starves_healthy_worker_only_under_previous_rules() {
    let mut previous = Cluster::at(PREVIOUS_SCHEDULER_LEVEL);
    let job = mistyped_commands(&mut previous);
    assert!(previous.run_for(MINUTE_MS).is_err_and(|starvation| starvation.worker == "idle"));
    assert_eq!(previous.replica.status(job), Status::Queued);

    let cluster = assert_succeeds_under_newest_rules(mistyped_commands);
    assert!(cluster.tasks.values().all(|task| task.grants == 1), "a worker tries each command once");
    let state = &cluster.replica.state;
    assert_eq!(state.unhealthy(&state.workers()["idle"]), None);
}

#[test]
fn exceed_memory_beside_disabled_pool_starves_job_only_under_previous_rules() {
    assert_starves_under_previous_rules(disabled_pool);
    assert_succeeds_under_newest_rules(disabled_pool);
}

#[test]
fn exceed_memory_before_large_worker_leaves_starves_job_only_under_previous_rules() {
    assert_starves_under_previous_rules(departed_large_worker);
    assert_succeeds_under_newest_rules(departed_large_worker);
}

#[test]
fn raise_level_with_starving_job_starts_the_job() {
    for scenario in [mistyped_commands, disabled_pool, departed_large_worker] {
        let mut cluster = Cluster::at(PREVIOUS_SCHEDULER_LEVEL);
        let job = scenario(&mut cluster);
        assert!(cluster.run_for(10 * MINUTE_MS).is_err());

        cluster.replica.state.set_level(FeatureLevel::NEWEST);
        cluster.replica.advance(0);
        // A waiting claim times out eventually, and the worker sends a new claim.
        cluster.workers.iter_mut().for_each(|worker| worker.has_news = true);

        assert_eq!(cluster.run_for(2 * MINUTE_MS), Ok(()));
        assert_eq!(cluster.replica.status(job), Status::Success);
    }
}

#[test]
fn restart_worker_with_installed_program_runs_excluded_job() {
    let (mut cluster, job) = job_excluded_from_idle_worker();
    cluster.start_worker(Worker { programs: vec!["sh", "ffmpeg"], ..Worker::named("idle", &["q"], 4, 1_000) });
    assert_eq!(cluster.run_for(MINUTE_MS), Ok(()));
    assert_eq!(cluster.replica.status(job), Status::Success);
}

#[test]
fn stop_last_untried_worker_fails_excluded_job() {
    let (mut cluster, job) = job_excluded_from_idle_worker();
    cluster.stop_worker("busy");
    assert_eq!(cluster.run_for(6 * MINUTE_MS), Ok(()));
    assert!(cluster.replica.job(job).has_failed());
}

#[test]
fn stop_last_untried_worker_while_excluded_job_is_on_hold_fails_job_after_unhold() {
    let (mut cluster, job) = job_excluded_from_idle_worker();
    cluster.replica.accept(Command::Hold { ids: vec![job], reason: None });
    cluster.stop_worker("busy");
    assert_eq!(cluster.run_for(6 * MINUTE_MS), Ok(()));
    cluster.replica.accept(Command::Requeue { ids: vec![job] });
    assert_eq!(cluster.run_for(MINUTE_MS), Ok(()));
    assert!(cluster.replica.job(job).has_failed());
}

#[test]
fn crash_last_untried_worker_while_it_holds_excluded_job_fails_job_after_lease_expires() {
    let mut cluster = Cluster::at(FeatureLevel::NEWEST);
    cluster.start_worker(Worker::named("idle", &["q"], 1, 1_000));
    cluster.start_worker(Worker { programs: vec!["ffmpeg"], ..Worker::named("other", &["q"], 1, 1_000) });
    let mut task = Task::command("q", "ffmpeg");
    task.spec.policy.lease_ms = 10 * MINUTE_MS;

    let job = cluster.submit(1, &task);
    assert_eq!(cluster.run_for(1_000), Ok(()));
    assert_eq!(cluster.replica.status(job), Status::Running);
    assert_eq!(cluster.tasks[&job].grants, 2);

    cluster.crash_worker("other");
    assert_eq!(cluster.run_for(11 * MINUTE_MS), Ok(()));
    assert!(cluster.replica.job(job).has_failed());
}

#[test]
fn restart_worker_with_orphaned_lease_reserves_nothing_for_job_that_cannot_fit() {
    let with_ram = |ram_mb| {
        let mut task = Task::command("q", "sh");
        task.spec.needs = Some(Needs { ram_mb, ..Needs::default() });
        task
    };

    let mut cluster = Cluster::at(FeatureLevel::NEWEST);
    cluster.submit(1, &with_ram(1_500));
    assert_eq!(cluster.run_for(5 * MINUTE_MS), Ok(()));

    cluster.start_worker(Worker::named("idle", &["q"], 2, 1_000));
    cluster.submit(1, &with_ram(800));
    assert_eq!(cluster.run_for(1_000), Ok(()));

    cluster.crash_worker("idle");
    cluster.start_worker(Worker::named("idle", &["q"], 2, 1_000));
    let job = cluster.submit(1, &with_ram(100));
    assert_eq!(cluster.run_for(10_000), Ok(()));
    assert_eq!(cluster.replica.status(job), Status::Success);
}

#[test]
fn run_excluded_job_elsewhere_marks_first_worker_unhealthy() {
    let (mut cluster, job) = job_excluded_from_idle_worker();
    let is_unhealthy =
        |cluster: &Cluster| cluster.replica.state.unhealthy(&cluster.replica.state.workers()["idle"]).is_some();
    assert!(!is_unhealthy(&cluster));
    cluster.start_worker(Worker { programs: vec!["ffmpeg"], ..Worker::named("other", &["q"], 1, 1_000) });
    assert_eq!(cluster.run_for(MINUTE_MS), Ok(()));
    assert_eq!(cluster.replica.status(job), Status::Success);
    assert!(is_unhealthy(&cluster));
}

#[test]
fn run_job_that_crashes_its_worker_fails_only_that_job() {
    for position in [0, 7, 19] {
        let (cluster, culprit) = crash_among_twenty_jobs(FeatureLevel::NEWEST, position);
        for id in cluster.tasks.keys() {
            assert_eq!(cluster.replica.status(*id) == Status::Success, *id != culprit, "job {id}");
        }
        assert!(cluster.replica.job(culprit).has_failed());
    }
    let (previous, _) = crash_among_twenty_jobs(FeatureLevel(11), 7);
    assert!(previous.tasks.keys().all(|id| previous.replica.job(*id).has_failed()));
}

/// Runs 20 jobs on a worker with 20 slots, which restarts after each crash. Returns the job that causes the crashes.
fn crash_among_twenty_jobs(level: FeatureLevel, position: usize) -> (Cluster, JobId) {
    let mut cluster = Cluster::at(level);
    let machine = Worker::named("worker", &["q"], 20, 1_000);
    let jobs: Vec<JobId> = (0..20).map(|_| cluster.submit(1, &Task::command("q", "sh"))).collect();
    cluster.start_worker(machine.clone());
    for _ in 0..10 * 60 {
        assert_eq!(cluster.run_for(1_000), Ok(()));
        if cluster.workers[0].runs.contains_key(&jobs[position]) {
            cluster.crash_worker("worker");
            cluster.start_worker(machine.clone());
        }
    }
    (cluster, jobs[position])
}

fn assert_starves_under_previous_rules(scenario: Scenario) {
    let mut cluster = Cluster::at(PREVIOUS_SCHEDULER_LEVEL);
    let job = scenario(&mut cluster);
    assert_eq!(cluster.run_for(10 * MINUTE_MS), Err(Starvation { job, worker: "idle".into() }));
}

fn assert_succeeds_under_newest_rules(scenario: Scenario) -> Cluster {
    let mut cluster = Cluster::at(FeatureLevel::NEWEST);
    let job = scenario(&mut cluster);
    assert_eq!(cluster.run_for(10 * MINUTE_MS), Ok(()));
    assert_eq!(cluster.replica.status(job), Status::Success);
    cluster
}

/// A valid command waits behind 100 mistyped commands, while the only other worker is busy.
fn mistyped_commands(cluster: &mut Cluster) -> JobId {
    start_idle_and_busy_workers(cluster);
    for _ in 0..100 {
        cluster.submit(1, &Task::command("q", "mistyped"));
    }
    cluster.submit(1, &Task::command("q", "sh"))
}

/// A job runs out of memory on the only worker. The pool's machine is larger, but the pool is off.
fn disabled_pool(cluster: &mut Cluster) -> JobId {
    cluster.start_worker(Worker::named(POOL, &["default"], 4, 16_000));
    cluster.stop_worker(POOL);
    cluster.start_worker(Worker::named("idle", &["default"], 1, 1_000));
    cluster.submit(1, &Task::command("default", "sh").exceeding_memory())
}

/// A job runs out of memory and then requests more than the remaining worker has. Nothing else causes a tick.
fn departed_large_worker(cluster: &mut Cluster) -> JobId {
    cluster.start_worker(Worker::named("large", &["q"], 1, 16_000));
    let job = cluster.submit(1, &Task::command("q", "sh").exceeding_memory());
    assert_eq!(cluster.run_for(3_000), Ok(()));
    cluster.stop_worker("large");
    cluster.start_worker(Worker::named("idle", &["q"], 1, 1_000));
    job
}

fn job_excluded_from_idle_worker() -> (Cluster, JobId) {
    let mut cluster = Cluster::at(FeatureLevel::NEWEST);
    start_idle_and_busy_workers(&mut cluster);
    let job = cluster.submit(1, &Task::command("q", "ffmpeg"));
    assert_eq!(cluster.run_for(2 * MINUTE_MS), Ok(()));
    assert_eq!(cluster.replica.status(job), Status::Queued);
    assert_eq!(cluster.tasks[&job].grants, 1);
    (cluster, job)
}

fn start_idle_and_busy_workers(cluster: &mut Cluster) {
    cluster.start_worker(Worker::named("idle", &["q"], 4, 1_000));
    cluster.start_worker(Worker::named("busy", &["q", "long"], 1, 1_000));
    let mut long = Task { run_ms: 60 * MINUTE_MS, ..Task::command("long", "sh") };
    long.spec.policy.lease_ms = LEASE_MS_MAX;
    cluster.submit(1, &long);
    assert_eq!(cluster.run_for(1_000), Ok(()));
}
