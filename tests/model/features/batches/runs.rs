//! A run owns its batch.

use std::sync::Arc;

use raftq_core::rows::RowKey;
use raftq_types::{
    access::Role,
    command::{Command, Definition, DueSlot, LeaseAction, ScheduleChange},
    feature_level::FeatureLevel,
    ids::{JobId, WallMs},
    job::{JobRef, JobState, Spec, Status},
    limits::{RECENT_RUNS, RUNS_KEPT},
    refusal::StateCause,
    schedule::{Missed, Overlap, Timing},
};

use super::nested_work::{from, keyed};
use crate::harness::{
    batches::{GROUP, callback, member, resubmit, success_with, try_submit},
    clients::{submit, two_users},
    generate::StateView,
    jobs::in_group,
    log::spec,
    replica::Replica,
    workflows::continue_as,
};

#[test]
fn start_batch_beside_failed_batch_leaves_that_batch_repairable() {
    let mut replica = Replica::new();
    let failed = replica.submit(in_group(GROUP));
    let old_callback = replica.submit(callback(Status::Success));
    replica.run_to_failure(failed);
    replica.accept(Command::StartBatch { group: GROUP.into(), sender: None, only_for_run: false });
    replica.reload();
    assert_eq!(replica.counts().total(), 0);
    assert_eq!(replica.counts().outcome(), Some(Status::Success));
    let new = replica.submit(member());
    replica.run_to_success(new);
    assert_eq!(replica.outcome_for_new_callback(), Status::Queued);

    replica.accept(Command::Requeue { ids: vec![failed] });
    replica.run_to_success(failed);
    assert_eq!(replica.status(old_callback), Status::Queued);
    assert_eq!(replica.results(Some(old_callback)), vec![failed]);
    assert_eq!(replica.results(None), [new]);
}

#[test]
fn submit_from_later_runs_after_halted_run_is_unaffected() {
    let mut limited = member();
    limited.policy.max_fails = Some(1);
    let mut replica = Replica::new();
    let bad_run = start_run(&mut replica, "nightly");
    let [failed, held] = [(); 2].map(|()| replica.submit(from(bad_run, limited.clone())));
    let alarm = replica.submit(from(bad_run, callback(Status::Error)));
    replica.run_to_failure(failed);
    assert_eq!([held, alarm].map(|id| replica.status(id)), [Status::Suspended, Status::Queued]);

    for _ in 0..2 {
        let run = start_run(&mut replica, "nightly");
        let work = replica.submit(from(run, limited.clone()));
        let callbacks = [Status::Success, Status::Error].map(|status| replica.submit(from(run, callback(status))));
        replica.run_to_success(work);
        assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Queued, Status::Canceled]);
        assert_eq!(replica.results(Some(callbacks[0])), vec![work]);
        assert_eq!(replica.counts().total(), 1);
    }
}

#[test]
fn submit_from_retried_run_continues_its_batch_although_another_run_overlaps() {
    let mut replica = Replica::new();
    let run = start_run(&mut replica, "nightly");
    let first = replica.submit(from(run, member()));
    replica.call(run, LeaseAction::Release { delay_ms: 0, reason: None });

    let next_run = start_run_at(&mut replica, "nightly", WallMs(1));
    replica.call(next_run, success_with(vec![member()]));
    let child = replica.last_job();

    replica.reload();
    replica.start(run);
    replica.accept(Command::StartBatch { group: GROUP.into(), sender: Some(run), only_for_run: false });
    let second = replica.submit(from(run, member()));
    let on_success = replica.submit(from(run, callback(Status::Success)));

    assert_eq!(replica.results(Some(on_success)), vec![first, second]);
    assert_eq!(replica.results(None), vec![first, child, second]);
}

#[test]
fn submit_callback_from_run_without_jobs_has_no_inputs_unless_another_schedule_fills_the_group() {
    let mut replica = Replica::new();
    let run = start_run(&mut replica, "nightly");
    let work = replica.submit(from(run, member()));
    replica.run_to_success(work);
    for (schedule, inputs) in [("report", vec![work]), ("nightly", vec![])] {
        let run = start_run(&mut replica, schedule);
        let on_success = replica.submit(from(run, callback(Status::Success)));
        assert_eq!(replica.status(on_success), Status::Queued);
        assert_eq!(replica.results(Some(on_success)), inputs);
    }
}

#[test]
fn submit_from_runs_with_tokens_of_other_users_starts_a_batch_for_each_run_and_user() {
    let (mut replica, ann, bob) = two_users(Role::Submit, "*");
    let bad_run = start_run(&mut replica, "nightly");
    let failed = submit(&mut replica, &bob, from(bad_run, member()));
    replica.run_to_failure(failed);

    let run = start_run(&mut replica, "nightly");
    let work = submit(&mut replica, &bob, from(run, member()));
    let unrelated = submit(&mut replica, &ann, from(run, member()));
    let on_success = submit(&mut replica, &bob, from(run, callback(Status::Success)));
    replica.run_to_failure(unrelated);
    replica.run_to_success(work);
    assert_eq!(replica.status(on_success), Status::Queued);
    assert_eq!(replica.results(Some(on_success)), vec![work]);
}

