//! The states of jobs, and their counts by queue.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::{CancelHow, Command, JobEdit, LeaseAction},
    ids::JobId,
    job::{JobState, Spec, StartTime, StateCounts},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    jobs::failure,
    log::{cancel, spec},
    random::{for_each_seed, pick},
    replica::Replica,
};

#[test]
fn delayed_job_is_retrying_only_after_a_failure() {
    let snooze = LeaseAction::Release { delay_ms: 5_000, reason: None };
    for (action, state) in [(failure(), JobState::Retrying), (snooze, JobState::Scheduled)] {
        let mut replica = Replica::new();
        let job = replica.submit(with_retry("default"));
        replica.start(job);
        replica.call(job, action);
        assert_eq!(replica.job(job).state(), state);
    }
}

#[test]
fn edit_start_time_counts_from_the_edit() {
    let mut replica = Replica::new();
    let job = replica.submit(Spec { when: StartTime::Delay(5_000), ..spec() });
    replica.advance(4_000);

    let edit = JobEdit { spec: Ok(Some(Arc::new(Spec { when: StartTime::Delay(6_000), ..spec() }))), read_at: None };
    replica.accept(Command::Edit { id: job, edit: Box::new(edit) });
    replica.reload();

    replica.advance(5_000);
    assert_eq!(replica.job(job).state(), JobState::Scheduled);

    replica.advance(2_000);
    assert_eq!(replica.job(job).state(), JobState::Waiting);
}

#[test]
fn counts_after_random_commands_and_restarts_match_a_scan() {
    for_each_seed(4, |seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut replica = Replica::new();
        replica.checks_every_entry = false;
        replica.submit_all((0..150).map(|_| with_retry(pick(random, &["default", "mail", "mail2"]))));

        for step in 0..600 {
            // The oldest jobs are archived, so that a restart has history to skip.
            let job = JobId(if step < 140 { step / 2 + 1 } else { random.random_range(71..=150) });
            let choice = if step < 140 { step % 2 } else { random.random_range(0..8) };
            let is_ready = replica.state.job(job).is_some_and(|job| job.state() == JobState::Waiting);
            match (choice, vec![job]) {
                (0, _) => drop(replica.run(cancel(job.0, CancelHow::Waiting))),
                (1, ids) => drop(replica.run(Command::Archive { ids })),
                (2, ids) => drop(replica.run(Command::Delete { ids })),
                (3, ids) => drop(replica.run(Command::Hold { ids, reason: None })),
                (4, _) if is_ready => replica.run_to_success(job),
                (5 | 6, _) if is_ready => replica.run_to_failure(job),
                (_, ids) => drop(replica.run(Command::Requeue { ids })),
            }
            if step % 50 == 0 {
                replica.reload();
            }

            assert_eq!(replica.state.state_counts(), scan(&replica), "step {step}");
        }
    });
}

fn with_retry(queue: &str) -> Spec {
    let mut spec = Spec { queue: queue.into(), ..spec() };
    spec.policy.retries = 1;
    spec
}

fn scan(replica: &Replica) -> BTreeMap<Arc<str>, StateCounts> {
    let mut counts: BTreeMap<Arc<str>, StateCounts> = BTreeMap::new();
    for job in replica.all_jobs().filter(|job| !job.archived) {
        counts.entry(job.shape.queue.clone()).or_default()[job.state()] += 1;
    }
    counts
}
