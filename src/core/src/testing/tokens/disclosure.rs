//! Tests for responses that mention a job other than the requested job.

use raftq_types::{
    job::{Depends, FinalStatuses, JobRef, Status},
    refusal::ClaimCause,
};

use super::*;

fn refusal(answer: CommandResponse) -> Refusal {
    let first = match answer {
        CommandResponse::Jobs(results) => results.into_iter().next().and_then(Result::err),
        CommandResponse::Claimed(claimed) => claimed.into_iter().next().and_then(Result::err),
        CommandResponse::Refused(refusal) => Some(refusal),
        other => panic!("{other:?}"),
    };
    first.expect("it is refused")
}

/// Creates a job that finished before another user's job acquired its key, a queued job, and a job that depends on a
/// job in `prod`.
fn submit_sample_jobs(replica: &mut TestReplica) -> [JobId; 3] {
    token(replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    token(replica, "cccccccc", &[Role::Operate], &[]);
    token(replica, "wwwwwwww", &[Role::Work], &["build"]);
    token(replica, "vvvvvvvv", &[Role::Work, Role::Read], &[]);
    let ended = submitted(by(replica, "aaaaaaaa", submission_of(keyed("build"))));
    assert_eq!(cancel(replica, "aaaaaaaa", ended), Ok(()));
    let queued = submit(replica, "aaaaaaaa", "build").expect("the queue is in scope");
    apply_command(replica, submission_of(keyed("build")));
    let far = submitted(apply_command(replica, submission("prod")));
    let mut waiting = spec("build");
    waiting.ops[0].depends = vec![Depends { on: JobRef::Id(far), accept: FinalStatuses::default() }];
    [ended, queued, submitted(apply_command(replica, submission_of(waiting)))]
}

/// Returns the errors for a caller who can see the other job and for a caller who cannot.
fn refusals(replica: &mut TestReplica) -> [[Refusal; 2]; 3] {
    let [ended, queued, waiting] = submit_sample_jobs(replica);
    let edit = JobEdit { spec: Ok(Some(keyed("build").into())), read_at: None };
    let claim = Claim { start: true, ..Claim::of("w", ClaimTarget::Ids(vec![waiting])) };
    [
        (["cccccccc", "aaaaaaaa"], Command::Requeue { ids: vec![ended] }),
        (["cccccccc", "aaaaaaaa"], Command::Edit { id: queued, edit: edit.into() }),
        (["vvvvvvvv", "wwwwwwww"], Command::Claim(claim)),
    ]
    .map(|(names, command)| names.map(|name| refusal(by(replica, name, command.clone()))))
}

#[test]
fn rejection_does_not_reveal_hidden_job() {
    let mut replica = replica();
    let taken = Refusal::State(StateCause::UniqueKeyTaken);
    let [requeue, edit, claim] = refusals(&mut replica);
    assert_eq!(requeue, [StateCause::OwnKeyTaken { id: JobId(3) }.into(), taken.clone()]);
    assert_eq!(edit, [StateCause::NewKeyTaken { id: JobId(3) }.into(), taken]);
    let causes = [ClaimCause::Dependency { id: JobId(4) }, ClaimCause::HiddenDependency];
    assert_eq!(claim, causes.map(|cause| Refusal::Claim { status: Status::Blocked, cause }));
}

#[test]
fn older_levels_reveal_job_as_before() {
    let clocks = EntryClocks { cluster: ClusterMs(0), wall: WallMs(1_000_000) };
    let mut replica = TestReplica::at_level(FeatureLevel(6), clocks, LeaderTerm { term: 1, node: 1, incarnation: 1 });
    assert_eq!(apply_command(&mut replica, Command::AuthMode(AuthMode::Require)), CommandResponse::Done);
    for [seen, hidden] in refusals(&mut replica) {
        assert_eq!(seen, hidden);
    }
}