#[test]
fn run_outcome_outlives_its_batch_until_newer_runs_displace_it() {
    let name: Arc<str> = "nightly".into();
    let mut replica = Replica::new();
    let run = start_run(&mut replica, &name);
    replica.call(run, success_with(vec![member()]));
    let failed = replica.last_job();
    replica.run_to_failure(failed);

    replica.accept(Command::Delete { ids: vec![run, failed] });
    replica.accept(Command::EndBatch { group: GROUP.into() });
    replica.accept(Command::Tick { hold_wall: false });
    replica.reload();
    assert!(!replica.rows.rows.contains_key(&RowKey::Batch(1)));
    assert_eq!(replica.state.schedule_run(&replica.rows, run).map(|run| run.state), Some(JobState::Failed));

    for _ in 0..RUNS_KEPT {
        replica.accept(Command::Schedule(ScheduleChange::Run { name: name.clone() }));
        replica.accept(Command::Delete { ids: vec![replica.last_job()] });
    }
    let history = replica.state.run_history(&replica.rows, &name);
    assert_eq!(history.count, RUNS_KEPT);
    assert_eq!(history.recent.len(), RECENT_RUNS);
    assert_eq!(history.unknown_through, Some(WallMs(0)));

    replica.accept(Command::Schedule(ScheduleChange::Remove { name }));
    assert!(!replica.rows.rows.keys().any(|key| matches!(key, RowKey::RunRecord(_) | RowKey::RunOfSchedule(..))));
}

#[test]
fn submit_from_continued_run_joins_its_batch_and_decides_its_outcome() {
    let mut replica = Replica::new();
    let run = start_run(&mut replica, "nightly");
    let early = replica.submit(from(run, member()));
    replica.run_to_success(early);
    replica.call(run, continue_as(spec()));
    let continuation = replica.last_job();
    replica.reload();

    replica.start(continuation);
    replica.call(continuation, success_with(vec![member(), in_group("other")]));
    let failed = replica.last_job();
    replica.run_to_failure(failed);
    let summary = replica.state.schedule_run(&replica.rows, run).expect("the run is recorded");
    assert_eq!(summary.state, JobState::Failed);
    assert_eq!(summary.batches.jobs, 3);
}

#[test]
fn tick_during_overlapping_runs_keeps_the_empty_batch_of_the_older_run() {
    for (level, is_kept) in [(FeatureLevel(14), false), (FeatureLevel::NEWEST, true)] {
        let mut replica = Replica::at(level);
        let empty_run = start_run(&mut replica, "nightly");
        replica.accept(Command::StartBatch { group: GROUP.into(), sender: Some(empty_run), only_for_run: true });
        let next_run = start_run(&mut replica, "nightly");
        replica.submit(from(next_run, member()));

        replica.run(Command::Tick { hold_wall: false });

        assert_eq!(replica.state.named_group(&replica.rows, GROUP, None, Some(empty_run)).batches[0].id == 1, is_kept);
    }
}

#[test]
fn submit_without_group_from_run_decides_its_outcome() {
    for (level, outcome) in [(FeatureLevel(14), JobState::Succeeded), (FeatureLevel::NEWEST, JobState::Failed)] {
        let mut replica = Replica::at(level);
        let run = start_run(&mut replica, "nightly");
        let job = replica.submit(from(run, spec()));
        replica.call(run, success_with(Vec::new()));

        replica.run_to_failure(job);
        replica.reload();

        assert_eq!(replica.state.schedule_run(&replica.rows, run).map(|run| run.state), Some(outcome));
    }
}

#[test]
fn skip_unneeded_cleanup_without_group_leaves_the_run_succeeded() {
    let mut replica = Replica::new();
    let run = start_run(&mut replica, "nightly");
    let job = replica.submit(from(run, spec()));
    let mut cleanup = callback(Status::Error);
    cleanup.ops[0].depends[0].on = JobRef::Id(job);
    replica.submit(from(run, cleanup));
    replica.call(run, success_with(Vec::new()));

    replica.run_to_success(job);

    assert_eq!(replica.state.schedule_run(&replica.rows, run).map(|run| run.state), Some(JobState::Succeeded));
}

#[test]
fn resubmit_callback_from_run_replaces_only_that_of_its_own_slot() {
    let mut replica = Replica::new();
    let load = Spec { unique: Some(format!("command-{:032x}", 1).into()), ..callback(Status::Success) };

    let callbacks = [1, 2, 1].map(|slot| {
        let run = start_run_at(&mut replica, "nightly", WallMs(slot));
        replica.submit(from(run, member()));
        resubmit(&mut replica, [from(run, load.clone())])[0]
    });

    assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Canceled, Status::Blocked, Status::Blocked]);
}

