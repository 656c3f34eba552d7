//! POST /v1/jobs/{id}/rerun: submits a copy of a job, regardless of the original's outcome.

use std::sync::Arc;

use raftq_api::{Depends, RerunRequest, SubmitResult};
use raftq_core::rows::{Row, RowKey, Rows};
use raftq_types::{
    access::{Role, denial::Denial},
    applied::Answer,
    command::Command,
    ids::JobId,
    job::{Spec, When},
    refusal::Refusal,
};

use super::read::find;
use crate::http::{
    auth::audit,
    error::Failure,
    request::{Call, params::JobPath, response::Reply},
};

pub async fn rerun(JobPath(id): JobPath, call: Call) -> Result<Reply, Failure> {
    let RerunRequest { depends } = call.decode_or_empty().await?;
    call.leader_only().await?;
    let view = call.view().await?;
    let seen = find(&call, &view, id, &[])?;
    let Some((spec, _)) = seen.rows.get(&RowKey::Spec(id)).and_then(Row::into_spec) else {
        return Err(call.missing(id));
    };
    check_submitter(&call, id, &spec)?;
    let jobs = vec![Ok(Arc::new(anew(Arc::unwrap_or_clone(spec), depends)))];
    let committed = call.propose(Command::Submit { jobs, atomic: false }).await?;
    let Answer::Submitted(mut submitted) = committed.answer else { return Err(Failure::odd_answer()) };
    match submitted.pop() {
        Some(Ok(new)) if new.existed => {
            let message = format!("job {} has its unique key, and has not ended: kick or cancel that one", new.id);
            Err(Refusal::Conflict { message: message.into() }.into())
        }
        Some(Ok(new)) => Ok(Reply::json(&SubmitResult::from(Ok(new))).at(committed.index)),
        Some(Err(refusal)) => Err(refusal.into()),
        None => Err(Failure::odd_answer()),
    }
}

/// Checks that the requester is the submitter or an operator, because the requester owns the copy and can read its
/// variables.
fn check_submitter(call: &Call, id: JobId, spec: &Spec) -> Result<(), Failure> {
    let is_own = spec.submitted_by.as_deref() == Some(&*call.context.principal);
    let Some(known) = call.who.known().filter(|known| !is_own && !known.token.roles.allow(Role::Operate)) else {
        return Ok(());
    };
    if known.is_required {
        let refused = Failure::from(Refusal::Denied(Denial::OtherSubmitter { id }));
        audit::refused(&call.http, &call.context, call.caller.address(), &refused);
        return Err(refused);
    }
    // If the token cannot see the job, the denial was already recorded when the job was read.
    if known.token.roles.allow(Role::Read) && known.token.reaches(&spec.queue) {
        call.http.observe(&call.context, &call.who, "submitter");
    }
    Ok(())
}

/// Builds the spec of the copy, which belongs to the requester. The copy has no delay and waits only for `depends`,
/// because the original dependencies no longer apply.
fn anew(mut spec: Spec, mut depends: Vec<Depends>) -> Spec {
    spec.ops.iter_mut().for_each(|op| op.depends = depends.drain(..).map(Into::into).collect());
    Spec { submitted_by: None, parent: None, batch_name: None, reasons: Vec::new(), when: When::Now, ..spec }
}
