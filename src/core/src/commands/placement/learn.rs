//! Learns a resource group's needs from its runs, resets learned needs, and raises a job's needs after the job runs out
//! of memory or time.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::CommandResponse,
    command::{FailureDetails, FinishReport, Free},
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Job, Needs},
    limits, needs,
    refusal::Refusal,
};

use crate::{
    query::offers,
    rows::{RowKey, WorkerRecord},
    state::{State, learned::learned_row, workers::WorkerOffer},
    step::{ApplyContext, unschedulable},
};

/// Adds a run's resource usage to the statistics of the job's resource group.
pub fn record_usage(step: &mut ApplyContext, id: JobId, report: &FinishReport) {
    let job = step.live_job(id).expect("a job under a lease is live");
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
        learned.record_request(&asked);
    }
    learned.add(report);
    let has_changed = before != (learned.ram_mb(), learned.time_s());
    state.changes.put(RowKey::Learned(group.clone()), learned_row(learned));
    if has_changed {
        step.wake_group(&group);
        unschedulable::request_recheck(step);
    }
}

/// Removes a resource group and its learned needs. Its jobs fall back to the needs in their specs. The group's next
/// submission or run recreates the group.
pub fn remove_resource_group(step: &mut ApplyContext, group: &Arc<str>) -> CommandResponse {
    if step.state.learned.remove(group).is_none() {
        return CommandResponse::Refused(Refusal::NoResourceGroup { name: (&**group).into() });
    }
    step.state.changes.delete(RowKey::Learned(group.clone()));
    step.wake_all();
    unschedulable::request_recheck(step);
    CommandResponse::Done
}

impl State {
    /// Evicts half of the groups without live jobs if the new groups in `named` do not fit. Groups with the fewest runs
    /// are evicted first, because a group with a single job has learned almost nothing. Returns whether a search was
    /// performed.
    pub(crate) fn evict_resource_groups(&mut self, named: &BTreeSet<&Arc<str>>) -> bool {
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
pub struct ResourceCeiling {
    ram_mb: Option<u64>,
    time_s: Option<u64>,
}

/// Returns the largest resources that a worker offers for this job. There is no limit before feature level 7.
pub fn resource_ceiling(step: &ApplyContext, id: JobId) -> ResourceCeiling {
    let (state, job) = (&*step.state, step.live_job(id).expect("a job under a lease is live"));
    if state.level < FeatureLevel(7) {
        return ResourceCeiling::default();
    }
    let shape = &job.shape;
    let by_pool = offers::pool_accepts(state, &job.current_op().kind, shape);
    let serves = |worker: &WorkerRecord| match worker.is_pool() {
        true => by_pool,
        false => {
            worker.more.queues.contains(&shape.queue)
                || WorkerOffer::from_worker(worker).accepts(state.level, &job.current_op().kind, shape)
        }
    };
    let most = |has: fn(&Free) -> Option<u64>| {
        let serving = state.workers.all().values().filter(|worker| serves(worker));
        serving.map(|worker| has(worker.resources.as_ref()?)).collect::<Option<Vec<u64>>>()?.into_iter().max()
    };
    ResourceCeiling { ram_mb: most(|free| free.ram_mb), time_s: most(|free| free.time_s) }
}

/// Raises a job's needs after a `ram` or `time` failure. The needs are capped at the largest worker, because no worker
/// would claim the job otherwise.
pub fn raise_needs(job: &mut Job, asked: Needs, failed: &FailureDetails, most: ResourceCeiling) {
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