#[test]
fn resubmit_script_by_hand_leaves_the_run_alone() {
    let load = Spec { unique: Some(format!("command-{:032x}", 1).into()), ..callback(Status::Success) };
    let row = Spec { unique: Some("row".into()), ..member() };

    for level in [FeatureLevel(15), FeatureLevel::NEWEST] {
        let mut replica = Replica::at(level);
        let run = start_run(&mut replica, "nightly");
        let [failed, _] = [row.clone(), member()].map(|spec| replica.submit(from(run, spec)));
        let [of_run] = resubmit(&mut replica, [from(run, load.clone())]);
        replica.run_to_failure(failed);
        replica.state.set_level(FeatureLevel::NEWEST);

        let [work, by_hand] = resubmit(&mut replica, [row.clone(), load.clone()]);
        replica.run_to_success(work);

        assert_eq!([of_run, by_hand].map(|id| replica.status(id)), [Status::Blocked, Status::Queued]);
        assert_eq!(replica.results(Some(by_hand)), [work]);
        let of_run = replica.state.group(&replica.rows, &format!("{GROUP}@nightly"), |_| true).expect("has a batch");
        assert_eq!((of_run.counts.errors, of_run.counts.total()), (1, 2));
    }
}

#[test]
fn read_group_of_several_runs_covers_all_until_a_backfill_replaces_one() {
    let mut replica = Replica::new();
    let [failed, good] = [1, 2].map(|slot| {
        let run = start_run_at(&mut replica, "nightly", WallMs(slot));
        replica.submit(from(run, member()))
    });
    replica.run_to_failure(failed);
    replica.run_to_success(good);

    assert_eq!(replica.counts().outcome(), Some(Status::Error));
    let several_runs = Err(StateCause::SeveralRuns { group: GROUP.into() }.into());
    assert_eq!(try_submit(&mut replica, [callback(Status::Success)]), [several_runs]);

    let backfill = start_run_at(&mut replica, "nightly", WallMs(1));
    let repeated = replica.submit(from(backfill, member()));
    assert_eq!(replica.results(None), [good, repeated]);
}

#[test]
fn resubmit_failed_key_from_run_repairs_only_its_own_batch() {
    let row = Spec { unique: Some("row".into()), ..member() };
    for (is_same_run, expected) in [(true, 0), (false, 1)] {
        let mut replica = Replica::new();
        let other_run = start_run_at(&mut replica, "nightly", WallMs(1));
        replica.submit(from(other_run, member()));
        let run = start_run_at(&mut replica, "nightly", WallMs(2));
        let failed = replica.submit(from(run, row.clone()));
        replica.run_to_failure(failed);

        replica.submit(from(if is_same_run { run } else { other_run }, row.clone()));

        let summary = replica.state.schedule_run(&replica.rows, run).expect("the run is recorded");
        assert_eq!(summary.batches.failed, expected, "same run: {is_same_run}");
    }
}

#[test]
fn fail_job_two_levels_below_a_run_fails_it_and_its_backfill() {
    for (level, outcome) in [(FeatureLevel(14), JobState::Succeeded), (FeatureLevel::NEWEST, JobState::Failed)] {
        let mut replica = Replica::at(level);
        let run = start_run(&mut replica, "nightly");
        let [stage] = resubmit(&mut replica, [from(run, keyed("stage", "stage", 1))]);
        replica.call(run, success_with(Vec::new()));
        replica.start(stage);
        let load = replica.submit(from(stage, member()));
        replica.call(stage, success_with(Vec::new()));

        replica.run_to_failure(load);
        assert_eq!(replica.state.schedule_run(&replica.rows, run).map(|run| run.state), Some(outcome));

        let backfill = start_run(&mut replica, "nightly");
        assert_eq!(resubmit(&mut replica, [from(backfill, keyed("stage", "stage", 1))]), [stage]);
        replica.call(backfill, success_with(Vec::new()));
        assert_eq!(replica.state.schedule_run(&replica.rows, backfill).map(|run| run.state), Some(outcome));
    }
}

fn start_run(replica: &mut Replica, name: &str) -> JobId {
    start_run_at(replica, name, WallMs(0))
}

/// Backfills a run of the schedule, and starts its job.
fn start_run_at(replica: &mut Replica, name: &str, at: WallMs) -> JobId {
    let timing = Timing::Every { ms: 3_600_000 };
    let definition = Definition {
        timing,
        missed: Missed::Once,
        overlap: Overlap::Allow,
        whole_run: false,
        paused: Some(true),
        // These tests start several backfilled runs at once.
        spec: Arc::new(Spec { limits: vec![(format!("schedule.{name}").into(), Some(100))], ..spec() }),
    };
    let put = ScheduleChange::Put { name: name.into(), definition: Box::new(definition), if_absent: false };
    replica.accept(Command::Schedule(put));

    let slot = DueSlot { at, text: "long ago".into(), missed: false };
    replica.accept(Command::Schedule(ScheduleChange::Backfill { name: name.into(), slot }));

    let id = replica.last_job();
    assert_eq!(replica.spec(id).and_then(|spec| spec.slot), Some(at));
    replica.start(id);
    id
}
