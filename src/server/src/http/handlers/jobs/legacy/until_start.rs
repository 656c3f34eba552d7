//! `"unique_until": "start"` below feature level 11: a unique key that applies only until the job with that key starts. For example, a worker
//! that has started to index a page may miss later changes, so one more job has to be queued.
//!
//! The queue retains a key until the job finishes. A job submitted while the key's holder is running therefore gets the
//! next form of the key, to which the same rule applies. Removing the key from the running job was rejected, because
//! that would modify a leased job.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::{Submission, SubmitResult};
use raftq_core::State;
use raftq_raft::Consistency;
use raftq_types::{
    applied::CommandResponse,
    command::Command,
    job::{JobRef, Spec},
    refusal::Refusal,
};

use crate::{
    http::{error::ApiError, request::ApiRequest},
    views::jobs::read,
};

/// The number of forms of a key. More jobs with the same key are unlikely to run concurrently.
const KEY_VARIANTS_MAX: u64 = 9;

/// Removes the option from the specs if the core does not support it yet, and returns the positions of those specs.
pub fn take_positions(call: &ApiRequest, submission: &mut Submission) -> BTreeSet<usize> {
    if call.http.node.feature_level().rules().conflict_policies {
        return BTreeSet::new();
    }
    for at in &submission.until_start {
        let job = &mut submission.jobs[*at];
        let Ok(spec) = job else { continue };
        Arc::make_mut(spec).unique_until_start = false;
        // The job may be resubmitted in a later entry, in which positions and names of this request mean nothing.
        if spec.awaited().any(|on| matches!(on, JobRef::Back(_) | JobRef::Named(_))) {
            let message = "cannot depend on jobs of the same request until all members of the cluster run this version";
            *job = Err(Refusal::invalid("unique_until", message));
        }
    }
    submission.until_start.clone()
}

/// Resubmits each job whose key holder has started, using the next form of the key. Returns the log index of the last
/// result.
pub async fn submit_next(
    call: &ApiRequest,
    mut index: u64,
    until_start: &BTreeSet<usize>,
    specs: &[Option<Arc<Spec>>],
    results: &mut [SubmitResult],
) -> Result<u64, ApiError> {
    for variant in 2..=KEY_VARIANTS_MAX {
        let existed = until_start.iter().filter(|at| results[**at].existed == Some(true));
        let existed: Vec<_> = existed.filter_map(|at| Some((*at, results[*at].id?))).collect();
        if existed.is_empty() {
            break;
        }

        let view = call.command_view(Consistency::Local, index, call.context.deadline).await?;
        let has_started = |state: &State, id| state.job(id).is_none_or(|job| job.lease().is_some());
        let snapshot = read::query_state(&view, |state| {
            existed.iter().filter(|(_, id)| has_started(state, *id)).map(|(at, _)| *at).collect::<Vec<_>>()
        });
        let next = |at: &usize| specs.get(*at)?.as_ref().map(|spec| (*at, next_key_variant(spec, variant)));
        let (positions, jobs): (Vec<usize>, Vec<_>) = snapshot.value.iter().filter_map(next).unzip();
        if positions.is_empty() {
            break;
        }

        let jobs = jobs.into_iter().map(Ok).collect();
        let key = call.context.key_for_part(variant, &call.body);
        let committed = call.propose_with_key(key, Command::Submit { jobs, atomic: false }).await;
        // The other jobs are already submitted, so the overall outcome is unknown.
        let committed = committed.map_err(|_| ApiError::outcome_unknown())?;
        let CommandResponse::Submitted(next) = committed.answer else { return Err(ApiError::unexpected_result()) };

        positions.into_iter().zip(next).for_each(|(at, result)| results[at] = result.into());
        index = committed.index;
    }
    Ok(index)
}

fn next_key_variant(spec: &Arc<Spec>, form: u64) -> Arc<Spec> {
    let mut spec = Arc::clone(spec);
    let unique = spec.unique.as_deref().unwrap_or_default();
    Arc::make_mut(&mut spec).unique = Some(format!("{unique} ({form})").into());
    spec
}
