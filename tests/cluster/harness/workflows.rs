//! The calls of a scripted worker that supports workflow steps.

use serde_json::{Value, json};

use super::{session::Session, worker::Grant};

/// Claims and starts a job as a worker that supports step outcomes.
#[track_caller]
pub fn claim_with_outcomes(session: &Session) -> Grant {
    session.claim_with(json!({"start": true, "steps": true, "step_outcomes": true})).pop().expect("a job is ready")
}

/// Claims and starts a job as a worker that also supports undos.
#[track_caller]
pub fn claim_with_undos(session: &Session) -> Grant {
    session.claim_with(json!({"start": true, "step_outcomes": true, "undo": true})).pop().expect("a job is ready")
}

#[track_caller]
pub fn record(session: &Session, grant: &Grant, fields: Value) -> Value {
    session.lease_ok(grant.item("record", fields))
}

/// Lists these fields of each step that a grant includes.
pub fn granted_steps(grant: &Grant, fields: &[&str]) -> Value {
    let steps = grant.raw["job"]["steps"]["steps"].as_array().into_iter().flatten();
    steps.map(|step| fields.iter().map(|field| step[field].clone()).collect::<Value>()).collect()
}

#[track_caller]
pub fn suspend_workflow(session: &Session, grant: &Grant, steps: &Value) {
    session.lease_ok(grant.item("suspend", json!({"steps": steps})));
}
