//! Users who share the name of a group.

use raftq_types::{
    access::Role,
    applied::CommandResponse,
    command::{CancelHow, Command},
    job::{JobRef, Origin, Spec, Status},
};

use crate::harness::{
    batches::{GROUP, GROUP_IDLE_MS, callback, member},
    clients::{submit, two_users},
    generate::StateView,
    log::{after, cancel},
};

#[test]
fn fail_descendant_of_another_user_affects_batch_only_if_that_user_may_change_it() {
    for (role, queue, may_change) in
        [(Role::Submit, "*", false), (Role::Operate, "b", false), (Role::Operate, "*", true)]
    {
        let (mut replica, ann, bob) = two_users(role, queue);
        let mut limited = member();
        limited.policy.max_fails = Some(1);
        let [running, waiting] = [(); 2].map(|()| submit(&mut replica, &ann, limited.clone()));
        replica.start(running);

        let other = Spec { queue: "b".into(), origin: Some(Origin::RunningJob(running)), ..member() };
        let other = submit(&mut replica, &bob, other);
        replica.run_to_failure(other);
        let on_success = submit(&mut replica, &ann, callback(Status::Success));
        assert_eq!(replica.job(waiting).is_on_hold(), may_change, "{role:?} on {queue}");

        replica.accept(Command::Requeue { ids: vec![waiting] });
        replica.call(running, crate::harness::log::success(None));
        replica.run_to_success(waiting);
        assert_eq!(replica.status(on_success) == Status::Canceled, may_change, "{role:?} on {queue}");
        let view = replica.state.group_for(&replica.rows, GROUP, Some("ann"), |_| true).expect("she has members");
        assert_eq!(view.counts.errors, u64::from(may_change));
    }
}

#[test]
fn submit_callback_without_members_waits_for_hidden_members_and_ends_nothing() {
    let (mut replica, ann, bob) = two_users(Role::Submit, "b");
    let hidden = submit(&mut replica, &ann, member());

    let on_success = submit(&mut replica, &bob, Spec { queue: "b".into(), ..callback(Status::Success) });
    assert_eq!(replica.status(on_success), Status::Blocked);

    replica.accept(cancel(hidden.0, CancelHow::Waiting));
    assert_eq!(replica.status(on_success), Status::Canceled);

    let reset = bob.run(&mut replica, Command::EndBatch { group: GROUP.into() });
    assert!(matches!(reset, CommandResponse::Refused(refusal) if refusal.code() == "not_found"));
    submit(&mut replica, &ann, member());
    assert_eq!(replica.counts().canceled, 1);
}

#[test]
fn submit_as_operator_keeps_batches_apart_but_takes_turns() {
    let (mut replica, ann, bob) = two_users(Role::Operate, "*");
    let own = submit(&mut replica, &ann, member());
    let other = submit(&mut replica, &bob, member());
    let on_success = submit(&mut replica, &ann, callback(Status::Success));
    let in_turn = submit(&mut replica, &ann, Spec { groups: member().groups, ..after(JobRef::Group(GROUP.into())) });

    replica.run_to_success(own);
    assert_eq!(replica.results(Some(on_success)), [own]);
    assert_eq!([on_success, in_turn].map(|id| replica.status(id)), [Status::Queued, Status::Blocked]);

    replica.run_to_success(other);
    assert_eq!(replica.status(in_turn), Status::Queued);
    let of_bob = replica.state.group_for(&replica.rows, &format!("{GROUP}@bob"), Some("ann"), |_| true);
    assert_eq!(of_bob.map(|group| group.counts.total()), Some(1));
}

#[test]
fn start_batch_as_another_user_keeps_own_batch_at_any_age() {
    for idle_ms in [0, GROUP_IDLE_MS] {
        let (mut replica, ann, bob) = two_users(Role::Submit, "*");
        let failed = submit(&mut replica, &ann, member());
        replica.run_to_failure(failed);
        replica.advance(idle_ms);
        let succeeded = submit(&mut replica, &bob, member());
        replica.run_to_success(succeeded);

        let view = replica.state.group_for(&replica.rows, GROUP, Some("ann"), |_| true).expect("she has members");
        assert_eq!(view.counts.errors, 1, "after {idle_ms} ms");
        let on_success = submit(&mut replica, &ann, callback(Status::Success));
        assert_eq!(replica.status(on_success), Status::Canceled, "after {idle_ms} ms");
    }
}

#[test]
fn submit_key_of_another_user_waits_for_that_job_without_changing_its_groups() {
    let (mut replica, ann, bob) = two_users(Role::Submit, "*");
    let keyed = Spec { unique: Some("key".into()), ..member() };
    let job = submit(&mut replica, &ann, Spec { groups: [].into(), ..keyed.clone() });

    bob.submit(&mut replica, keyed);
    let on_success = submit(&mut replica, &bob, callback(Status::Success));
    assert!(replica.spec(job).expect("the job exists").groups.is_empty());
    assert_eq!(replica.status(on_success), Status::Blocked);

    replica.run_to_success(job);
    assert_eq!(replica.status(on_success), Status::Queued);
}
