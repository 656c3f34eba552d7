//! Stores a submitter's environment once for all jobs that refer to it.

use raftq_types::{
    applied::Answer,
    job::{Json, Spec},
    limits,
    refusal::Refusal,
};

use crate::{
    rows::{Row, RowKey},
    step::Step,
};

/// Stores an environment, so that subsequently submitted jobs can refer to its digest.
pub fn environment(step: &mut Step, digest: u128, value: &Json) -> Answer {
    if let Err(refusal) = limits::check_text("environment", Some(&value.0), limits::ENVIRONMENT_BYTES_MAX) {
        return Answer::Refused(refusal);
    }
    let state = &mut *step.state;
    if state.environments.knows(digest) {
        return Answer::Done;
    }
    let full = state.environments.count() >= limits::ENVIRONMENTS_MAX;
    if full && !state.environments.delete_unused(&mut state.changes) {
        let message = "too many distinct environments are kept; submit without one, or delete jobs that name them";
        return Answer::Refused(Refusal::Busy { message: message.into() });
    }
    state.environments.add(&mut state.changes, digest);
    state.changes.put(RowKey::Environment(digest), Row::Json(value.clone()));
    Answer::Done
}

/// Rejects a spec whose environment is not stored.
pub fn check(step: &Step, spec: &Spec) -> Result<(), Refusal> {
    match spec.environment {
        Some(digest) if !step.state.environments.knows(digest) => {
            Err(Refusal::invalid("environment", "is not kept any more; send it again"))
        }
        _ => Ok(()),
    }
}
