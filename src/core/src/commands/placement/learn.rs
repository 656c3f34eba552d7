//! Learns a resource group's needs from its runs, resets learned needs, and raises a job's needs after the job runs out
//! of memory or time.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::CommandResponse,
    command::{FailureDetails, FinishReport},
    fail_reason,
    ids::JobId,
    job::{Job, needs_override},
    limits, needs,
    refusal::Refusal,
};

use crate::{
    context::{ApplyContext, attempt, unschedulable},
    rows::keys,
    state::State,
};

/// Adds a run's resource usage to the statistics of the job's resource group.
pub fn record_usage(context: &mut ApplyContext, id: JobId, report: &FinishReport) {
    if report.peak_ram_mb.is_none() && report.wall_ms.is_none() {
        return;
    }

    let job = context.live_job(id).expect("a job under a lease is live");
    let Some(group) = job.shape.resource_group.clone() else { return };
    let requested = job.shape.needs;

    let state = &mut *context.state;
    // The group was removed while the job waited, and other groups have since filled the table.
    if state.learned.len() >= limits::RESOURCE_GROUPS_MAX && !state.learned.contains_key(&group) {
        return;
    }

    let rules = state.rules();
    let learned = state.learned.entry(group.clone()).or_default();
    let before = (learned.ram_mb(), learned.time_s());
    if rules.learning_tracks_requests {
        learned.record_request(&requested);
    }
    if rules.proportional_time_steps {
        learned.use_proportional_time();
    }
    learned.add(report);
    let has_changed = before != (learned.ram_mb(), learned.time_s());
    state.changes.put(keys::Learned(group.clone()), learned.clone());

    if has_changed {
        context.wake_group(&group);
        unschedulable::request_recheck(context);
    }
}

/// Removes a resource group and its learned needs. Its jobs fall back to the needs in their specs. The group's next
/// submission or run recreates the group.
pub fn remove_resource_group(context: &mut ApplyContext, group: &Arc<str>) -> CommandResponse {
    if context.state.learned.remove(group).is_none() {
        return CommandResponse::Refused(Refusal::NoResourceGroup { name: (&**group).into() });
    }
    context.state.changes.delete(keys::Learned(group.clone()));
    context.wake_all();
    unschedulable::request_recheck(context);
    CommandResponse::Done
}

impl State {
    /// Evicts half of the groups without live jobs if the new groups in `named` do not fit. Groups with the fewest runs
    /// are evicted first, because a group with a single job has learned almost nothing. Returns whether a search was
    /// performed.
    pub(crate) fn evict_resource_groups(&mut self, named: &BTreeSet<&Arc<str>>) -> bool {
        let new = named.iter().filter(|group| !self.learned.contains_key(**group)).count();
        let is_full = self.learned.len() + new > limits::RESOURCE_GROUPS_MAX;
        if !self.rules().unused_groups_are_evicted || new == 0 || !is_full {
            return false;
        }

        let shapes = self.shared.shapes.all().values();
        let used: BTreeSet<&Arc<str>> = shapes.filter_map(|shape| shape.resource_group.as_ref()).collect();
        let others = self.learned.iter().filter(|(group, _)| !used.contains(group) && !named.contains(group));
        let mut unused: Vec<(u64, Arc<str>)> = others.map(|(group, learned)| (learned.runs(), group.clone())).collect();
        unused.sort_unstable();
        unused.truncate(unused.len().div_ceil(2).max(new));

        for (_, group) in unused {
            self.learned.remove(&group);
            self.changes.delete(keys::Learned(group));
        }
        true
    }
}

/// The lower bounds that a failure sets for a job's next attempts.
#[derive(Clone, Copy, Debug, Default)]
pub struct RaisedNeeds {
    ram_mb: Option<u64>,
    time_s: Option<u64>,
    /// Whether the job outlived its worker and no known worker lives much longer. Such an attempt counts as lost, so
    /// that the job is not restarted forever.
    pub is_hopeless: bool,
}

impl RaisedNeeds {
    pub fn apply(self, job: &mut Job) {
        if let Some(ram_mb) = self.ram_mb {
            Arc::make_mut(&mut job.shape).ram_floor_mb = ram_mb;
        }
        if let Some(time_s) = self.time_s {
            Arc::make_mut(&mut job.shape).time_floor_s = time_s;
        }
    }
}

/// Decides how a failure raises the job's needs. The needs are capped at the largest worker, because no worker would
/// claim the job otherwise.
pub fn raised_needs(context: &ApplyContext, id: JobId, failed: &FailureDetails) -> RaisedNeeds {
    let state = &*context.state;
    let job = context.live_job(id).expect("a job under a lease is live");
    let is_fixed = state.rules().own_needs_are_never_raised && job.shape.needs_override == needs_override::OWN;
    // A job that stores checkpoints makes progress on each worker.
    let outlived_worker = failed.reason == fail_reason::INTERRUPTED
        && failed.report.facts.worker_expired
        && context.read(keys::Checkpoint(id)).is_none();

    let requested = state.needs(job);
    match failed.reason {
        _ if is_fixed => RaisedNeeds { is_hopeless: outlived_worker, ..RaisedNeeds::default() },
        _ if outlived_worker => after_outliving_worker(context, job, failed.report),
        fail_reason::RAM => after_running_out_of_memory(state, job, requested.ram_mb, failed.report),
        fail_reason::TIME => after_running_out_of_time(state, job, requested.time_s),
        _ => RaisedNeeds::default(),
    }
}

fn after_running_out_of_memory(state: &State, job: &Job, requested_mb: u64, report: &FinishReport) -> RaisedNeeds {
    let peak_mb = report.peak_ram_mb.unwrap_or(requested_mb);
    let max_mb = state.resource_ceiling(job, |free| free.ram_mb).map_or(u64::MAX, |mb| mb.max(requested_mb));
    let ram_mb = needs::raised_ram_mb(requested_mb, peak_mb).min(max_mb);
    RaisedNeeds { ram_mb: Some(ram_mb), ..RaisedNeeds::default() }
}

fn after_running_out_of_time(state: &State, job: &Job, requested_s: u64) -> RaisedNeeds {
    // A worker's remaining time keeps shrinking, so a job that requests all of that time would wait for a new worker.
    let raised_s = needs::raised_time_s(requested_s);
    let fits = state.resource_ceiling(job, |free| free.time_s).is_none_or(|max_s| raised_s <= max_s);
    RaisedNeeds { time_s: Some(if fits { raised_s } else { requested_s }), ..RaisedNeeds::default() }
}

/// Doubles the time that a job requests, so that it next runs on a worker with more time left.
fn after_outliving_worker(context: &ApplyContext, job: &Job, report: &FinishReport) -> RaisedNeeds {
    let ran_s = attempt::duration_ms(job, report, context.wall()).div_ceil(1000);
    let wanted_s = ran_s.max(job.shape.time_floor_s).max(1).saturating_mul(2);

    // A worker has used part of its lifetime by the time it claims the job.
    let lifetime_s = context.state.resource_ceiling(job, |free| free.time_s);
    let max_s = lifetime_s.map_or(limits::TIME_S_MAX, |lifetime_s| lifetime_s / 4 * 3);
    RaisedNeeds { ram_mb: None, time_s: Some(wanted_s.min(max_s)), is_hopeless: wanted_s > max_s }
}
