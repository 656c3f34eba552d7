//! Learns a resource group's needs from its runs, resets learned needs, and raises a job's needs after the job runs out
//! of memory or time.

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
    state::{State, learned::learned_row, workers::Offer},
    step::{Step, unschedulable},
};

/// Adds a run's resource usage to the statistics of the job's resource group.
pub fn learn(step: &mut Step, id: JobId, report: &Report) {
    let job = step.live(id).expect("a job under a lease is live");
    let Some(group) = job.shape.resource_group.clone() else { return };
    if report.peak_ram_mb.is_none() && report.wall_ms.is_none() {
        return;
    }
    let asked = job.shape.needs;
    let state = &mut *step.state;
    // The group was removed while the job waited, and other groups have since filled the table.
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
        unschedulable::look_again(step);
    }
}

/// Removes a resource group and its learned needs. Its jobs fall back to the needs in their specs. The group's next
/// submission or run recreates the group.
pub fn forget(step: &mut Step, group: &Arc<str>) -> Answer {
    if step.state.learned.remove(group).is_none() {
        return Answer::Refused(Refusal::NoResourceGroup { name: (&**group).into() });
    }
    step.state.changes.delete(RowKey::Learned(group.clone()));
    step.wake_all();
    unschedulable::look_again(step);
    Answer::Done
}

impl State {
    /// Evicts half of the groups without live jobs if the new groups in `named` do not fit. Groups with the fewest runs
    /// are evicted first, because a group with a single job has learned almost nothing. Returns whether a search was
    /// performed.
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

/// The largest amount of each resource among the workers that can run a job. A field is `None` if a worker has no limit
/// or does not report its resources.
#[derive(Clone, Copy, Debug, Default)]
pub struct Most {
    ram_mb: Option<u64>,
    time_s: Option<u64>,
}

/// Returns the largest resources that a worker offers for this job. There is no limit before feature level 7.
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

/// Raises a job's needs after a `ram` or `time` failure. The needs are capped at the largest worker, because no worker
/// would claim the job otherwise.
pub fn raise(job: &mut Job, asked: Needs, failed: &Failure, most: Most) {
    let shape = Arc::make_mut(&mut job.shape);
    if failed.reason == "ram" {
        let peak_mb = failed.report.peak_ram_mb.unwrap_or(asked.ram_mb);
        let most_mb = most.ram_mb.map_or(u64::MAX, |most_mb| most_mb.max(asked.ram_mb));
        shape.ram_floor_mb = needs::raised_ram_mb(asked.ram_mb, peak_mb).min(most_mb);
    } else {
        // A worker's remaining time keeps shrinking, so a job that requests all of that time would wait for a new
        // worker.
        let raised_s = needs::raised_time_s(asked.time_s);
        shape.time_floor_s = if most.time_s.is_none_or(|most_s| raised_s <= most_s) { raised_s } else { asked.time_s };
    }
}
