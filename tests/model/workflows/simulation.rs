//! Runs trees of workflows on a simulated worker, while users and crashes interfere at random.

use std::collections::{BTreeMap, BTreeSet};

use raftq_types::{
    command::{
        CancelHow, Claim, ClaimTarget, Command,
        LeaseAction::{self, Record, Suspend},
        PolicyChange,
    },
    ids::JobId,
    job::{LEASE_MS_DEFAULT, Spec, Status},
    workflow::{NewSteps, Step, StepStatus},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use crate::harness::{
    log::{cancel, claim, spec},
    random::{for_each_seed, pick},
    replica::Replica,
    workflows::{all, child, fail_at, failed_run, run, signal, sleep, succeed, wait_for},
};

/// The program of every job. A job in the queue `leaf` runs only the first step.
const STEPS: [&str; 4] = ["charge", "parts", "nap", "approval"];
const QUEUES: [&str; 3] = ["default", "middle", "leaf"];

struct Simulation {
    replica: Replica,
    random: StdRng,
    /// The successful steps that have been seen, which must never change.
    successes: BTreeMap<(JobId, usize), Step>,
    /// The job that each child slot has had.
    children: BTreeMap<(JobId, usize), JobId>,
}

#[test]
fn run_workflows_under_interference_keeps_records_and_terminates() {
    for_each_seed(30, |seed| {
        let mut simulation = Simulation {
            replica: Replica::new(),
            random: StdRng::seed_from_u64(seed),
            successes: BTreeMap::new(),
            children: BTreeMap::new(),
        };
        let retention = PolicyChange { delete_after_ms: Some(Some(300_000)), ..PolicyChange::default() };
        simulation.replica.accept(Command::Policy(retention));
        simulation.replica.submit_all(vec![spec(); 4]);

        for _ in 0..300 {
            if simulation.random.random_bool(0.75) {
                simulation.work(0.15);
            } else {
                simulation.interfere();
            }
            simulation.check();
        }

        simulation.finish();
    });
}

impl Simulation {
    /// Makes one call for one job. Returns false if there is no work.
    fn work(&mut self, failure_rate: f64) -> bool {
        let wanted = ClaimTarget::Queues(QUEUES.map(Into::into).into());
        self.replica.claim(Claim { wanted, max: 1, steps: true, ..claim(true) });

        let leased = self.replica.live_jobs().filter(|job| job.lease().is_some()).map(|job| job.id);
        let Some(id) = leased.choose(&mut self.random) else { return false };

        let fails = self.random.random_bool(failure_rate);
        let action = self.next_call(id, fails);
        self.replica.call(id, action);
        true
    }

    fn next_call(&self, id: JobId, fails: bool) -> LeaseAction {
        let job = self.replica.job(id);
        let stored = self.replica.steps(id);
        let depth = QUEUES.iter().position(|queue| **queue == *job.shape.queue).expect("a known queue");

        for name in &STEPS[..if depth == 2 { 1 } else { STEPS.len() }] {
            let Some(step) = stored.iter().find(|step| *step.name == **name && !step.status.is_void()) else {
                return match *name {
                    "charge" => Record(if fails { failed_run(name) } else { run(name, "1") }),
                    "parts" => Suspend(all(name, vec![Spec { queue: QUEUES[depth + 1].into(), ..child() }; 2])),
                    "nap" => Suspend(sleep(name, 1_000)),
                    _ => Suspend(wait_for(name, name, Some(100_000))),
                };
            };
            if !step.order.is_some_and(|order| job.workflow().is_some_and(|workflow| workflow.is_visible(order))) {
                return Suspend(NewSteps::default());
            }
            if step.status == StepStatus::Error {
                return fail_at(name);
            }
        }
        succeed("1")
    }

    fn interfere(&mut self) {
        let id = self.replica.all_jobs().map(|job| job.id).choose(&mut self.random).unwrap_or(JobId(1));
        let command = match self.random.random_range(0..16) {
            0 => cancel(id.0, pick(&mut self.random, &[CancelHow::Waiting, CancelHow::Kill, CancelHow::AfterOp])),
            1 => Command::Delete { ids: vec![id] },
            2 => Command::Hold { ids: vec![id], reason: None },
            3..8 => Command::Requeue { ids: vec![id] },
            8 | 9 => signal(id, "approval", "true", None),
            10 => Command::Drain { drained: self.random.random_bool(0.5), reason: None },
            11 | 12 => return self.replica.reload(),
            _ => return self.replica.advance(pick(&mut self.random, &[1_000, 1_000, LEASE_MS_DEFAULT])),
        };
        self.replica.run(command);
    }

    fn check(&mut self) {
        let existing: BTreeSet<JobId> = self.replica.all_jobs().map(|job| job.id).collect();
        for id in &existing {
            let steps = self.replica.steps(*id);
            for (position, step) in steps.iter().enumerate() {
                match self.successes.get(&(*id, position)) {
                    Some(first) => assert_eq!(step, first, "a success of job {id} has changed"),
                    None if step.status == StepStatus::Success => {
                        self.successes.insert((*id, position), step.clone());
                    }
                    None => {}
                }
            }

            let has_succeeded = steps.get(1).is_some_and(|step| step.status == StepStatus::Success);
            for (index, (child, outcome)) in self.replica.children(*id).into_iter().enumerate() {
                let earlier = self.children.insert((*id, index), child).filter(|earlier| *earlier != child);
                assert!(
                    earlier.is_none_or(|child_id| !existing.contains(&child_id)),
                    "job {id} submitted child {index} twice"
                );
                assert!(!has_succeeded || outcome.is_some_and(|outcome| outcome.status == Status::Success));
            }
        }
    }

    /// Without interference, and with retries of whatever has failed, every job must finish.
    fn finish(&mut self) {
        for _ in 0..50 {
            let ids = self.replica.live_jobs().map(|job| job.id).collect();
            self.replica.run(Command::Requeue { ids });
            while self.work(0.0) {
                self.check();
            }
            if self.replica.live_jobs().next().is_none() {
                return;
            }
            self.replica.advance(100_000);
        }
        panic!("jobs remain: {:?}", self.replica.live_jobs().map(|job| (job.id, job.status())).collect::<Vec<_>>());
    }
}
