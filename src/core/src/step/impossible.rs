//! The policy `bury_impossible`, as far as it follows from a change ([`crate::commands::placement::impossible`] has the rest).

use raftq_types::{fail_reason::RESOURCES_IMPOSSIBLE, feature_level::FeatureLevel, ids::JobId, job::Hold};

use crate::{
    query::offers,
    state::workers::Offer,
    step::{Step, attempt, authorized_job::Named},
};

/// How long a worker that has left still counts. A machine is started again in this time.
const GONE_MS: u64 = 300_000;

impl Step<'_> {
    /// Buries a job that has just become ready, if no worker can take it.
    pub(super) fn bury_impossible(&mut self, id: JobId) {
        if !self.state.settings.bury_impossible {
            return;
        }
        let job = self.live(id).expect("a job that became ready is live");
        if offers::is_impossible(self.state, &job.current_op().kind, &job.shape) {
            bury_unserved(self, id);
        }
    }
}

/// Buries a job that no worker can take.
pub fn bury_unserved(step: &mut Step, id: JobId) {
    let hold = if step.state.level >= FeatureLevel(7) { Hold::Unserved } else { Hold::Buried };
    step.change(Named::by_queue(id), |job, writer| {
        let current = job.current();
        attempt::record_unrun(job, writer, current, RESOURCES_IMPOSSIBLE, None);
        writer.give_up();
        job.hold = hold;
    });
}

/// Makes the next tick check all jobs again that are ready, or were buried for this reason.
pub fn look_again(step: &mut Step) {
    let matters = step.state.settings.bury_impossible || step.state.indexes.unserved().next().is_some();
    if matters && !step.state.looks.due {
        step.state.looks.set_due(&mut step.state.changes, true);
    }
}

/// Notes what a worker had that has left or offers less now.
pub fn note_gone(step: &mut Step, offer: Offer) {
    // The pool of a member goes only with the member.
    if step.state.level < FeatureLevel(7) || offer.is_pool || step.state.workers.offers().any(|known| *known == offer) {
        return;
    }
    let until = step.now().after(GONE_MS);
    step.state.looks.note_gone(&mut step.state.changes, offer, until);
}
