//! Keeps room for a job that less urgent ones keep out (docs/jobs.md, Priority).
//!
//! A job that needs much, or several limit groups, would wait for ever while others take each place that becomes free. So
//! once it has waited for a minute, one worker takes nothing less urgent until the job fits, and a place is kept for it in
//! each of its limit groups.
//!
//! What keeps it out may never end. So only jobs count that have run for less than half as long as it has waited: either
//! they end soon enough, or the worker goes on with others. And room is kept for a few minutes at a time, as long as
//! claims ask for the job.

use std::sync::Arc;

use raftq_types::{
    command::Free,
    feature_level::FeatureLevel,
    ids::{JobId, Priority},
    job::{Hold, Job, Next},
};

use crate::{
    commands::placement::claim_context::Taker,
    state::indexes::ShapeKey,
    step::{Step, authorized_job::Named},
};

/// How long a job waits before room is kept for it.
const WAITED_MS: u64 = 60_000;
const KEPT_MS: u64 = 120_000;
/// A longer wait counts as this. Pauses and outages are a part of it, and a worker must not stand idle for days.
const WAITED_MAX_MS: u64 = 86_400_000;
/// The same before feature level 8. Beside jobs that ran for longer than an hour, a large one could wait for ever.
const WAITED_MAX_MS_BEFORE: u64 = 7_200_000;
/// How many of those that hold places in a limit group are looked at.
const HOLDERS_MAX: usize = 100;

type Urgency = (Priority, JobId);

/// What a worker does about the job for which it keeps its room.
pub enum Kept {
    /// It keeps none, or no longer.
    None,
    /// The job fits now.
    Fits(JobId),
    /// It takes nothing that is less urgent.
    Waits(Urgency),
}

/// Looks at the job for which this worker keeps its room, if the claim asks for it.
pub fn kept(step: &mut Step, taker: &Taker, queues: &[Arc<str>]) -> Kept {
    let Some(id) = step.state.indexes.next_at(&taker.claim.worker) else { return Kept::None };
    let job = step.live(id).expect("a job in the index is live");
    let is_asked = queues.contains(&job.shape.queue)
        && !step.state.is_paused(&job.shape.queue)
        && taker.wants(&job.current_op().kind, &job.shape);
    if !is_asked || step.state.faults.holds_job(id) {
        return Kept::None;
    }
    let is_free = step.state.full_limit(&job.shape, id).is_none();
    if is_free && taker.free.fits(&step.state.needs(&job.shape)) {
        return Kept::Fits(id);
    }
    if is_free && is_kept_out(step, taker, job) {
        let urgency = urgency(job);
        keep(step, id, Some(&taker.claim.worker));
        return Kept::Waits(urgency);
    }
    release(step, id);
    Kept::None
}

/// The most urgent job that would fit this worker if less urgent ones had not taken its room.
pub fn kept_out(step: &Step, taker: &Taker, queues: &[Arc<str>]) -> Option<Urgency> {
    if step.state.level < FeatureLevel(7) || taker.claim.free.is_none() {
        return None;
    }
    let too_large = taker.keys(step, queues).filter(|(_, shape, _)| !taker.free.fits(&step.state.needs(shape)));
    let is_it = |job: &Job| step.state.full_limit(&job.shape, job.id).is_none() && is_kept_out(step, taker, job);
    too_large.filter_map(|key| waiting(step, key).filter(|job| is_it(job)).map(urgency)).min()
}

/// Keeps a place in each limit group of the most urgent job that less urgent ones keep out of them.
pub fn keep_places(step: &mut Step, shapes: &[ShapeKey]) {
    if step.state.level < FeatureLevel(7) {
        return;
    }
    let limited = shapes.iter().filter(|(_, shape, _)| !shape.limits.is_empty());
    let out = limited.filter_map(|key| waiting(step, key).filter(|job| is_kept_out_of_limits(step, job)).map(urgency));
    if let Some((_, id)) = out.min() {
        keep(step, id, None);
    }
}

/// Keeps room for the job, at this worker or only in its limit groups. What is kept already is kept for longer.
pub fn keep(step: &mut Step, id: JobId, worker: Option<&str>) {
    let job = step.live(id).expect("a job in the index is live");
    if !matches!(&job.hold, Hold::Next(next) if is_fresh(step, next)) {
        let next = Next { worker: worker.map(Into::into), until: step.now().after(KEPT_MS) };
        step.renew(Named::by_queue(id), |job, _| job.hold = Hold::Next(Box::new(next)));
    }
}

/// Lets others have the room again.
pub fn release(step: &mut Step, id: JobId) {
    step.renew(Named::by_queue(id), |job, _| job.hold = Hold::None);
    step.wake_all();
}

/// The first job of this kind and shape for which no room is kept yet, if it has waited for long enough.
fn waiting<'a>(step: &'a Step, key: &ShapeKey) -> Option<&'a Job> {
    if !key.2.is_empty() {
        return None;
    }
    let is_open = |job: &Job| match &job.hold {
        Hold::None => true,
        Hold::Next(next) => next.worker.is_none() && !is_fresh(step, next),
        _ => false,
    };
    let is_free = |id: JobId| !step.state.faults.holds_job(id) && step.live(id).is_some_and(is_open);
    let (_, id) = step.state.indexes.head(key, is_free)?;
    step.live(id).filter(|job| waited_ms(step, job) >= WAITED_MS)
}

fn is_fresh(step: &Step, next: &Next) -> bool {
    next.until > step.now().after(KEPT_MS / 2)
}

fn waited_ms(step: &Step, job: &Job) -> u64 {
    step.wall().0.saturating_sub(job.changed_at.0)
}

fn urgency(job: &Job) -> Urgency {
    (job.priority(), job.id)
}

/// Whether the job would fit without the less urgent ones that this worker holds.
fn is_kept_out(step: &Step, taker: &Taker, job: &Job) -> bool {
    let mut free: Free = taker.free;
    let held = step.state.indexes.held_by(&taker.claim.worker).filter_map(|id| step.live(id));
    held.filter(|held| keeps_out(step, held, job)).for_each(|held| free.give(&step.state.needs(&held.shape)));
    free.fits(&step.state.needs(&job.shape))
}

fn is_kept_out_of_limits(step: &Step, job: &Job) -> bool {
    let indexes = &step.state.indexes;
    let takes_place = |limit: &Arc<str>| {
        let less_urgent = indexes.holders_of(limit, urgency(job)).take(HOLDERS_MAX);
        less_urgent.filter_map(|id| step.live(id)).any(|held| keeps_out(step, held, job))
    };
    let is_possible = |limit: &Arc<str>| {
        step.state.limits.get(limit) != Some(&0) && indexes.kept_for(limit).all(|other| other == job.id)
    };
    step.state.full_limit(&job.shape, job.id).is_some()
        && job.limits().iter().all(is_possible)
        && job.limits().iter().any(takes_place)
}

/// Whether this running job is less urgent, and has run for less than half as long as the other one has waited.
fn keeps_out(step: &Step, held: &Job, job: &Job) -> bool {
    let since = held.current_op().runs().reserved_at.time().unwrap_or(step.wall());
    let most_ms = if step.state.level >= FeatureLevel(8) { WAITED_MAX_MS } else { WAITED_MAX_MS_BEFORE };
    let waited_ms = waited_ms(step, job).min(most_ms);
    urgency(held) > urgency(job) && step.wall().0.saturating_sub(since.0) < waited_ms / 2
}
