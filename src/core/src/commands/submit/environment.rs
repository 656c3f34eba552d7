//! Stores a submitter's environment once for all jobs that refer to it.

use raftq_types::{
    applied::CommandResponse,
    job::{Json, Spec},
    limits,
    refusal::{FieldCause, Refusal, StateCause},
};

use crate::{context::ApplyContext, rows::keys, state::State};

/// Stores an environment, so that subsequently submitted jobs can refer to its digest.
pub fn store_environment(context: &mut ApplyContext, digest: u128, value: &Json) -> CommandResponse {
    if let Err(refusal) = limits::check_text("environment", Some(&value.0), limits::ENVIRONMENT_BYTES_MAX) {
        return CommandResponse::Refused(refusal);
    }
    let state = &mut *context.state;
    if state.environments.contains(digest) {
        return CommandResponse::Done;
    }

    // An environment that a job uses costs less than the copies that the jobs would otherwise carry.
    let counted = if state.rules().tables_favor_new_entries {
        state.environments.unused_count()
    } else {
        state.environments.count()
    };
    let full = counted >= limits::ENVIRONMENTS_MAX;
    if full && !state.environments.evict_unused(&mut state.changes) {
        return CommandResponse::Refused(StateCause::TooManyEnvironments.into());
    }

    state.environments.add(&mut state.changes, digest);
    state.changes.put(keys::Environment(digest), value.clone());
    CommandResponse::Done
}

/// Rejects a spec whose environment is not stored.
pub fn check(state: &State, spec: &Spec) -> Result<(), Refusal> {
    match spec.environment {
        Some(digest) if !state.environments.contains(digest) => Err(FieldCause::UnknownEnvironment.at("environment")),
        _ => Ok(()),
    }
}
