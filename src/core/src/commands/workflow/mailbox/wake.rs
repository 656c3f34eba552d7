//! Wakes a job for a signal that none of its waits matches, because a deploy may have added a wait for that signal.
//!
//! New code comes with new processes. A name therefore wakes an op once, and again after one of the job's workers has
//! started or stopped, so an entity that is merely busy replays no more often. Stopping counts too, because an old worker
//! can get the replay during a rolling deploy.
//!
//! Until the woken job has opened its waits, later signals stay in the mailbox. They would otherwise win a race against
//! the older signal.

use std::sync::Arc;

use raftq_types::ids::JobId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::context::{ApplyContext, authorized_job::AuthorizedJob};

pub fn wake_for_unmatched(context: &mut ApplyContext, id: JobId, name: &Arc<str>) {
    let job = &context.state.live[&id];
    let is_waiting = job.lease().is_none() && context.state.waits.of_job(id).next().is_some();
    let can_replay = !job.is_undoing() && job.final_run().is_none();
    if !(context.state.rules().workflows_keep_history && is_waiting && can_replay) {
        return;
    }

    let signal = xxh3_64_with_seed(name.as_bytes(), context.state.serving_processes(job));
    if job.step_state().is_none_or(|state| !state.replay.waking_signals.contains(&signal)) {
        context.change(AuthorizedJob::system(id), |job, _| {
            job.step_state_mut().replay.note_waking_signal(signal);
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
