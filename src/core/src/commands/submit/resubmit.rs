//! What a list that is given again does to the jobs that have its keys ([`crate::queue::ask::list`]). From feature level 10 on.

use std::sync::Arc;

use crate::queue::{
    ask::list,
    model::{
        command::{CancelHow, Edit},
        ids::JobId,
        job::Spec,
    },
    step::Step,
    verbs::{cancel, edit},
};

/// Cancels a job whose key a new one takes.
pub fn replace(step: &mut Step, id: JobId, new: JobId) {
    let reason = list::replaced_by(new);
    step.check_change(id).and_then(|()| cancel::cancel_one(step, id, CancelHow::Waiting, Some(&reason))).ok();
}

/// Gives a job the new settings. If it can't be changed it stays as it is, and the API says how it differs.
pub fn renew(step: &mut Step, id: JobId, new: &Spec) {
    let renewed = || list::renewed(step.live(id)?, &step.spec(id)?.0, new).filter(|_| step.check_change(id).is_ok());
    if let Some(spec) = renewed() {
        edit::edit_one(step, id, &Edit { spec: Ok(Some(Arc::new(spec))), read_at: None }, false).ok();
    }
}
