//! Tests for jobs that lower-priority jobs would starve without a reservation (docs/reference/scheduling.md, Order).

use std::sync::Arc;

use raftq_types::{
    applied::{ClaimGrant, CommandResponse},
    command::{Command, LeaseAction, LeaseItem},
    feature_level::FeatureLevel,
    ids::JobId,
};

use crate::testing::{TestReplica, script_args};

const STEP_S: u64 = 5;
const RUN_S: u64 = 40;

/// Simulates a worker with 24 GB of memory and a continuous stream of jobs.
struct WorkerSimulation {
    replica: TestReplica,
    now_s: u64,
    held: Vec<(u64, ClaimGrant)>,
}

impl WorkerSimulation {
    fn new() -> Self {
        Self { replica: TestReplica::default(), now_s: 0, held: Vec::new() }
    }

    fn submit(&mut self, spec: &str) -> JobId {
        let words: Vec<String> = spec.split_whitespace().map(str::to_owned).collect();
        let spec = Arc::new(script_args::spec(&words).expect("a spec of the test"));
        let command = Command::Submit { jobs: vec![Ok(spec)], atomic: false };
        let CommandResponse::Submitted(all) = self.replica.apply("tester", None, command).answers.remove(0) else {
            panic!()
        };
        all[0].as_ref().expect("there is room").id
    }

    /// Advances one step, finishes the completed jobs, and claims the jobs that fit. Returns the newly claimed jobs.
    fn work(&mut self, run_s: impl Fn(JobId) -> u64) -> Vec<JobId> {
        self.replica.advance(STEP_S * 1000);
        self.now_s += STEP_S;
        let now_s = self.now_s;

        let finished: Vec<_> = self.held.extract_if(.., |(until, _)| *until <= now_s).collect();
        let success =
            || LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report: Box::default() };
        let items =
            finished.iter().map(|(_, grant)| LeaseItem { job: grant.job, lease: grant.lease, action: success() });
        let items = items.collect();
        self.replica.apply("leader", None, Command::Tick { hold_wall: false });

        let needs = |grant: &ClaimGrant| {
            let job = self.replica.state.job(grant.job).expect("it is held");
            self.replica.state.needs(job).ram_mb
        };
        let used: u64 = self.held.iter().map(|(_, grant)| needs(grant)).sum();

        let claim = ["max=9", "start=true", "lease=80000000", &format!("ram={}", 24_000 - used)].map(str::to_owned);
        let claim = Some(script_args::claim(&claim).expect("a claim of the test"));
        let answer = self.replica.apply("w", None, Command::Leases { items, claim }).answers.remove(0);
        let CommandResponse::Leases { claimed, .. } = answer else { panic!("{answer:?}") };
        let claimed: Vec<ClaimGrant> = claimed.into_iter().flatten().collect();

        self.held.extend(claimed.iter().map(|claimed| (now_s + run_s(claimed.job), claimed.clone())));
        claimed.iter().map(|claimed| claimed.job).collect()
    }
}

/// Submits `others` in each step, and returns how many seconds the job with `spec` waits before it starts.
fn starts_after(others: &[&str], spec: &str) -> u64 {
    let mut day = WorkerSimulation::new();
    let more = |day: &mut WorkerSimulation| {
        others.iter().for_each(|other| {
            day.submit(other);
        });
        day.work(|_| RUN_S)
    };
    more(&mut day);
    let job = day.submit(spec);
    let since = day.now_s;
    while !more(&mut day).contains(&job) {
        assert!(day.now_s < 3600, "it never starts");
    }
    assert!((0..20).any(|_| more(&mut day).len() > 1), "the others go on");
    day.now_s - since
}

#[test]
fn large_job_is_not_starved_by_smaller_jobs() {
    let after_s = starts_after(&["ram=6000", "ram=6000"], "ram=24000");
    assert!((60..=60 + 3 * RUN_S).contains(&after_s), "{after_s}");
}

#[test]
fn job_in_several_limit_groups_is_not_starved() {
    let after_s = starts_after(&["limits=a:1", "limits=b:1"], "limits=a:1,b:1");
    assert!((60..=60 + 3 * RUN_S).contains(&after_s), "{after_s}");
}

/// A long job finishes every 22 minutes, and the next long job replaces it.
#[test]
fn large_job_starts_although_others_run_over_an_hour() {
    const LONG_S: u64 = 5_400;
    let mut day = WorkerSimulation::new();
    let more = |day: &mut WorkerSimulation| {
        if day.now_s.is_multiple_of(LONG_S / 4) {
            day.submit("ram=6000");
        }
        day.work(|_| LONG_S)
    };

    while day.held.len() < 4 {
        more(&mut day);
    }

    let large = day.submit("ram=24000");
    let since = day.now_s;

    while !more(&mut day).contains(&large) {
        assert!(day.now_s - since < 5 * LONG_S, "it never starts");
    }
}

/// Since feature level 12, a reservation waits for running jobs however long they take.
#[test]
fn worker_continues_if_blocking_job_never_finishes_before_level_12() {
    let mut simulation = WorkerSimulation::new();
    simulation.replica.state.set_level(FeatureLevel(11));
    simulation.submit("ram=1000");
    simulation.work(|_| RUN_S);
    let large = simulation.submit("ram=24000");
    let endless = simulation.submit("ram=1000");
    let run_s = |job| if job == endless { u64::MAX / 2 } else { RUN_S };

    let mut started = 0;
    for _ in 0..240 {
        simulation.submit("ram=6000");
        let now = simulation.work(run_s);
        assert!(!now.contains(&large));
        started += now.len();
    }
    assert!(started > 80, "only {started} others have started");
}

#[test]
fn higher_priority_jobs_bypass_reservation() {
    let mut day = WorkerSimulation::new();
    day.submit("ram=6000");
    day.work(|_| RUN_S);
    day.submit("ram=24000");

    let has_reservation = |day: &mut WorkerSimulation| {
        day.submit("ram=6000");
        day.work(|_| RUN_S).is_empty() && day.held.len() == 3
    };
    assert!((0..100).any(|_| has_reservation(&mut day)), "room is kept for the large job");

    let urgent = day.submit("ram=1000 priority=-1");
    assert_eq!(day.work(|_| RUN_S), [urgent]);
}
