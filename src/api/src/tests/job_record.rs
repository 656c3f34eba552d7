//! A [`JobRecord`] holds everything that a node writes, and tolerates nodes of other releases.

use raftq_types::{
    ids::{Index, LeaseId, OptionalWallMs, Priority},
    job::{Attempt, Job, Json, Lease, LeaseOwner, Op, OpResult, OpStatus, Reason, Status, WaitState},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::spec;
use crate::{
    Blocker, Field, JobId, JobParts, JobRecord, JobStatus, PRECEDING_OP, StatusName, Suspension, WallMs,
    endpoints::WaitResponse,
};

/// Returns a running job that has every optional part.
fn running_job() -> JobParts {
    let spec = spec(
        r#"{"name": "nightly", "groups": ["etl"], "needs": {"cores": 1.5}, "meta": {"a": 1},
            "ops": [{"kind": "x", "args": [1], "depends": [[3, ["success"]]]}, {"body": {"base64": "/w=="}}]}"#,
    );
    let holder = LeaseOwner { worker: "w1".into(), host: "n1".into(), pid: 7, ..LeaseOwner::default() }.into();
    let lease = Lease::new(LeaseId(9), holder, 100, None);
    let queued = Op::new("x".into(), Priority(0));
    let running = Op { status: OpStatus::Running(Box::new(lease)), ..queued.clone() };

    let mut parts = JobParts::new(Job {
        id: JobId(17),
        shape: std::sync::Arc::default(),
        policy: spec.policy.clone().into(),
        wait: WaitState::default(),
        ops: [running, queued].into(),
        received_at: WallMs(1),
        started_at: OptionalWallMs::default(),
        ended_at: OptionalWallMs::default(),
        changed_at: WallMs(2),
        version: Index(5),
        extras: None,
        spec_bytes: 0,
        archived: false,
    });

    parts.spec = Some(spec.into());
    parts.results.insert(0, OpResult { result: Some(Json("[true]".into())), jobs: Vec::new() });
    parts.attempts.insert(0, vec![Attempt { number: 1, exit_code: Some(3), ..Attempt::default() }]);
    parts.reasons.push(Reason { source: "me".into(), text: "testing".into(), at: WallMs(3) });
    parts.blocked_by.push(Blocker { id: JobId(3), status: Some(StatusName(Status::Suspended)), queue: None });
    parts.heard_at = Some(WallMs(4));
    parts.counts.releases = 1;
    parts.counts.suspensions = 2;
    parts.counts.requeues = 3;
    parts
}

/// Asserts that `decoded` has every value of `written`, at any depth.
fn assert_contains(decoded: &Value, written: &Value, path: &str) {
    match written {
        Value::Object(fields) => {
            for (name, value) in fields {
                let path = format!("{path}.{name}");
                assert_contains(decoded.get(name).unwrap_or_else(|| panic!("{path} is missing")), value, &path);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                assert_contains(&decoded[index], item, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(decoded, written, "{path}"),
    }
}

#[test]
fn decode_full_job_keeps_every_value() {
    let written = json!(running_job().select(Field::ALL).similar(2));
    assert_contains(&json!(JobRecord::deserialize(&written).unwrap()), &written, "job");
}

fn job_with_deadline() -> JobParts {
    let mut job = running_job().job;
    let spec = crate::decode_spec(br#"{"sleep": 1, "expire_ms": 5000}"#).unwrap();
    job.policy = spec.policy.clone().into();
    JobParts::new(job)
}

#[test]
fn select_rare_fields_writes_those_that_are_set() {
    let fields = ["id", "expire_ms", "continued_as"].map(|name| Field::named(name).unwrap());

    assert_eq!(json!(job_with_deadline().select(&fields)), json!({ "id": 17, "expire_ms": 5000 }));
}

#[test]
fn select_all_fields_writes_whole_job() {
    let job = job_with_deadline();

    let whole = serde_json::to_string(&job.select(&Field::whole())).unwrap();

    assert!(whole.ends_with(r#""max_ram_mb":null,"expire_ms":5000}"#), "{whole}");
}

#[test]
fn decode_job_without_spec_uses_defaults() {
    let parts = JobParts { spec: None, ..running_job() };
    let job = JobRecord::deserialize(json!(parts.select(Field::ALL))).unwrap();
    assert!(job.groups.is_empty());
    assert!(!job.keep_output);
    assert!(job.ops[0].args.is_null());
    assert_eq!(JobRecord::deserialize(json!({})).unwrap(), JobRecord::default());
}

#[test]
fn decode_job_of_newer_release_keeps_unknown_values() {
    let written = json!({ "status": "later", "suspended": "frozen", "on_failure": "page", "lease_phase": "parked" });
    let job = JobRecord::deserialize(&written).unwrap();
    assert_eq!(job.status, JobStatus::Unknown("later".to_owned()));
    assert_eq!(job.known_suspension(), None);
    assert_contains(&json!(job), &written, "job");

    let written = json!({ "later": 1, "suspended": "on_hold", "needs": { "later": 1 }, "backoff": { "later": 1 } });
    assert_eq!(JobRecord::deserialize(written).unwrap().known_suspension(), Some(Suspension::OnHold));
}

#[test]
fn decode_wait_response_keeps_user_json_unchanged() {
    let user_json = r#"{"b": 123456789012345678901234567890, "a": 1.50}"#;
    let text = format!(r#"{{"job": {{"meta": {user_json}, "ops": [{{"result": {user_json}}}]}}}}"#);
    let WaitResponse::<JobRecord>::Changed(changed) = serde_json::from_str(&text).unwrap() else { panic!("no job") };
    assert_eq!([changed.job.meta.text(), changed.job.ops[0].result.text()], [user_json; 2]);
    assert!(matches!(serde_json::from_str(r#"{"unchanged": true}"#), Ok(WaitResponse::<JobRecord>::Unchanged(_))));
}

#[test]
fn every_status_keeps_its_name() {
    for status in Status::ALL {
        let decoded = JobStatus::from(status.name());
        assert_eq!(decoded.name(), status.name());
        assert_eq!(decoded.is_final(), status.is_final());
        assert_eq!(JobStatus::LIVE.contains(&decoded), !status.is_final());
    }
}

#[test]
fn last_attempt_after_failed_op_skips_copied_failure() {
    let ops = json!([{ "history": [{ "exit_code": 3 }] }, { "history": [{ "fail_reason": PRECEDING_OP }] }]);
    let job = JobRecord::deserialize(json!({ "ops": ops })).unwrap();
    assert_eq!(job.last_attempt().unwrap().exit_code, Some(3));
}
