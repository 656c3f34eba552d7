//! POST /v1/jobs

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use raftq_api::{Submission, SubmitAnswer, SubmitResult, decode_submission, status_of};
use raftq_raft::Committed;
use raftq_types::{applied::Answer, command::Command, feature_level::FeatureLevel, job::Json, refusal::Refusal};

use super::{resubmit_legacy, unique_keys, unique_until_start::submit_next};
use crate::http::{
    error::Failure,
    request::{Call, off_the_runtime, params, response::Reply},
};

/// Stores the environments before the jobs that refer to them. This step does not use the request's idempotency key,
/// because storing an environment twice has no effect.
async fn keep_environments(call: &Call, submission: Submission) -> Result<Submission, Failure> {
    let mut environments = submission.environments.clone();
    // Propose concurrently, so that the environments share log entries. A few hundred sequential proposals would exceed
    // the request's deadline.
    let kept = environments.iter().map(|(digest, value)| keep_environment(call, *digest, value.clone()));
    let kept: Vec<bool> = join_all(kept).await.into_iter().collect::<Result<_, _>>()?;
    let mut kept = kept.into_iter();
    environments.retain(|_, _| kept.next() == Some(false));
    write_environments(submission, environments).await
}

/// Inlines the environments into the specs. This runs on a blocking thread, because the result can be megabytes in
/// size.
async fn write_environments(
    mut submission: Submission,
    environments: BTreeMap<u128, Json>,
) -> Result<Submission, Failure> {
    if environments.is_empty() {
        return Ok(submission);
    }
    off_the_runtime(move || {
        submission.write_environments(&environments)?;
        Ok(submission)
    })
    .await
}

/// Submits the jobs. New environments can evict environments that no job refers to yet. If that happened to an
/// environment of this submission, the jobs are resubmitted with the environment inlined in each spec.
async fn propose(call: &Call, mut submission: Submission) -> Result<Committed, Failure> {
    if submission.environments.is_empty() {
        return propose_now(call, submission).await;
    }
    match propose_now(call, submission.clone()).await {
        Err(Failure::Refused(Refusal::EnvironmentGone)) => {
            let environments = std::mem::take(&mut submission.environments);
            propose_now(call, write_environments(submission, environments).await?).await
        }
        outcome => outcome,
    }
}

async fn propose_now(call: &Call, submission: Submission) -> Result<Committed, Failure> {
    let command = match submission {
        Submission { jobs, atomic, once: true, earlier, .. } if renews_in_the_log(call) => {
            Command::SubmitAgain { jobs, atomic, earlier }
        }
        submission => submission.into_command(),
    };
    call.check_level(&command)?;
    call.propose(command).await
}

fn renews_in_the_log(call: &Call) -> bool {
    call.http.node.feature_level() >= FeatureLevel(10)
}

/// Stores an environment. Returns false if the cluster is at the limit and nothing can be evicted, because finished
/// jobs still refer to the stored environments. Each job then carries a copy of the environment.
pub(crate) async fn keep_environment(call: &Call, digest: u128, value: Json) -> Result<bool, Failure> {
    let command = Command::Environment { digest, value };
    match call.propose_until(None, command, call.context.deadline).await?.answer {
        Answer::Refused(Refusal::Busy { .. }) => Ok(false),
        Answer::Refused(refusal) => Err(refusal.into()),
        _ => Ok(true),
    }
}

/// Submits one job or a batch. A rejected single job gets the error's HTTP status. A batch gets status 200, regardless
/// of the results of the individual jobs.
pub async fn submit(call: Call) -> Result<Reply, Failure> {
    params::refuse_any(&call.context.path)?;
    let submitter = Arc::clone(&call.context.principal);
    let submission = call.decode_with(move |body| Ok(decode_submission(body, &submitter)?)).await?;
    let submission = unique_keys::complete(&call, submission).await?;
    let submission = keep_environments(&call, submission).await?;
    if submission.once && !renews_in_the_log(&call) {
        resubmit_legacy::renew(&call, &submission).await?;
    }
    let (lone, specs) = (submission.lone, unique_keys::with_unique_keys(&submission));
    let until_start = submission.until_start.clone();
    let committed = propose(&call, submission).await?;
    let Answer::Submitted(results) = committed.answer else { return Err(Failure::odd_answer()) };
    let mut results: Vec<SubmitResult> = results.into_iter().map(Into::into).collect();
    let index = submit_next(&call, committed.index, &until_start, &specs, &mut results).await?;
    unique_keys::compare(&call, index, specs, &mut results).await;
    let error = results.first().and_then(|result| result.error.clone()).filter(|_| lone);
    let status = error.as_ref().map_or(200, |error| status_of(&error.code));
    Ok(Reply::json(&SubmitAnswer { results, error }).status_number(status).at(index))
}
