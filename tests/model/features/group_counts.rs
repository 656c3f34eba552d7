//! Compares the counts of each group with a scan of all jobs, at the level where deleting a job removes it from them.

use std::sync::Arc;

use raftq_core::query::groups::GroupCounts;
use raftq_types::{
    command::{CancelHow, Command, JobEdit, LeaseAction, LeaseActionModifier},
    ids::JobId,
    job::{FailureRule, JobRef, JobState, OnConflict, Spec, StartTime, Status},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    generate::StateView,
    jobs::{failure, in_group},
    log::{after, spec, success},
    random::{for_each_seed, pick},
    replica::{GROUP_TOTALS_LEVEL, PREVIOUS_SCHEDULER_LEVEL, Replica},
};

const STEPS: usize = 300;
const GROUPS: [&str; 3] = ["a", "b", "c"];
const QUEUES: [&str; 2] = ["default", "other"];

#[test]
fn count_group_after_random_commands_matches_scan() {
    for_each_seed(12, |seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut replica = Replica::at(PREVIOUS_SCHEDULER_LEVEL);
        replica.checks_every_entry = false;
        for _ in 0..if seed.is_multiple_of(2) { 0 } else { STEPS / 2 } {
            step(&mut replica, random);
        }

        replica.state.set_level(GROUP_TOTALS_LEVEL);
        // Commands can arrive before the ticks have counted the jobs that finished before the upgrade.
        for _ in 0..10 {
            step(&mut replica, random);
        }
        replica.advance(0);

        for _ in 0..STEPS {
            check_counts(&replica);
            step(&mut replica, random);
        }
    });
}

#[test]
fn upgrade_with_more_finished_jobs_than_one_tick_counts_each_job_once() {
    const JOBS: u64 = 5_000;
    let mut replica = Replica::at(PREVIOUS_SCHEDULER_LEVEL);
    replica.checks_every_entry = false;
    let ids: Vec<JobId> = replica.submit_all(vec![in_group("a"); JOBS as usize]).iter().map(|job| job.id).collect();
    replica.accept(Command::Cancel { ids, how: CancelHow::Waiting, reason: None });

    replica.state.set_level(GROUP_TOTALS_LEVEL);
    replica.run(Command::Tick { hold_wall: false });

    // Change jobs on both sides of the position that the first tick has reached.
    replica.accept(Command::Requeue { ids: vec![JobId(1), JobId(JOBS)] });
    replica.accept(Command::Delete { ids: vec![JobId(2), JobId(JOBS - 1)] });
    replica.accept(Command::Archive { ids: vec![JobId(3)] });
    replica.run_to_success(JobId(JOBS));

    replica.reload();
    replica.advance(0);
    check_counts(&replica);
}

#[test]
fn submit_to_new_batch_restarts_counts() {
    let mut replica = Replica::new();
    let old = replica.submit(in_group("nightly"));
    replica.run_to_success(old);
    replica.accept(Command::EndBatch { group: "nightly".into() });

    replica.submit(in_group("nightly"));
    let expected = GroupCounts { ready: 1, ..GroupCounts::default() };
    assert_eq!(counts(&replica, "nightly", &QUEUES), expected);

    replica.accept(Command::Delete { ids: vec![old] });
    assert_eq!(counts(&replica, "nightly", &QUEUES), expected);
}

fn check_counts(replica: &Replica) {
    for group in GROUPS {
        for queues in [&QUEUES[..], &QUEUES[1..]] {
            assert_eq!(counts(replica, group, queues), scan(replica, group, queues), "group {group} in {queues:?}");
        }
    }
}

fn counts(replica: &Replica, group: &str, queues: &[&str]) -> GroupCounts {
    let summary = replica.state.group(&replica.rows, group, |queue| queues.contains(&queue));
    summary.map_or_default(|summary| summary.counts)
}

