//! Keyed jobs with descendants and callbacks. Each test also shows what feature level 14 does instead.

use raftq_types::{
    command::{Command, MemberReplacement},
    feature_level::FeatureLevel,
    ids::JobId,
    job::{FailureRule, JobRef, Origin, Spec, StartTime, Status},
};

use super::nested_work::{keyed, keyed_after};
use crate::harness::{
    batches::{GROUP, callback, member, resubmit, success_with},
    generate::StateView,
    replica::Replica,
};

#[test]
fn replace_row_removes_its_children_and_their_children() {
    for (mut replica, is_new) in both_levels() {
        let [old] = resubmit(&mut replica, [row("a", 1)]);
        let child = finish_with(&mut replica, old, vec![member(); 100]);
        let grandchild = finish_with(&mut replica, child, vec![member()]);
        replica.reload();

        let [new] = resubmit(&mut replica, [row("a", 2)]);

        assert_eq!(replica.results(None) == [new], is_new);
        assert_eq!(replica.status(grandchild) == Status::Canceled, is_new);
    }
}

#[test]
fn prune_row_removes_the_members_that_it_submitted_while_running() {
    for (mut replica, is_new) in both_levels() {
        let [kept, pruned] = resubmit(&mut replica, [row("a", 1), row("b", 1)]);
        replica.start(pruned);
        replica.submit(Spec { origin: Some(Origin::RunningJob(pruned)), ..member() });

        replace_members(&mut replica, &[(pruned, None)]);
        replica.submit(Spec { origin: Some(Origin::RunningJob(pruned)), ..member() });

        assert_eq!(replica.results(None) == [kept], is_new);
    }
}

#[test]
fn replace_row_keeps_the_children_that_unique_keys_find() {
    let child = |key: &str| Spec { unique: Some(key.into()), ..member() };
    let mut replica = Replica::new();
    let [first, second] = resubmit(&mut replica, [row("a", 1), row("b", 1)]);
    let shared = finish_with(&mut replica, first, vec![child("own"), child("shared")]);
    let own = JobId(shared.0 - 1);
    finish_with(&mut replica, second, vec![child("shared")]);
    replica.start(own);

    let [new] = resubmit(&mut replica, [row("a", 2)]);
    assert_eq!(replica.results(None), [second, shared, new]);

    finish_with(&mut replica, new, vec![child("own")]);
    assert_eq!(replica.results(None), [second, own, shared, new]);
}

#[test]
fn resubmit_row_in_new_batch_brings_its_children() {
    for (mut replica, is_new) in both_levels() {
        let [parent] = resubmit(&mut replica, [row("a", 1)]);
        let child = finish_with(&mut replica, parent, vec![member()]);
        replica.accept(Command::StartBatch { group: GROUP.into(), sender: None, only_for_run: false });

        let [_, merge] = resubmit(&mut replica, [row("a", 1), merge(1)]);

        assert_eq!(replica.results(Some(merge)) == [parent, child], is_new);
        assert_eq!(replica.status(merge) == Status::Blocked, is_new);
    }
}

#[test]
fn correct_row_while_callback_waits_runs_that_callback_once() {
    for changes_key in [false, true] {
        for (mut replica, is_new) in both_levels() {
            let [old] = resubmit(&mut replica, [row("a", 1)]);
            let [first] = resubmit(&mut replica, [merge(1)]);

            let [new] = resubmit(&mut replica, [row(if changes_key { "b" } else { "a" }, 2)]);
            if changes_key {
                replace_members(&mut replica, &[(old, None), (old, Some(new))]);
            }
            replica.run_to_success(new);
            replica.run_to_success(first);

            assert_eq!(resubmit(&mut replica, [merge(1)]) == [first], is_new);
        }
    }
}

#[test]
fn correct_failed_callback_in_its_own_group_runs_the_correction() {
    for (mut replica, is_new) in both_levels() {
        let [input, failed] = resubmit(&mut replica, [row("a", 1), member_merge(1)]);
        replica.run_to_success(input);
        replica.run_to_failure(failed);

        let [corrected] = resubmit(&mut replica, [member_merge(2)]);

        assert_eq!(replica.status(corrected) == Status::Queued, is_new);
    }
}

#[test]
fn replace_callback_in_its_own_group_repeats_only_the_later_callbacks() {
    let report = || Spec { unique: Some("report".into()), ..member_merge(1) };
    for (mut replica, is_new) in both_levels() {
        let ids = resubmit(&mut replica, [row("a", 1), member_merge(1), report()]);
        ids.into_iter().for_each(|id| replica.run_to_success(id));

        let [merge] = resubmit(&mut replica, [member_merge(2)]);
        replica.run_to_success(merge);
        let [second_report] = resubmit(&mut replica, [report()]);

        assert_eq!(second_report != ids[2], is_new);
        assert_eq!(resubmit(&mut replica, [member_merge(2)]), [merge]);
        assert_eq!(resubmit(&mut replica, [report()]), [second_report]);
    }
}

