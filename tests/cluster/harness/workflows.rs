//! The calls of a scripted worker that supports workflow steps.

use serde_json::{Value, json};

use super::{session::Session, worker::Grant};

/// Claims and starts a job as a worker that supports step outcomes.
#[track_caller]
pub fn claim_with_outcomes(session: &Session) -> Grant {
    session.claim_with(json!({"start": true, "steps": true, "step_outcomes": true})).pop().expect("a job is ready")
}

#[track_caller]
pub fn suspend_workflow(session: &Session, grant: &Grant, steps: &Value) {
    session.lease_ok(grant.item("suspend", json!({"steps": steps})));
}
