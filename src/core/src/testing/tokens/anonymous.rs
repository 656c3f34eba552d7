//! API requests without a token.

use super::*;

fn anonymous_submission() -> Command {
    Command::Anonymous(Box::new(submission("q")))
}

#[test]
fn anonymous_request_is_rejected_only_while_tokens_are_required() {
    let mut replica = replica();
    let rejected = CommandResponse::Refused(Refusal::Denied(Denial::Anonymous));
    assert_eq!(apply_command(&mut replica, anonymous_submission()), rejected);
    assert_eq!(
        submitted(apply_command(&mut replica, submission("q"))),
        JobId(1),
        "the node's own commands need no token"
    );
    for (mode, job) in [(AuthMode::Observe, 2), (AuthMode::Off, 3)] {
        assert_eq!(apply_command(&mut replica, Command::AuthMode(mode)), CommandResponse::Done);
        assert_eq!(submitted(apply_command(&mut replica, anonymous_submission())), JobId(job));
    }
}

#[test]
fn anonymous_request_neither_uses_nor_replays_an_idempotency_key() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &[]);
    let key = || Some(IdempotencyKey { name: "k".into(), number: 1, digest: 7 });
    let rejected = [CommandResponse::Refused(Refusal::Denied(Denial::Anonymous))];

    assert_eq!(replica.apply("aaaaaaaa", key(), anonymous_submission()).answers, rejected);

    let signed = Command::As("aaaaaaaa".into(), Box::new(submission("q")));
    assert_eq!(submitted(replica.apply("aaaaaaaa", key(), signed).answers.remove(0)), JobId(1));
    assert_eq!(replica.apply("aaaaaaaa", key(), anonymous_submission()).answers, rejected);
}
