//! POST /v1/jobs

use std::sync::Arc;

use raftq_api::{Submission, SubmitAnswer, decode_submission, run_as};
use raftq_types::job::{OnConflict, Origin};

use super::{environments::store_environments, submission::propose, unique_keys};
use crate::http::{
    error::ApiError,
    request::{ApiRequest, headers, params, response::JsonResult},
};
use crate::unknown_groups;

/// Submits one job or a batch.
pub async fn submit(call: ApiRequest) -> JsonResult<SubmitAnswer> {
    let submission = prepare(&call, decode(&call).await?).await?;
    let submission = store_environments(&call, submission).await?;

    let submitted = propose(&call, submission).await?;
    Ok(submitted.into_response(&call).await)
}

/// Applies the token's user and the defaults to decoded jobs, and checks what the state machine does not.
pub(super) async fn prepare(call: &ApiRequest, mut submission: Submission) -> Result<Submission, ApiError> {
    // Unique keys compare jobs as they are stored.
    if let Some(user) = call.principal.run_as() {
        submission.jobs.iter_mut().flatten().for_each(|spec| run_as(spec, user));
    }

    let mut submission = unique_keys::expand_keys(call, submission).await?;
    if unknown_groups::depend_on_groups(&submission.jobs) {
        Box::pin(call.reject_unknown_groups(submission.jobs.iter_mut().collect())).await?;
    }
    set_default_tenants(&mut submission);
    set_default_policies(&mut submission);
    Ok(submission)
}

/// Decodes the jobs, and adds the request's information about their sender.
async fn decode(call: &ApiRequest) -> Result<Submission, ApiError> {
    params::reject_any(&call.context.path)?;
    let submitter = Arc::clone(&call.context.principal);
    let parent = headers::parent_job(&call.headers)?;
    let mut submission = call.decode_with(move |body| Ok(decode_submission(body, &submitter)?)).await?;

    for spec in submission.jobs.iter_mut().flatten().filter(|_| parent.is_some()) {
        let spec = Arc::make_mut(spec);
        spec.origin = parent.map(Origin::RunningJob);
        if let Some(key) = &mut spec.key {
            Arc::make_mut(key).sender = parent;
        }
    }
    Ok(submission)
}

/// A failed job must not absorb a new request. Lists get the same default, because clients merge single submissions.
fn set_default_policies(submission: &mut Submission) {
    let specs = submission.jobs.iter_mut().flatten().filter(|spec| spec.unique.is_some() && spec.on_conflict.is_none());
    for spec in specs.filter(|_| !submission.once) {
        Arc::make_mut(spec).on_conflict = Some(OnConflict::RetryFailed);
    }
}

/// Otherwise, the state machine of every node would copy each spec to do the same. A job with a unique key stays as it
/// was written, because it can be compared with an existing job or replace that job.
fn set_default_tenants(submission: &mut Submission) {
    let specs = submission.jobs.iter_mut().flatten().filter(|spec| spec.unique.is_none() && spec.tenant.is_none());
    let mut specs = specs.map(Arc::make_mut);
    let Some(first) = specs.next() else { return };
    first.set_default_tenant();

    // The jobs of a request have the same submitter.
    for spec in specs {
        spec.tenant.clone_from(&first.tenant);
    }
}