#[test]
fn resubmit_newest_job_as_callback_of_new_batch_repeats_it() {
    for (mut replica, is_new) in both_levels() {
        let ids = resubmit(&mut replica, [row("a", 1), member_merge(1)]);
        ids.into_iter().for_each(|id| replica.run_to_success(id));
        replica.accept(Command::StartBatch { group: GROUP.into(), sender: None, only_for_run: false });

        assert_eq!(resubmit(&mut replica, [member_merge(1)]) != [ids[1]], is_new);
    }
}

#[test]
fn resubmit_waiting_callback_with_other_statuses_replaces_it() {
    for (mut replica, is_new) in both_levels() {
        let [_, waiting] = resubmit(&mut replica, [row("a", 1), merge(1)]);

        let on_error = Spec { ops: callback(Status::Error).ops, ..merge(1) };

        assert_eq!(resubmit(&mut replica, [on_error]) != [waiting], is_new);
    }
}

#[test]
fn rerun_failed_row_replaces_it() {
    let mut suspended = row("a", 1);
    suspended.policy.on_failure = crate::harness::log::spec().policy.on_failure;
    for (mut replica, is_new) in both_levels() {
        let [failed] = resubmit(&mut replica, [suspended.clone()]);
        replica.run_to_failure(failed);

        let copy = replica.rerun(failed, suspended.clone());

        assert_eq!(copy != failed, is_new);
        assert_eq!(replica.results(None), [copy]);
        assert_eq!(resubmit(&mut replica, [suspended.clone()]), [copy]);
    }
}

#[test]
fn add_row_while_callback_is_on_hold_replaces_it_and_keeps_the_hold() {
    for (mut replica, is_new) in both_levels() {
        let [_, held] = resubmit(&mut replica, [row("a", 1), merge(1)]);
        replica.accept(Command::Hold { ids: vec![held], reason: None });

        resubmit(&mut replica, [row("b", 1)]);
        let [current] = resubmit(&mut replica, [merge(1)]);

        assert_eq!(current != held, is_new);
        assert!(replica.job(current).is_on_hold());
    }
}

#[test]
fn retry_failed_input_repeats_its_cleanup() {
    for (by_group, timing) in [false, true].into_iter().flat_map(|by_group| (0..3).map(move |n| (by_group, n))) {
        for (mut replica, is_new) in both_levels() {
            let load = keyed(GROUP, "load", 1);
            let [input] = resubmit(&mut replica, [load.clone()]);
            let on = if by_group { JobRef::Group(GROUP.into()) } else { JobRef::Id(input) };
            let cleanup = keyed_after(on, Status::Error);
            let [first] = resubmit(&mut replica, [cleanup.clone()]);
            replica.run_to_failure(input);
            replica.run_to_success(first);
            replica.advance(10);
            assert_eq!(resubmit(&mut replica, [cleanup.clone()]), [first]);

            // The input is retried by the cleanup's own list, or earlier, and can then have failed again.
            if timing > 0 {
                resubmit(&mut replica, [load.clone()]);
            }
            if timing > 1 {
                replica.run_to_failure(input);
            }
            let second = if timing == 0 {
                resubmit(&mut replica, [load, cleanup])[1]
            } else {
                resubmit(&mut replica, [cleanup])[0]
            };

            assert_eq!(second != first, is_new, "by group: {by_group}, timing: {timing}");
        }
    }
}

#[test]
fn resubmit_delayed_row_without_delay_makes_it_ready() {
    for (mut replica, is_new) in both_levels() {
        let [id] = resubmit(&mut replica, [Spec { when: StartTime::Delay(60_000), ..row("a", 1) }]);

        resubmit(&mut replica, [row("a", 1)]);

        assert_eq!(replica.status(id) == Status::Queued, is_new);
    }
}

fn both_levels() -> [(Replica, bool); 2] {
    [(Replica::at(FeatureLevel(14)), false), (Replica::new(), true)]
}

fn row(key: &str, revision: u64) -> Spec {
    Spec { unique: Some(key.into()), revision: Some(revision), ..member() }
}

fn merge(revision: u64) -> Spec {
    Spec { unique: Some("merge".into()), revision: Some(revision), ..callback(Status::Success) }
}

fn member_merge(revision: u64) -> Spec {
    let mut spec = Spec { groups: member().groups, ..merge(revision) };
    spec.policy.on_failure = FailureRule::Error;
    spec
}

/// Returns the newest job.
fn finish_with(replica: &mut Replica, id: JobId, children: Vec<Spec>) -> JobId {
    replica.start(id);
    replica.call(id, success_with(children));
    replica.last_job()
}

fn replace_members(replica: &mut Replica, pairs: &[(JobId, Option<JobId>)]) {
    let replacements = pairs.iter().map(|&(old, new)| MemberReplacement { old, new }).collect();
    replica.accept(Command::ReplaceMembers { group: GROUP.into(), replacements });
}
