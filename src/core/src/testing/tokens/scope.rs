//! Tests every command on jobs outside a token's scope.

use raftq_types::{applied::JobBrief, ids::Priority};

use super::*;
use crate::{rows::RowKey, testing::MemoryRows};

/// Returns the commands with which a client can change a job.
fn verbs(id: JobId) -> Vec<Command> {
    let ids = vec![id];
    vec![
        Command::Cancel { ids: ids.clone(), how: CancelHow::Kill, reason: None },
        Command::Requeue { ids: ids.clone() },
        Command::Hold { ids: ids.clone(), reason: None },
        Command::Priority { ids: ids.clone(), priority: Priority(7) },
        Command::Archive { ids: ids.clone() },
        Command::Delete { ids },
        Command::Edit { id, edit: Box::new(JobEdit { spec: Ok(Some(spec("build").into())), read_at: None }) },
    ]
}

/// A queued, a suspended, a canceled and an archived job.
fn jobs_of_each_kind(replica: &mut TestReplica, name: &str, queue: &str) -> Vec<JobId> {
    let ids: Vec<JobId> = (0..4).map(|_| submit(replica, name, queue).expect("the queue is in scope")).collect();
    let hold = Command::Hold { ids: vec![ids[1]], reason: None };
    let cancel = Command::Cancel { ids: ids[2..].to_vec(), how: CancelHow::Waiting, reason: None };
    for command in [hold, cancel, Command::Archive { ids: ids[3..].to_vec() }] {
        assert!(results(apply_command(replica, command)).iter().all(Result::is_ok));
    }
    ids
}

fn results(answer: CommandResponse) -> Vec<Result<JobBrief, Refusal>> {
    let CommandResponse::Jobs(results) = answer else { panic!("it names jobs: {answer:?}") };
    results
}

/// All rows but the position in the log.
fn rows(replica: &TestReplica) -> MemoryRows {
    let mut rows = replica.rows.clone();
    rows.rows.remove(&RowKey::Counters);
    rows
}

#[test]
fn actions_reject_out_of_scope_jobs_without_changes() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &[]);
    token(&mut replica, "bbbbbbbb", &[Role::Submit, Role::Read], &[]);
    token(&mut replica, "cccccccc", &[Role::Operate], &["build"]);
    token(&mut replica, "dddddddd", &[Role::Submit], &[]);

    for id in jobs_of_each_kind(&mut replica, "aaaaaaaa", "prod") {
        let of_other = Refusal::Denied(Denial::OtherSubmitter { id });
        let missing = || Refusal::NotFound { id };
        for (name, refusal) in [("bbbbbbbb", of_other), ("cccccccc", missing()), ("dddddddd", missing())] {
            for verb in verbs(id) {
                let before = rows(&replica);
                assert_eq!(results(by(&mut replica, name, verb.clone())), [Err(refusal.clone())], "{verb:?}");
                assert_eq!(rows(&replica).rows, before.rows, "{verb:?}");
            }
        }
    }
}

/// A worker may claim all of these jobs.
#[test]
fn worker_sees_job_statuses_only_in_its_queues() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &[]);
    token(&mut replica, "wwwwwwww", &[Role::Work], &["build"]);
    for id in jobs_of_each_kind(&mut replica, "aaaaaaaa", "build") {
        let refused = touch(&mut replica, "wwwwwwww", (id, LeaseId(1)));
        assert!(matches!(refused, Err(Refusal::NotClaimed { .. })), "{refused:?}");
    }
    for id in jobs_of_each_kind(&mut replica, "aaaaaaaa", "prod") {
        assert_eq!(touch(&mut replica, "wwwwwwww", (id, LeaseId(1))), Err(Refusal::NotFound { id }));
    }
}

/// Older members respond the same way, except for the canceled job, on which they panic.
#[test]
fn out_of_scope_archive_is_unchanged_at_older_levels() {
    let clocks = EntryClocks { cluster: ClusterMs(0), wall: WallMs(1_000_000) };
    let mut replica = TestReplica::at_level(FeatureLevel(5), clocks, LeaderTerm { term: 1, node: 1, incarnation: 1 });
    assert_eq!(apply_command(&mut replica, Command::AuthMode(AuthMode::Require)), CommandResponse::Done);
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &[]);
    token(&mut replica, "bbbbbbbb", &[Role::Submit], &[]);
    let ids = jobs_of_each_kind(&mut replica, "aaaaaaaa", "prod");
    let before = rows(&replica);

    let [queued, suspended, canceled, archived] =
        &results(by(&mut replica, "bbbbbbbb", Command::Archive { ids: ids.clone() }))[..]
    else {
        panic!("one result for each job")
    };

    assert_eq!(*queued, Err(Refusal::NotFinal { status: Status::Queued }));
    assert_eq!(*suspended, Err(Refusal::NotFinal { status: Status::Suspended }));
    assert_eq!(*canceled, Err(Refusal::Denied(Denial::OtherSubmitter { id: ids[2] })));
    assert!(matches!(archived, Ok(JobBrief { changed: false, .. })), "{archived:?}");
    assert_eq!(rows(&replica).rows, before.rows);
}

/// The job's children are authorized as the job's user.
#[test]
fn operator_cannot_edit_command_of_user_with_wider_scope() {
    for (reach, is_allowed) in [(&[][..], false), (&["build", "prod"], false), (&["build"], true)] {
        let mut replica = replica();
        token(&mut replica, "aaaaaaaa", &[Role::Submit], reach);
        token(&mut replica, "cccccccc", &[Role::Operate], &["build"]);
        let original = Spec { submitted_by: Some("aaaaaaaa".into()), ..spec("build") };
        let id = submitted(by(&mut replica, "aaaaaaaa", submission_of(original)));

        let mut edits = |spec: Spec| {
            let edit = Box::new(JobEdit { spec: Ok(Some(spec.into())), read_at: None });
            let CommandResponse::Jobs(results) = by(&mut replica, "cccccccc", Command::Edit { id, edit }) else {
                panic!("refused")
            };
            assert!(matches!(results[0], Ok(_) | Err(Refusal::Denied(_))), "{results:?}");
            results[0].is_ok()
        };

        assert!(edits(Spec { comment: Some("seen".into()), ..spec("build") }), "{reach:?}");
        let ops = vec![OpSpec::new("x", Payload::Text("something else".into()))];
        assert_eq!(edits(Spec { ops, ..spec("build") }), is_allowed, "{reach:?}");
    }
}
