//! Tests what a deploy owns, and which tokens can change it.

use std::sync::Arc;

use raftq_types::{
    command::Deploy,
    deploy::{DeclaredLimit, DeclaredQueue, DeployAction},
    limits,
};

use super::*;

fn definition(queue: &str) -> Definition {
    let timing = Timing::Every { ms: 60_000 };
    Definition {
        timing,
        missed: Missed::default(),
        overlap: Overlap::default(),
        whole_run: false,
        paused: None,
        spec: spec(queue).into(),
    }
}

/// Returns a pruning deploy with one schedule for each queue, named after the queue.
fn deploy(application: &str, queues: &[&str]) -> Deploy {
    let schedules = queues.iter().map(|queue| (Arc::from(*queue), definition(queue))).collect();
    Deploy { application: application.into(), schedules, prune: true, ..Deploy::default() }
}

fn send(replica: &mut TestReplica, name: &str, deploy: Deploy) -> Result<Vec<DeployAction>, Refusal> {
    match by(replica, name, Command::Deploy(Box::new(deploy))) {
        CommandResponse::Deployed(changes) => Ok(changes.into_iter().map(|change| change.action).collect()),
        CommandResponse::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

#[test]
fn deploy_with_narrow_token_changes_only_its_queues_and_no_limits() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Operate], &[]);
    token(&mut replica, "bbbbbbbb", &[Role::Operate], &["build"]);
    let db = [("db".into(), DeclaredLimit { max: Some(1), rate: None })];
    send(&mut replica, "aaaaaaaa", deploy("shop", &["prod"])).unwrap();
    send(&mut replica, "aaaaaaaa", Deploy { limits: db.clone().into(), ..deploy("limits", &[]) }).unwrap();
    let before = (replica.state.schedules().clone(), replica.state.owners().clone());

    let mut disguised = deploy("ci", &[]);
    disguised.schedules.insert("prod".into(), definition("build"));
    assert_eq!(send(&mut replica, "bbbbbbbb", disguised), Err(StateCause::ScheduleNameTaken.into()));
    assert_eq!(
        send(&mut replica, "bbbbbbbb", deploy("shop", &["build"])),
        Err(StateCause::ApplicationNameTaken.into())
    );
    let with_limit = Deploy { limits: db.into(), ..deploy("ci", &["build"]) };
    for denied in [deploy("ci", &["build", "test"]), with_limit, deploy("limits", &[])] {
        assert!(matches!(send(&mut replica, "bbbbbbbb", denied), Err(Refusal::Denied(Denial::Queue { .. }))));
    }
    assert_eq!((replica.state.schedules().clone(), replica.state.owners().clone()), before);
    assert_eq!(send(&mut replica, "bbbbbbbb", deploy("ci", &["build"])), Ok(vec![DeployAction::Create]));
}

#[test]
fn deploy_with_queues_needs_an_administrator_and_changes_everything_or_nothing() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Admin], &[]);
    token(&mut replica, "bbbbbbbb", &[Role::Operate], &[]);
    let fair = DeclaredQueue { fair: Some(true), ..DeclaredQueue::default() };

    for (name, other_queue, dry_run, is_applied) in [
        ("bbbbbbbb", "test", false, false),
        ("aaaaaaaa", "no such name", false, false),
        ("aaaaaaaa", "test", true, false),
        ("aaaaaaaa", "test", false, true),
    ] {
        let queues = [("build".into(), fair), (other_queue.into(), fair)].into();
        let declared = Box::new(Deploy { dry_run, ..deploy("ci", &["build"]) });
        let response = by(&mut replica, name, Command::DeployWithQueues(declared, queues));

        assert_eq!(matches!(response, CommandResponse::Deployed(_)), is_applied || dry_run, "{response:?}");
        assert_eq!(replica.state.turns.is_fair("build"), is_applied);
        assert_eq!(replica.state.owners().is_deployed("build"), is_applied);
    }
}

#[test]
fn largest_deploys_stay_within_the_budget_and_drop_the_oldest_tombstones() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Operate], &[]);
    let version = |number: usize| {
        let names = (0..limits::DEPLOYED_ITEMS_MAX).map(|at| Arc::<str>::from(format!("{number}-{at}")));
        Deploy { schedules: names.map(|name| (name, definition("q"))).collect(), ..deploy("shop", &[]) }
    };
    let last = limits::REMOVED_SCHEDULES_KEPT / limits::DEPLOYED_ITEMS_MAX + 1;

    for number in 0..=last {
        send(&mut replica, "aaaaaaaa", version(number)).expect("within the limits");
        assert!(replica.state.last_entry_cost().rows < limits::ENTRY_ROWS, "{:?}", replica.state.last_entry_cost());
    }

    assert_eq!(["0-999", "1-0"].map(|name| replica.state.owners().is_deployed(name)), [false, true]);

    let accumulating = Deploy { prune: false, ..deploy("shop", &["one-more"]) };
    assert_eq!(send(&mut replica, "aaaaaaaa", accumulating).expect_err("too many").field(), Some("schedules"));
}