fn scan(replica: &Replica, group: &str, queues: &[&str]) -> GroupCounts {
    let mut counts = GroupCounts::default();
    for job in replica.all_jobs().filter(|job| queues.contains(&&*job.shape.queue)) {
        if job.extras().replaced_by.is_some() || !replica.spec(job.id).expect("the job exists").groups.contains(group) {
            continue;
        }

        counts.scheduled += u64::from(job.state() == JobState::Scheduled);
        counts.retrying += u64::from(job.state() == JobState::Retrying);
        *match job.status() {
            Status::Queued => &mut counts.ready,
            Status::Delayed => &mut counts.delayed,
            Status::Blocked => &mut counts.blocked,
            Status::Reserved | Status::Running | Status::Canceling => &mut counts.running,
            Status::Suspended if job.awaits_retry() => &mut counts.failed,
            Status::Suspended if job.is_on_hold() => &mut counts.on_hold,
            Status::Suspended => &mut counts.unschedulable,
            Status::Success => &mut counts.succeeded,
            Status::Error => &mut counts.errors,
            Status::Canceled => &mut counts.canceled,
        } += 1;
    }
    counts
}

/// Sends one random command, which the core may reject.
fn step(replica: &mut Replica, random: &mut StdRng) {
    let id = JobId(replica.last_job().0.saturating_sub(random.random_range(0..15)));
    let ids = vec![id];

    let command = match random.random_range(0..20) {
        0..3 => Command::Submit { jobs: vec![Ok(random_spec(replica, random))], atomic: false },
        3 => Command::SubmitOnce { jobs: vec![Ok(random_spec(replica, random))], atomic: false },
        // Previous levels do not store which jobs were replaced, so the scan could not omit those jobs.
        4 if replica.rules().group_outcomes => {
            let jobs = (0..3).map(|_| Ok(random_spec(replica, random))).collect();
            Command::SubmitAgain { jobs, atomic: false, earlier: JobId(0) }
        }
        5 | 6 => return drop(replica.take(2)),
        7..11 => return end_lease(replica, random),
        11 => Command::Cancel { ids, how: CancelHow::Kill, reason: None },
        12 | 13 => Command::Requeue { ids },
        14 => Command::Hold { ids, reason: None },
        // The upgrade does not read the archive.
        15 if replica.rules().group_outcomes && replica.next_tick() != Some(replica.now()) => Command::Archive { ids },
        16 => Command::Delete { ids },
        17 => {
            let new = random_spec(replica, random);
            let edited =
                |old: &Arc<Spec>| Spec { groups: new.groups.clone(), queue: new.queue.clone(), ..Spec::clone(old) };
            let spec = Ok(replica.spec(id).map(edited).map(Arc::new));
            Command::Edit { id, edit: Box::new(JobEdit { spec, read_at: None }) }
        }
        18 => return replica.advance(pick(random, &[1_000, 70_000])),
        _ => return replica.reload(),
    };
    replica.run(command);
}

fn end_lease(replica: &mut Replica, random: &mut StdRng) {
    let Some(id) = replica.live_jobs().find(|job| job.lease().is_some()).map(|job| job.id) else { return };
    let remove = LeaseAction::With(Box::new(success(None)), LeaseActionModifier::Remove);
    replica.call(id, pick(random, &[success(None), success(None), failure(), failure(), remove]));
}

fn random_spec(replica: &Replica, random: &mut StdRng) -> Arc<Spec> {
    let mut spec = if random.random_bool(0.2) { after(JobRef::Id(replica.last_job())) } else { spec() };
    spec.queue = pick(random, &["default", "default", "other"]).into();
    spec.groups = GROUPS.into_iter().filter(|_| random.random()).map(Into::into).collect();
    spec.when = pick(random, &[StartTime::Now, StartTime::Now, StartTime::Delay(500)]);
    spec.unique = random.random_bool(0.4).then(|| format!("key{}", random.random_range(0..6)).into());
    spec.policy.retries = random.random_range(0..2);
    spec.policy.on_failure = pick(random, &[FailureRule::Keep, FailureRule::Error]);
    if replica.rules().conflict_policies && spec.unique.is_some() {
        spec.on_conflict = pick(random, &[None, Some(OnConflict::RetryFailed), Some(OnConflict::Replace)]);
    }
    Arc::new(spec)
}
