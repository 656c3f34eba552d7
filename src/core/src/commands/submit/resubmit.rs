//! Updates or replaces the jobs whose unique keys appear in a resubmitted list ([`crate::query::resubmitted_list`]).
//! Requires feature level 10.

use std::sync::Arc;

use raftq_types::{
    command::{CancelHow, JobEdit},
    ids::JobId,
    job::Spec,
    spec::derived_key::is_derived,
};

use super::{conflict, other_work};
use crate::{
    commands::{cancel, edit},
    context::ApplyContext,
    query::resubmitted_list,
    rows::keys,
};

/// The maximum number of successes that one replacement forgets. Only reruns give a key more than one.
const FORGOTTEN_SUCCESSES_MAX: usize = 64;

/// The jobs that a list replaces, each with its successor. A job is canceled only once its successor exists and can take
/// its place.
#[derive(Default)]
pub struct Replacements {
    pairs: Vec<(JobId, JobId)>,
    /// The new jobs that repeat the work of another run, and leave that run's job alone.
    repetitions: Vec<JobId>,
}

impl Replacements {
    /// Call this before the list's jobs are created. Older feature levels cancel the job immediately.
    pub fn add(&mut self, context: &mut ApplyContext, id: JobId, new: JobId) {
        if context.state.rules().successors_take_places {
            self.pairs.push((id, new));
        } else {
            replace(context, id, new);
        }
    }

    /// Like [`Self::add`], for a line of a list. All runs of a schedule derive the same key from a command, but each
    /// needs its own job. A key that the user wrote stands for one job.
    pub fn add_line(&mut self, context: &mut ApplyContext, id: JobId, new: JobId, line: &Spec) {
        let derived = line.unique.as_ref().filter(|key| is_derived(key));
        let Some(key) = derived.filter(|_| context.batches().is_of_other_run(id, line)) else {
            return self.add(context, id, new);
        };

        self.repetitions.push(new);
        let live: Vec<JobId> = context.state.indexes.jobs_with_unique_key(key).collect();
        for id in live {
            if !context.batches().is_of_other_run(id, line) {
                self.add(context, id, new);
            }
        }
    }

    /// Call this after the list's jobs were created.
    pub fn finish(self, context: &mut ApplyContext) {
        self.repetitions.into_iter().for_each(|new| forget_successes(context, new));
        self.pairs.into_iter().for_each(|(id, new)| replace(context, id, new));
    }
}

/// Ends job `id` because job `new` takes over its unique key.
fn replace(context: &mut ApplyContext, id: JobId, new: JobId) {
    if context.state.rules().dependencies_follow_repairs {
        forget_successes(context, new);
        if context.live_job(id).is_none() {
            return context.batches().pass_row_to(id, new);
        }
    }

    let reason = resubmitted_list::replacement_reason(new);
    let Ok(target) = context.check_change(id).and_then(|()| Ok(context.find_authorized(id)?.authorized())) else {
        return;
    };
    if context.state.rules().independent_wait_facts && context.live_job(id).is_some() {
        context.change_silently(target, |job, _| job.extras_mut().replaced_by = Some(new));
    }
    context.hand_over_dependents(id);

    // A job that is running with outdated inputs completes its attempt, for which the new job waits.
    let is_running = context.live_job(id).is_some_and(|job| job.lease().is_some());
    let how = if is_running { CancelHow::AfterOp } else { CancelHow::Waiting };
    cancel::cancel_one(context, id, how, Some(&reason)).ok();
}

/// Keeps later submissions from finding the jobs that had the key of job `new`, and succeeded with other inputs.
fn forget_successes(context: &mut ApplyContext, new: JobId) {
    let Some(unique) = context.spec(new).and_then(|spec| spec.unique.clone()) else { return };
    let successes = context.state.changes.scan_prefix(context.rows, keys::Succeeded(unique, JobId(0)));
    for key in successes.map_first(FORGOTTEN_SUCCESSES_MAX, |key, ()| key) {
        if context.can_change(key.1) {
            context.state.changes.delete(key);
        }
    }
}

/// Applies the resubmitted settings to a job. A job that cannot be edited is left unchanged, and the API reports the
/// differences.
pub fn update_settings(context: &mut ApplyContext, id: JobId, new: &Spec) {
    let renewed = || {
        let job = context.live_job(id)?;
        let old = context.spec(id)?;
        let spec = resubmitted_list::updated_spec(job, &old, new, context.state.rules())?;
        context.check_change(id).is_ok().then_some((old, spec))
    };
    if let Some((old, spec)) = renewed() {
        let edit = JobEdit { spec: Ok(Some(Arc::new(spec))), read_at: None };
        edit::edit_one(context, id, &edit, edit::NeedsIntent::Inferred).ok();
        other_work::drop_outdated_checkpoint(context, id, &old);
    }
    update_start_time(context, id, new);
}

/// A keyed line describes its job completely. An unchanged delay keeps counting from the first submission.
fn update_start_time(context: &mut ApplyContext, id: JobId, new: &Spec) {
    let is_waiting = context.live_job(id).is_some_and(|job| !job.was_granted());
    if !context.state.rules().keyed_work_converges || new.revision.is_none() || !is_waiting {
        return;
    }

    if let Some(old) = context.spec(id).filter(|old| old.when != new.when) {
        conflict::update(context, id, Spec { when: new.when, ..Spec::clone(&old) }).ok();
    }
}
