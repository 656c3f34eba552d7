//! The failure job: the handler that a spec names in `on_failure_job`.
//!
//! The entry in which a job fails also submits its handler, so that no later request can change or delete the spec
//! first. If that entry cannot, the failure's notice remains for the leader ([`raftq_types::notice`]).

use std::sync::Arc;

use raftq_types::{
    command::CancelHow,
    ids::JobId,
    job::{Depends, FinalStatuses, Job, JobRef, Spec, Status},
    notice::{FailureNotice, NoticeId},
    refusal::Refusal,
};

use crate::{
    commands::{cancel, notices, submit::cardinality},
    context::{ApplyContext, view::RequestView},
    rows::workflow::failure_job_key,
};

const FAILED_JOB_RETRIED: &str = "the failed job was retried";

/// Rejects a spec whose failure job could not be submitted, while the submitter can still be told.
pub fn check(view: RequestView, spec: &Spec) -> Result<(), Refusal> {
    let Some(job) = &spec.failure_job else { return Ok(()) };
    view.authorize_new_job(&job.queue, None)?;
    cardinality::check_cardinality(view.state, job).map_err(|refusal| refusal.within("on_failure_job"))
}

/// Submits the handlers for the failures of the current entry, up to the first that must wait.
pub fn submit_new(context: &mut ApplyContext) {
    let mut first = NoticeId { index: context.index, number: 0 };
    while let Some((notice, failed)) = next_notice(context, first)
        && context.has_budget()
        && submit(context, notice, failed)
    {
        first = notice;
    }
}

fn next_notice(context: &ApplyContext, first: NoticeId) -> Option<(NoticeId, JobId)> {
    context.state.notices.range(first..).find_map(|(id, notice)| match notice {
        FailureNotice::FailureJob(failed) => Some((*id, *failed)),
        _ => None,
    })
}

/// Submits the handler of a job that has failed. Returns false if the cluster cannot accept the handler yet.
pub(super) fn submit(context: &mut ApplyContext, notice: NoticeId, failed: JobId) -> bool {
    notices::resolve(context, notice, |context| {
        let Some(handler) = build(context, failed) else { return true };
        match notices::try_submit(context, &Arc::new(handler)) {
            None => return false,
            Some(Ok(handler)) => context.record_failure_job(failed, handler),
            Some(Err(refusal)) => context.record_rejected_failure_job(failed, &refusal),
        }
        true
    })
}

/// Returns `None` if the job has been retried or deleted since it failed, or if an edit has removed its handler.
fn build(context: &ApplyContext, id: JobId) -> Option<Spec> {
    let status = context.live_job(id).map(Job::status).or_else(|| Some(context.finished_job(id)?.status()))?;
    if !matches!(status, Status::Suspended | Status::Error | Status::Canceled) {
        return None;
    }
    let failed = context.spec(id)?;
    let mut spec = Spec::clone(failed.failure_job.as_ref()?);

    // The dependency gives the handler the error. A user can cancel the failed job in the meantime.
    let accept = FinalStatuses { success: false, error: true, canceled: true };
    spec.ops[0].depends.push(Depends { on: JobRef::Id(id), accept });

    spec.comment.get_or_insert_with(|| format!("handles the failure of job {id}").into());
    spec.tenant = spec.tenant.or_else(|| failed.tenant.clone());
    spec.submitted_by.clone_from(&failed.submitted_by);
    spec.copy_grant(&failed);
    Some(spec)
}

/// Cancels the handler of a job that runs again, unless the handler has started. The handler could otherwise make up
/// for the failure after the job has succeeded.
pub fn withdraw(context: &mut ApplyContext, retried: JobId) {
    let handler = context.read(failure_job_key(retried)).map(JobId);
    let has_not_run = |id: &JobId| context.live_job(*id).is_some_and(|job| job.started_at.time().is_none());
    if let Some(handler) = handler.filter(has_not_run) {
        // The handler can be in a queue that the request's token does not reach.
        let rights = context.rights.take();
        cancel::cancel_one(context, handler, CancelHow::Waiting, Some(FAILED_JOB_RETRIED)).ok();
        context.rights = rights;
    }
}
