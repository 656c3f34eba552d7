//! Keyed rows and repaired inputs, combined with retries, reruns and continuations.

use raftq_types::{
    applied::CommandResponse,
    command::Command,
    feature_level::FeatureLevel,
    job::{JobRef, Spec, Status},
    refusal::StateCause,
};

use crate::harness::{
    batches::{member, resubmit},
    generate::StateView,
    log::{after, spec},
    replica::Replica,
    workflows::{continue_as, json, succeed},
};

fn row(revision: u64) -> Spec {
    Spec { unique: Some("row".into()), revision: Some(revision), ..member() }
}

#[test]
fn retry_replaced_row_is_rejected() {
    let mut replica = Replica::new();
    let [old] = resubmit(&mut replica, [row(1)]);
    let [new] = resubmit(&mut replica, [row(2)]);
    replica.run_to_success(new);

    let response = replica.run(Command::Requeue { ids: vec![old] });
    assert_eq!(response, CommandResponse::Jobs(vec![Err(StateCause::Replaced { id: new }.into())]));
    assert_eq!(replica.status(old), Status::Canceled);
}

#[test]
fn retry_replaced_job_at_level_10_is_rejected() {
    let merge = || Spec { unique: Some("merge".into()), ..after(JobRef::Back(1)) };
    let mut replica = Replica::at(FeatureLevel(10));
    let [_, old] = resubmit(&mut replica, [spec(), merge()]);
    // A live successor would still hold the key, which is another reason to reject the retry.
    for id in resubmit(&mut replica, [spec(), merge()]) {
        replica.run_to_success(id);
    }

    let response = replica.run(Command::Requeue { ids: vec![old] });

    let CommandResponse::Jobs(results) = response else { panic!("expected the results of jobs: {response:?}") };
    assert!(matches!(&results[0], Err(refusal) if refusal.code() == "conflict"), "{results:?}");
    assert_eq!(replica.status(old), Status::Canceled);
}

#[test]
fn resubmit_row_that_has_continued_repeats_nothing_until_it_changes() {
    let pipeline = || [row(1), Spec { unique: Some("load".into()), ..after(JobRef::Back(1)) }];
    let mut replica = Replica::new();
    let [first, dependent] = resubmit(&mut replica, pipeline());
    replica.end(first, continue_as(spec()));
    let last = replica.job(first).continued_as().expect("the job has continued");
    replica.reload();
    assert_eq!(resubmit(&mut replica, pipeline()), [last, dependent]);

    replica.end(last, succeed("7"));
    replica.run_to_success(dependent);
    assert_eq!(resubmit(&mut replica, pipeline()), [last, dependent]);

    let [changed] = resubmit(&mut replica, [row(2)]);
    let late = replica.submit(after(JobRef::Id(first)));
    assert_eq!(replica.state.blocked_by(late), [changed]);
}

#[test]
fn rerun_twice_outside_a_group_moves_dependents_to_the_last_copy() {
    let mut replica = Replica::new();
    let original = replica.submit(spec());
    let dependent = replica.submit(after(JobRef::Id(original)));
    replica.run_to_success(original);

    for _ in 0..2 {
        let copy = replica.rerun(original, spec());
        assert_eq!(replica.state.blocked_by(dependent), [copy]);
        replica.run_to_success(copy);
    }
}

#[test]
fn continue_row_keeps_its_index_and_params() {
    let params = Some(json(r#"{"sample":"a"}"#));
    let mut replica = Replica::new();
    let [first] = resubmit(&mut replica, [Spec { index: Some(3), params: params.clone(), ..row(1) }]);
    replica.end(first, continue_as(spec()));

    let last = replica.job(first).continued_as().expect("the job has continued");
    let stored = replica.spec(last).expect("each job has a spec");
    assert_eq!(stored.index, Some(3));
    assert_eq!(stored.params, params);
    assert_eq!(resubmit(&mut replica, [Spec { index: Some(3), params, ..row(1) }]), [last]);
}

#[test]
fn resubmit_row_without_its_last_dependency_replaces_it_once() {
    let mut replica = Replica::new();
    let input = replica.submit(spec());
    let [old] = resubmit(&mut replica, [Spec { ops: after(JobRef::Id(input)).ops, ..row(1) }]);

    let [new] = resubmit(&mut replica, [row(1)]);
    assert_eq!([old, new].map(|id| replica.status(id)), [Status::Canceled, Status::Queued]);
    assert_eq!(resubmit(&mut replica, [row(1)]), [new]);
}
