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
    context::ApplyContext,
    query::resubmitted_list,
};

/// Cancels job `id` because job `new` takes over its unique key.
pub fn replace(context: &mut ApplyContext, id: JobId, new: JobId) {
    let reason = resubmitted_list::replacement_reason(new);
    let Ok(named) = context.check_change(id).and_then(|()| Ok(context.find_authorized(id)?.authorized())) else {
        return;
    };
    if context.state.rules().independent_wait_facts && context.live_job(id).is_some() {
        context.change_silently(named, |job, _| job.extras_mut().replaced_by = Some(new));
    }
    cancel::cancel_one(context, id, CancelHow::Waiting, Some(&reason)).ok();
}

/// Applies the resubmitted settings to a job. A job that cannot be edited is left unchanged, and the API reports the
/// differences.
pub fn update_settings(context: &mut ApplyContext, id: JobId, new: &Spec) {
    let renewed = || {
        resubmitted_list::updated_spec(context.live_job(id)?, &context.spec(id)?.0, new)
            .filter(|_| context.check_change(id).is_ok())
    };
    if let Some(spec) = renewed() {
        edit::edit_one(context, id, &JobEdit { spec: Ok(Some(Arc::new(spec))), read_at: None }, false).ok();
    }
}
