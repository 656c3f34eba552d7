//! Proposes a submission and builds its response.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::{Submission, SubmitAnswer, SubmitResult, long_commands, status_of};
use raftq_raft::{CommittedResponse, Consistency};
use raftq_types::{applied::CommandResponse, job::Spec, refusal::Refusal};

use super::{environments::inline_environments, limit_differences::RequestedLimits, unique_keys};
use crate::http::{
    error::ApiError,
    request::{ApiRequest, response::JsonResponse},
};

/// Enough for the JSON of an accepted job's result.
const RESULT_BYTES: usize = 64;

/// A committed submission.
pub struct SubmittedJobs {
    index: u64,
    results: Vec<SubmitResult>,
    /// The specs that have a unique key, by position.
    keyed_specs: Vec<Option<Arc<Spec>>>,
    limits: RequestedLimits,
    long_command_queues: BTreeSet<Arc<str>>,
    is_single_job: bool,
    is_resubmission: bool,
}

/// Submits the jobs, whose environments must already be stored.
pub async fn propose(call: &ApiRequest, submission: Submission) -> Result<SubmittedJobs, ApiError> {
    // The proposal consumes the submission, so first keep what the response needs.
    let is_single_job = submission.lone;
    let is_resubmission = submission.once;
    let keyed_specs = unique_keys::with_unique_keys(&submission);
    let limits = RequestedLimits::of(&submission);
    let long_command_queues =
        submission.jobs.iter().flatten().filter_map(|spec| long_commands::queue_of(spec)).collect();

    let committed = propose_or_inline(call, submission).await?;
    let CommandResponse::Submitted(results) = committed.answer else { return Err(ApiError::unexpected_result()) };
    let results = results.into_iter().map(Into::into).collect();
    Ok(SubmittedJobs {
        index: committed.index,
        results,
        keyed_specs,
        limits,
        long_command_queues,
        is_single_job,
        is_resubmission,
    })
}

impl SubmittedJobs {
    /// A rejected single job gets the error's HTTP status. A batch gets status 200, regardless of the results of the
    /// individual jobs.
    pub async fn into_response(self, call: &ApiRequest) -> JsonResponse<SubmitAnswer> {
        let Self { index, mut results, keyed_specs, limits, long_command_queues, is_single_job, is_resubmission } =
            self;
        let mut warnings = Vec::new();
        if is_resubmission {
            warnings.extend(Box::pin(unique_keys::warn_of_stale_inputs(call, index, &keyed_specs, &results)).await);
        }
        let failed_holders = unique_keys::failed_holders(call, index, &keyed_specs, &results).await;
        unique_keys::report_differences(call, index, keyed_specs, &mut results).await;
        limits.report(call, index, &mut results).await;

        let mut response = SubmitAnswer { failed_holders, ..SubmitAnswer::default() };
        if !long_command_queues.is_empty() && results.iter().any(|result| result.ok) {
            warnings.extend(pool_warnings(call, index, &long_command_queues).await.unwrap_or_default());
        }
        response.warnings = (!warnings.is_empty()).then_some(warnings);

        response.error = results.first().and_then(|result| result.error.clone()).filter(|_| is_single_job);
        let status = response.error.as_ref().map_or(200, |error| status_of(&error.code));
        let list_bytes = results.len() * RESULT_BYTES;
        response.results = results;
        JsonResponse::with_size_hint(&response, list_bytes).with_status_code(status).at_index(index)
    }
}

/// Read errors are ignored, because the jobs have already been submitted.
async fn pool_warnings(call: &ApiRequest, index: u64, queues: &BTreeSet<Arc<str>>) -> Option<Vec<String>> {
    let view = call.command_view(Consistency::Local, index, call.context.deadline).await.ok()?;
    let pool = view.with_state(|reading| reading.state().pool().clone());
    let members = call.http.node.status().members.len();

    let scope = call.read_scope();
    let visible = queues.iter().filter(|queue| scope.as_ref().is_none_or(|scope| scope.includes_queue(queue)));
    Some(visible.filter_map(|queue| long_commands::warning(queue, &pool, members)).collect())
}

/// New environments can evict environments that no job refers to yet. If that happened to an environment of this
/// submission, the jobs are resubmitted with the environment inlined in each spec.
async fn propose_or_inline(call: &ApiRequest, mut submission: Submission) -> Result<CommittedResponse, ApiError> {
    if submission.environments.is_empty() {
        return propose_once(call, submission).await;
    }

    match propose_once(call, submission.clone()).await {
        Err(ApiError::Rejected(Refusal::EnvironmentGone)) => {
            let environments = std::mem::take(&mut submission.environments);
            propose_once(call, inline_environments(submission, environments).await?).await
        }
        outcome => outcome,
    }
}

async fn propose_once(call: &ApiRequest, submission: Submission) -> Result<CommittedResponse, ApiError> {
    // Waiting claims share the entry, so that a job starts after one commit instead of two.
    let claims = &call.http.waiters.claims;
    let (companions, _unclaimed_job) = claims.companions_for(submission.jobs.iter().flatten(), &call.http.node);
    let command = submission.into_command();
    call.check_level(&command)?;
    call.propose_with_companions(command, companions).await
}
