//! Tests for cluster-wide operations, and for tokens whose permissions change.

use raftq_types::command::TokenEdit;

use super::*;

fn is_denied(answer: &CommandResponse) -> bool {
    matches!(answer, CommandResponse::Refused(Refusal::Denied(Denial::Queue { .. })))
}

#[test]
fn global_operations_require_token_for_all_queues() {
    let mut replica = replica();
    token(&mut replica, "oooooooo", &[Role::Operate], &["build"]);
    token(&mut replica, "aaaaaaaa", &[Role::Admin], &["build"]);
    token(&mut replica, "pppppppp", &[Role::Operate], &["*"]);

    let pause = |queue: Option<&str>| Command::Pause { queue: queue.map(Into::into), paused: true };
    let limit = || Command::Limit { name: "db".into(), max: Some(0) };
    let forget = || Command::Forget { resource_group: "big".into() };
    for (name, command, denied) in [
        ("oooooooo", limit(), true),
        ("oooooooo", forget(), true),
        ("aaaaaaaa", limit(), true),
        ("aaaaaaaa", Command::Drain { drained: true, reason: None }, true),
        ("aaaaaaaa", pause(None), true),
        ("aaaaaaaa", pause(Some("prod")), true),
        ("aaaaaaaa", pause(Some("build")), false),
        ("pppppppp", limit(), false),
        ("pppppppp", forget(), false),
    ] {
        let answer = by(&mut replica, name, command.clone());
        assert_eq!(is_denied(&answer), denied, "{name} {command:?}: {answer:?}");
    }
}

#[test]
fn token_edit_applies_in_place_without_hidden_escalation() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    let edit = |edit: TokenEdit| Command::Token(TokenChange::Edit { id: "aaaaaaaa".into(), edit: Box::new(edit) });
    assert!(submit(&mut replica, "aaaaaaaa", "prod").is_err());

    let both = TokenEdit { queues: Some(vec!["build".into(), "prod".into()]), ..TokenEdit::default() };
    assert_eq!(apply_command(&mut replica, edit(both)), CommandResponse::Done);
    submit(&mut replica, "aaaaaaaa", "prod").expect("in reach now");

    let admin = TokenEdit { roles: Some(Roles::from_roles([Role::Admin])), ..TokenEdit::default() };
    let refused = apply_command(&mut replica, edit(admin));
    assert!(
        matches!(&refused, CommandResponse::Refused(Refusal::Field { field, .. }) if &**field == "queues"),
        "{refused:?}"
    );

    apply_command(&mut replica, Command::Token(TokenChange::Revoke { id: "aaaaaaaa".into() }));
    let refused = apply_command(&mut replica, edit(TokenEdit::default()));
    assert!(matches!(refused, CommandResponse::Refused(Refusal::State(_))), "{refused:?}");
}

/// Denials are recorded separately for the worker's token and the submitter's token.
#[test]
fn observe_mode_records_lease_and_child_job_denials() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    for worker in ["wwwwwwww", "vvvvvvvv"] {
        token(&mut replica, worker, &[Role::Work], &["build"]);
    }
    apply_command(&mut replica, Command::AuthMode(AuthMode::Observe));
    submit(&mut replica, "aaaaaaaa", "build").unwrap();
    let (job, lease) = claim(&mut replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap();

    let jobs = vec![Ok(spec("prod").into())];
    let action = LeaseAction::SuccessKeepingJobs { result: None, jobs, report: Box::default() };
    let finish = Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None };
    let applied = replica.apply("vvvvvvvv", None, Command::As("vvvvvvvv".into(), Box::new(finish)));

    let CommandResponse::Leases { results, .. } = &applied.answers[0] else { panic!("{:?}", applied.answers) };
    assert!(results[0].is_ok(), "{results:?}");
    let notices = applied.effects.iter().filter_map(|effect| match effect {
        Effect::Observed(observed) => Some((&*observed.token, observed.verb, observed.reason)),
        _ => None,
    });
    let notices: Vec<_> = notices.collect();
    assert_eq!(notices, [("aaaaaaaa", "submit", "queue"), ("vvvvvvvv", "leases", "holder")]);
}

#[test]
fn pause_by_operator_requires_one_queue_in_scope_and_level_14() {
    let clocks = EntryClocks { cluster: ClusterMs(0), wall: WallMs(1_000_000) };
    for (level, expected) in [(13, [false, false, false]), (14, [true, false, false])] {
        let mut replica =
            TestReplica::at_level(FeatureLevel(level), clocks, LeaderTerm { term: 1, node: 1, incarnation: 1 });
        assert_eq!(apply_command(&mut replica, Command::AuthMode(AuthMode::Require)), CommandResponse::Done);
        token(&mut replica, "oooooooo", &[Role::Operate], &["build"]);

        let allowed = [Some("build"), Some("prod"), None].map(|queue| {
            let pause = Command::Pause { queue: queue.map(Into::into), paused: true };
            !matches!(by(&mut replica, "oooooooo", pause), CommandResponse::Refused(_))
        });
        assert_eq!(allowed, expected, "level {level}");
    }
}
