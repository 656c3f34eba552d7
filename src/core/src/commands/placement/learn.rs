//! What a resource group learns from a run, how to forget it, and what a failure for lack of memory or time changes in
//! the job itself.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::Answer,
    command::{Failure, Free, Report},
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Job, Needs},
    limits, needs,
    refusal::Refusal,
};

use crate::{
    query::offers,
    rows::{RowKey, Worker},
    state::learned::learned_row,
    state::{State, workers::Offer},
    step::{Step, impossible},
};

/// Adds a run to what the job's resource group has learned.
pub fn learn(step: &mut Step, id: JobId, report: &Report) {
    let job = step.live(id).expect("a job under a lease is live");
    let Some(group) = job.shape.resource_group.clone() else { return };
    if report.peak_ram_mb.is_none() && report.wall_ms.is_none() {
        return;
    }
    let asked = job.shape.needs;
    let state = &mut *step.state;
    // The group was forgotten while the job waited, and other groups have taken its place.
    if state.learned.len() >= limits::RESOURCE_GROUPS_MAX && !state.learned.contains_key(&group) {
        return;
    }
    let learned = state.learned.entry(group.clone()).or_default();
    let before = (learned.ram_mb(), learned.time_s());
    if state.level >= FeatureLevel(7) {
        learned.note_asked(&asked);
    }
    learned.add(report);
    let has_changed = before != (learned.ram_mb(), learned.time_s());
    state.changes.put(RowKey::Learned(group.clone()), learned_row(&learned));
    if has_changed {
        step.wake_group(&group);
        impossible::look_again(step);
    }
}

/// Forgets what a group has learned, and frees its name. Its jobs then need what they ask for themselves. The next job
/// or run of the group creates it again.
pub fn forget(step: &mut Step, group: &Arc<str>) -> Answer {
    if step.state.learned.remove(group).is_none() {
        return Answer::Refused(Refusal::NoResourceGroup { name: (&**group).into() });
    }
    step.state.changes.delete(RowKey::Learned(group.clone()));
    step.wake_all();
    impossible::look_again(step);
    Answer::Done
}

impl State {
    /// Forgets half of the groups that no live job is in, if there is no room for those of `named` that are new. Those
    /// with the fewest runs go: a job with a group of its own has taught it next to nothing. Returns whether it has searched.
    pub(crate) fn make_room_for_learned(&mut self, named: &BTreeSet<&Arc<str>>) -> bool {
        let new = named.iter().filter(|group| !self.learned.contains_key(**group)).count();
        let is_full = self.learned.len() + new > limits::RESOURCE_GROUPS_MAX;
        if self.level < FeatureLevel(8) || new == 0 || !is_full {
            return false;
        }
        let used: BTreeSet<&Arc<str>> =
            self.shared.shapes.values().filter_map(|shape| shape.resource_group.as_ref()).collect();
        let others = self.learned.iter().filter(|(group, _)| !used.contains(group) && !named.contains(group));
        let mut unused: Vec<(u64, Arc<str>)> = others.map(|(group, learned)| (learned.runs(), group.clone())).collect();
        unused.sort_unstable();
        unused.truncate(unused.len().div_ceil(2).max(new));
        for (_, group) in unused {
            self.learned.remove(&group);
            self.changes.delete(RowKey::Learned(group));
        }
        true
    }
}

/// The most that one worker has which may take the job. `None` if one has no limit, or doesn't say what it has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Most {
    ram_mb: Option<u64>,
    time_s: Option<u64>,
}

/// What the largest workers have for this job. From feature level 7 on.
pub fn most(step: &Step, id: JobId) -> Most {
    let (state, job) = (&*step.state, step.live(id).expect("a job under a lease is live"));
    if state.level < FeatureLevel(7) {
        return Most::default();
    }
    let shape = &job.shape;
    let by_pool = offers::is_for_pool(state, &job.current_op().kind, shape);
    let serves = |worker: &Worker| match worker.is_pool() {
        true => by_pool,
        false => {
            worker.more.queues.contains(&shape.queue)
                || Offer::of(worker).takes(state.level, &job.current_op().kind, shape)
        }
    };
    let most = |has: fn(&Free) -> Option<u64>| {
        let serving = state.workers.known().values().filter(|worker| serves(worker));
        serving.map(|worker| has(worker.resources.as_ref()?)).collect::<Option<Vec<u64>>>()?.into_iter().max()
    };
    Most { ram_mb: most(|free| free.ram_mb), time_s: most(|free| free.time_s) }
}

/// After a failure with `ram` or `time` the job asks for more, but not for more than a worker has: none would take it.
pub fn raise(job: &mut Job, asked: Needs, failed: &Failure, most: Most) {
    let shape = Arc::make_mut(&mut job.shape);
    if failed.reason == "ram" {
        let peak_mb = failed.report.peak_ram_mb.unwrap_or(asked.ram_mb);
        let most_mb = most.ram_mb.map_or(u64::MAX, |most_mb| most_mb.max(asked.ram_mb));
        shape.ram_floor_mb = needs::raised_ram_mb(asked.ram_mb, peak_mb).min(most_mb);
    } else {
        // The time of a worker runs out, so a job that asks for all of it would wait for a new one.
        let raised_s = needs::raised_time_s(asked.time_s);
        shape.time_floor_s = if most.time_s.is_none_or(|most_s| raised_s <= most_s) { raised_s } else { asked.time_s };
    }
}
