//! Updates or replaces the jobs whose unique keys appear in a resubmitted list ([`crate::query::resubmitted_list`]).
//! Requires feature level 10.

use std::sync::Arc;

use raftq_types::{
    command::{CancelHow, JobEdit},
    ids::JobId,
    job::Spec,
};

use crate::{
    commands::{cancel, edit},
    query::resubmitted_list,
    step::ApplyContext,
};

/// Cancels job `id` because job `new` takes over its unique key.
pub fn replace(step: &mut ApplyContext, id: JobId, new: JobId) {
    let reason = resubmitted_list::replacement_reason(new);
    let Ok(named) = step.check_change(id).and_then(|()| Ok(step.find_authorized(id)?.authorized())) else { return };
    if step.state.rules().independent_wait_facts && step.live_job(id).is_some() {
        step.change_silently(named, |job, _| job.extras_mut().replaced_by = Some(new));
    }
    cancel::cancel_one(step, id, CancelHow::Waiting, Some(&reason)).ok();
}

/// Applies the resubmitted settings to a job. A job that cannot be edited is left unchanged, and the API reports the
/// differences.
pub fn update_settings(step: &mut ApplyContext, id: JobId, new: &Spec) {
    let renewed = || {
        resubmitted_list::updated_spec(step.live_job(id)?, &step.spec(id)?.0, new)
            .filter(|_| step.check_change(id).is_ok())
    };
    if let Some(spec) = renewed() {
        edit::edit_one(step, id, &JobEdit { spec: Ok(Some(Arc::new(spec))), read_at: None }, false).ok();
    }
}
