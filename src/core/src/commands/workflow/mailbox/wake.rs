//! Wakes a job for a signal that none of its waits matches, because a deploy may have added a wait for that signal.
//!
//! Each name wakes an op once, so an entity that is merely busy replays no more often. Until the woken job has opened its
//! waits, later signals stay in the mailbox. They would otherwise win a race against the older signal.

use std::sync::Arc;

use raftq_types::ids::JobId;

use crate::context::{ApplyContext, authorized_job::AuthorizedJob};

pub fn wake_for_unmatched(context: &mut ApplyContext, id: JobId, name: &Arc<str>) {
    let job = &context.state.live[&id];
    let is_waiting = job.lease().is_none() && context.state.waits.of_job(id).next().is_some();
    let is_new = job.step_state().is_none_or(|state| !state.replay.waking_signals.contains(name));
    let can_replay = !job.is_undoing() && job.final_run().is_none();

    if context.state.rules().workflows_keep_history && is_waiting && is_new && can_replay {
        context.change(AuthorizedJob::system(id), |job, _| {
            job.step_state_mut().replay.note_waking_signal(name.clone());
            job.resume();
        });
    }
}

/// Stops holding signals back, and returns the names to [`super::deliver`].
pub fn release_signals(context: &mut ApplyContext, id: JobId) -> Vec<Arc<str>> {
    if !context.state.live[&id].holds_signals() {
        return Vec::new();
    }

    context.change_silently(AuthorizedJob::system(id), |job, _| job.step_state_mut().replay.holds_signals = false);
    context.state.waits.of_job(id).filter_map(|(_, wait)| wait.signal.clone()).collect()
}
