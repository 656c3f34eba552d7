//! POST /v1/jobs

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use raftq_api::{Submission, SubmitAnswer, SubmitResult, decode_submission, status_of};
use raftq_raft::CommittedResponse;
use raftq_types::{
    applied::CommandResponse,
    command::Command,
    job::{Json, Origin},
    refusal::Refusal,
};

use super::{legacy, limit_differences::RequestedLimits, unique_keys};
use crate::http::{
    error::ApiError,
    request::{
        ApiRequest, headers, params,
        response::{JsonResponse, JsonResult},
        run_blocking,
    },
};

/// Stores the environments before the jobs that refer to them. This step does not use the request's idempotency key,
/// because storing an environment twice has no effect.
async fn store_environments(call: &ApiRequest, submission: Submission) -> Result<Submission, ApiError> {
    let mut environments = submission.environments.clone();
    // Propose concurrently, so that the environments share log entries. A few hundred sequential proposals would exceed
    // the request's deadline.
    let stored = environments.iter().map(|(digest, value)| store_environment(call, *digest, value.clone()));
    let stored: Vec<bool> = join_all(stored).await.into_iter().collect::<Result<_, _>>()?;
    let mut stored = stored.into_iter();
    environments.retain(|_, _| stored.next() == Some(false));
    inline_environments(submission, environments).await
}

/// Inlines the environments into the specs. This runs on a blocking thread, because the result can be megabytes in
/// size.
async fn inline_environments(
    mut submission: Submission,
    environments: BTreeMap<u128, Json>,
) -> Result<Submission, ApiError> {
    if environments.is_empty() {
        return Ok(submission);
    }
    run_blocking(move || {
        submission.write_environments(&environments)?;
        Ok(submission)
    })
    .await
}

/// Submits the jobs. New environments can evict environments that no job refers to yet. If that happened to an
/// environment of this submission, the jobs are resubmitted with the environment inlined in each spec.
async fn propose(call: &ApiRequest, mut submission: Submission) -> Result<CommittedResponse, ApiError> {
    if submission.environments.is_empty() {
        return propose_now(call, submission).await;
    }
    match propose_now(call, submission.clone()).await {
        Err(ApiError::Rejected(Refusal::EnvironmentGone)) => {
            let environments = std::mem::take(&mut submission.environments);
            propose_now(call, inline_environments(submission, environments).await?).await
        }
        outcome => outcome,
    }
}

async fn propose_now(call: &ApiRequest, submission: Submission) -> Result<CommittedResponse, ApiError> {
    let companions = call.http.waiters.claims.companions_for(submission.jobs.iter().flatten(), &call.http.node);
    let command = match submission {
        Submission { jobs, atomic, once: true, earlier, .. } if supports_atomic_resubmit(call) => {
            Command::SubmitAgain { jobs, atomic, earlier }
        }
        submission => submission.into_command(),
    };
    call.check_level(&command)?;
    call.propose_with_companions(command, companions).await
}

fn supports_atomic_resubmit(call: &ApiRequest) -> bool {
    call.http.node.feature_level().rules().list_replacement
}

/// Stores an environment. Returns false if the cluster is at the limit and nothing can be evicted, because finished
/// jobs still refer to the stored environments. Each job then carries a copy of the environment.
pub(crate) async fn store_environment(call: &ApiRequest, digest: u128, value: Json) -> Result<bool, ApiError> {
    let command = Command::Environment { digest, value };
    match call.propose_until(None, command, call.context.deadline).await?.answer {
        CommandResponse::Refused(refusal) if refusal.code() == "busy" => Ok(false),
        CommandResponse::Refused(refusal) => Err(refusal.into()),
        _ => Ok(true),
    }
}

/// Submits one job or a batch. A rejected single job gets the error's HTTP status. A batch gets status 200, regardless
/// of the results of the individual jobs.
pub async fn submit(call: ApiRequest) -> JsonResult<SubmitAnswer> {
    params::reject_any(&call.context.path)?;
    let submitter = Arc::clone(&call.context.principal);
    let parent = headers::parent_job(&call.headers)?;
    let mut submission = call.decode_with(move |body| Ok(decode_submission(body, &submitter)?)).await?;
    for spec in submission.jobs.iter_mut().flatten().filter(|spec| parent.is_some() && !spec.groups.is_empty()) {
        Arc::make_mut(spec).origin = parent.map(Origin::RunningJob);
    }
    let until_start = legacy::until_start::take_positions(&call, &mut submission);
    let submission = unique_keys::expand_keys(&call, submission).await?;
    let submission = store_environments(&call, submission).await?;
    if submission.once && !supports_atomic_resubmit(&call) {
        legacy::resubmit::resubmit(&call, &submission).await?;
    }
    let (lone, specs) = (submission.lone, unique_keys::with_unique_keys(&submission));
    let limits = RequestedLimits::of(&submission);
    let committed = propose(&call, submission).await?;
    let CommandResponse::Submitted(results) = committed.answer else { return Err(ApiError::unexpected_result()) };
    let mut results: Vec<SubmitResult> = results.into_iter().map(Into::into).collect();
    let index = legacy::until_start::submit_next(&call, committed.index, &until_start, &specs, &mut results).await?;
    unique_keys::report_differences(&call, index, specs, &mut results).await;
    limits.report(&call, index, &mut results).await;
    let error = results.first().and_then(|result| result.error.clone()).filter(|_| lone);
    let status = error.as_ref().map_or(200, |error| status_of(&error.code));
    Ok(JsonResponse::json(&SubmitAnswer { results, error }).with_status_code(status).at_index(index))
}
