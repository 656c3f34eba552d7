//! Verifies that the checker detects a violation of each guarantee.

use std::time::Duration;

use raftq_types::{
    applied::CommandResponse,
    ids::{JobId, LeaseId},
    job::Status,
};

use super::{
    CallOutcome::{self, Done, Is, Refused, Same},
    DrainOperation, FinishKind, NEVER_COMPLETED, Observations,
    Operation::{self, Cancel, Delete, Edit, End, FindMark, Grant, Hold, Read, Requeue, Submit},
    ResponseTime, check_guarantees,
};

const GRANT: Operation = Grant(LeaseId(5));
const FINISH: Operation = End(LeaseId(5), FinishKind::Success);

/// Builds a history of sequential calls on job 1.
fn one_job(calls: &[(Operation, CallOutcome)]) -> Observations {
    let mut observations = Observations::default();
    for (at, (operation, outcome)) in (1..).zip(calls) {
        observations.record_job_call(JobId(1), (10 * at, 10 * at + 5), *operation, Some(*outcome));
    }
    observations
}

/// Builds a history of calls on job 1, and then lets `record` add further observations.
fn also(calls: &[(Operation, CallOutcome)], record: impl FnOnce(&mut Observations)) -> Observations {
    let mut observations = one_job(calls);
    record(&mut observations);
    observations
}

fn wait(allowed_s: u64, took_s: u64) -> ResponseTime {
    ResponseTime { allowed: Duration::from_secs(allowed_s), took: Duration::from_secs(took_s) }
}

#[test]
fn history_that_violates_guarantee_is_detected() {
    const SUBMITTED: &[(Operation, CallOutcome)] = &[(Submit, Done)];
    let broken = [
        ("P1", one_job(&[(Submit, Done), (Read, Is(None))])),
        ("P2", also(SUBMITTED, |observations| observations.record_job_call(JobId(0), (20, 25), Submit, Some(Done)))),
        ("P2", also(SUBMITTED, |observations| observations.restored.push((JobId(1), LeaseId(9))))),
        ("P3", one_job(&[(Submit, Done), (GRANT, Done), (End(LeaseId(5), FinishKind::Release), Done), (GRANT, Done)])),
        (
            "P3",
            also(&[(Submit, Done), (GRANT, Done)], |observations| observations.restored.push((JobId(9), LeaseId(5)))),
        ),
        ("P4", one_job(&[(Submit, Done), (Cancel, Done), (GRANT, Done)])),
        (
            "P5",
            also(SUBMITTED, |observations| {
                observations.record_drain_call((20, 25), DrainOperation::Drain(true));
                observations.record_drain_call((30, 35), DrainOperation::Submit { accepted: true });
            }),
        ),
        ("P6", one_job(&[(Submit, Done), (GRANT, Done), (Read, Is(Some(Status::Queued)))])),
        ("P6", one_job(&[(Submit, Done), (GRANT, Done), (FINISH, Done), (Hold, Done)])),
        ("P6", one_job(&[(Submit, Done), (Edit(1), Done), (Edit(2), Done), (FindMark(1), Done)])),
        ("P6", one_job(&[(Submit, Done), (GRANT, Done), (Edit(1), Done)])),
        (
            "P7",
            also(SUBMITTED, |observations| {
                observations.repeats.push([CommandResponse::Done, CommandResponse::Jobs(Vec::new())]);
            }),
        ),
        ("P7", one_job(&[(Read, Is(Some(Status::Queued)))])),
        ("P8", one_job(&[(Submit, Done), (GRANT, Done), (FINISH, Done), (Read, Is(None))])),
        ("P9", also(SUBMITTED, |observations| observations.members.extend([(1, 77), (2, 78)]))),
        ("P10", one_job(&[(Submit, Done), (GRANT, Done), (Grant(LeaseId(6)), Done)])),
        ("P10", also(&[(Submit, Done), (GRANT, Done)], |observations| _ = observations.due.insert(JobId(1), 1_000))),
        (
            "P10",
            also(&[(Submit, Done), (GRANT, Done), (Grant(LeaseId(6)), Done)], |observations| {
                _ = observations.abandoned_leases.insert(LeaseId(5), 1_000);
            }),
        ),
        ("P11", also(SUBMITTED, |observations| observations.waits.push(wait(1, 9)))),
        (
            "P12",
            also(&[(Submit, Done), (GRANT, Done), (Read, Is(Some(Status::Running)))], |observations| {
                _ = observations.abandoned_jobs.insert(JobId(1));
            }),
        ),
    ];

    for (guarantee, observations) in broken {
        let found = check_guarantees(&observations).expect_err(guarantee);
        assert!(found.starts_with(&format!("{guarantee}: ")), "{guarantee} was broken, and the judge says {found}");
    }
}

#[test]
fn normal_job_lifecycle_has_no_violations() {
    let mut observations = one_job(&[
        (Submit, Done),
        (GRANT, Done),
        (Cancel, Refused),
        (End(LeaseId(5), FinishKind::GiveUp), Done),
        (Edit(1), Done),
        (Requeue, Done),
        (Requeue, Same),
        (Grant(LeaseId(6)), Done),
        (Edit(2), Refused),
        (FindMark(1), Done),
        (FINISH, Refused),
        (End(LeaseId(6), FinishKind::Success), Done),
        (Read, Is(Some(Status::Success))),
        (Delete, Done),
        (Read, Is(None)),
    ]);

    // It is unknown when, or whether, the cancellation of job 2 took effect.
    observations.record_job_call(JobId(2), (200, 210), Submit, Some(Done));
    observations.record_job_call(JobId(2), (220, NEVER_COMPLETED), Cancel, None);
    observations.record_job_call(JobId(2), (230, 235), Read, Some(Is(Some(Status::Queued))));
    observations.record_job_call(JobId(2), (240, 245), Read, Some(Is(Some(Status::Canceled))));

    observations.due.insert(JobId(3), 1_000);
    observations.record_job_call(JobId(3), (300, 310), Submit, Some(Done));
    observations.record_job_call(JobId(3), (990, 1_001), Grant(LeaseId(7)), Some(Done));

    // Both workers that claimed job 5 crashed.
    observations.record_job_call(JobId(5), (1_100, 1_105), Submit, Some(Done));
    observations.record_job_call(JobId(5), (1_110, 1_115), Grant(LeaseId(9)), Some(Done));
    observations.record_job_call(JobId(5), (1_130, 1_135), Grant(LeaseId(10)), Some(Done));
    observations.record_job_call(JobId(5), (1_140, 1_145), Read, Some(Is(Some(Status::Running))));
    observations.record_job_call(JobId(5), (1_150, 1_155), Read, Some(Is(Some(Status::Queued))));
    observations.abandoned_jobs.insert(JobId(5));
    observations.abandoned_leases.extend([(LeaseId(9), 20), (LeaseId(10), 20)]);

    observations.restored.push((JobId(4), LeaseId(8)));
    observations.repeats.push([CommandResponse::Done, CommandResponse::Done]);
    observations.members.extend([(1, 77), (2, 77)]);
    observations.waits.push(wait(1, 2));
    for (at, call) in
        [DrainOperation::Drain(true), DrainOperation::Submit { accepted: false }, DrainOperation::Drain(false)]
            .iter()
            .enumerate()
    {
        observations.record_drain_call((10 * at as u64 + 1, 10 * at as u64 + 2), *call);
    }

    assert_eq!(check_guarantees(&observations), Ok(()));
}
