//! What a list that is given again does to the jobs that have its keys ([`crate::query::resubmit`]). From feature level 10 on.

use std::sync::Arc;

use raftq_types::{
    command::{CancelHow, Edit},
    ids::JobId,
    job::Spec,
};

use crate::{
    commands::{cancel, edit},
    query::resubmit,
    step::Step,
};

/// Cancels a job whose key a new one takes.
pub fn replace(step: &mut Step, id: JobId, new: JobId) {
    let reason = resubmit::replaced_by(new);
    step.check_change(id).and_then(|()| cancel::cancel_one(step, id, CancelHow::Waiting, Some(&reason))).ok();
}

/// Gives a job the new settings. If it can't be changed it stays as it is, and the API says how it differs.
pub fn renew(step: &mut Step, id: JobId, new: &Spec) {
    let renewed =
        || resubmit::renewed(step.live(id)?, &step.spec(id)?.0, new).filter(|_| step.check_change(id).is_ok());
    if let Some(spec) = renewed() {
        edit::edit_one(step, id, &Edit { spec: Ok(Some(Arc::new(spec))), read_at: None }, false).ok();
    }
}
