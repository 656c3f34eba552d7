//! POST /v1/jobs/{id}/rerun: submits a copy of a job, regardless of the original's outcome.

use std::sync::Arc;

use raftq_api::{Depends, RerunRequest, SubmitResult};
use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_types::{
    access::{Role, denial::Denial},
    applied::CommandResponse,
    command::Command,
    ids::JobId,
    job::{Spec, StartTime},
    refusal::Refusal,
};

use super::read::find;
use crate::http::{
    auth::audit,
    error::ApiError,
    request::{ApiRequest, params::JobPath, response::JsonResponse},
};

pub async fn rerun(JobPath(id): JobPath, call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let RerunRequest { depends } = call.decode_or_empty().await?;
    call.leader_only().await?;
    let view = call.view().await?;
    let seen = find(&call, &view, id, &[])?;
    let Some((spec, _)) = seen.rows.get(&RowKey::Spec(id)).and_then(Row::into_spec) else {
        return Err(call.job_not_found(id));
    };
    check_submitter(&call, id, &spec)?;
    let jobs = vec![Ok(Arc::new(rerun_spec(Arc::unwrap_or_clone(spec), depends)))];
    let committed = call.propose(Command::Submit { jobs, atomic: false }).await?;
    let CommandResponse::Submitted(mut submitted) = committed.answer else { return Err(ApiError::unexpected_result()) };
    match submitted.pop() {
        Some(Ok(new)) if new.existed => {
            let message = format!("job {} has its unique key, and has not ended: kick or cancel that one", new.id);
            Err(Refusal::Conflict { message: message.into() }.into())
        }
        Some(Ok(new)) => Ok(JsonResponse::json(&SubmitResult::from(Ok(new))).at_index(committed.index)),
        Some(Err(refusal)) => Err(refusal.into()),
        None => Err(ApiError::unexpected_result()),
    }
}

/// Checks that the requester is the submitter or an operator, because the requester owns the copy and can read its
/// variables.
fn check_submitter(call: &ApiRequest, id: JobId, spec: &Spec) -> Result<(), ApiError> {
    let is_own = spec.submitted_by.as_deref() == Some(&*call.context.principal);
    let Some(known) = call.who.verified_token().filter(|known| !is_own && !known.token.roles.allows(Role::Operate))
    else {
        return Ok(());
    };
    if known.is_required {
        let refused = ApiError::from(Refusal::Denied(Denial::OtherSubmitter { id }));
        audit::log_denial(&call.http, &call.context, call.caller.address(), &refused);
        return Err(refused);
    }
    // If the token cannot see the job, the denial was already recorded when the job was read.
    if known.token.roles.allows(Role::Read) && known.token.reaches(&spec.queue) {
        call.http.observe(&call.context, &call.who, "submitter");
    }
    Ok(())
}

/// Builds the spec of the copy, which belongs to the requester. The copy has no delay and waits only for `depends`,
/// because the original dependencies no longer apply.
fn rerun_spec(mut spec: Spec, mut depends: Vec<Depends>) -> Spec {
    spec.ops.iter_mut().for_each(|op| op.depends = depends.drain(..).map(Into::into).collect());
    Spec { submitted_by: None, parent: None, batch_name: None, reasons: Vec::new(), when: StartTime::Now, ..spec }
}
