//! Resource requests: the job's own values, the values that its resource group has learned, and increases after
//! failures.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{Claim, FinishReport, Free},
    ids::JobId,
    job::{Needs, Spec},
    refusal::Refusal,
};

use super::{
    Model,
    job::Job,
    limits::{RAM_MB, TEN_YEARS_S},
    registry::fits,
};

const RAM_STEP_MB: u64 = 100;
const TIME_STEP_S: u64 = 1800;
/// Usage beyond this many steps (400 GiB or 85 days) is not distinguished.
const STEPS: u64 = 4_096;

/// All runs of a resource group that reported usage.
#[derive(Clone, Debug, Default)]
pub struct Runs {
    ram_mb: Vec<u64>,
    time_s: Vec<u64>,
    /// The largest resource requests of these jobs.
    asked: Needs,
}

impl Runs {
    fn ram_mb(&self) -> Option<u64> {
        recommended(&self.ram_mb, RAM_STEP_MB)
    }

    fn time_s(&self) -> Option<u64> {
        recommended(&self.time_s, TIME_STEP_S)
    }
}

/// Returns the 95th percentile, or the maximum if there are fewer than 20 runs, rounded up to a step.
fn recommended(runs: &[u64], step: u64) -> Option<u64> {
    let mut sorted = runs.to_vec();
    sorted.sort_unstable();
    let rank = if runs.len() < 20 { runs.len() } else { (runs.len() * 95).div_ceil(100) };
    let amount = *sorted.get(rank.checked_sub(1)?)?;
    Some(amount.max(1).next_multiple_of(step).min(STEPS * step))
}

impl Model {
    /// Returns the effective resource requests. `needs_override` selects the learned values if available (0), the
    /// larger values (1) or the job's own values (2). The result is never below the minimum that a failure has set.
    pub fn needs(&self, job: &Job) -> Needs {
        let own = job.spec.needs.unwrap_or_default();
        let runs = job.spec.policy.resource_group.as_ref().and_then(|group| self.learned.get(group));
        // Values learned from smaller jobs do not predict the usage of a job that requests more than any of them.
        let tells = |own: u64, asked: fn(&Needs) -> u64| {
            !self.level.rules().learning_tracks_requests || runs.is_none_or(|runs| own <= asked(&runs.asked))
        };
        let choose = |own: u64, learned: Option<u64>, asked: fn(&Needs) -> u64| match (
            job.spec.policy.needs_override,
            learned,
        ) {
            (0, Some(learned)) if tells(own, asked) => learned,
            (0, Some(learned)) => learned.max(own),
            (1, Some(learned)) => learned.max(own),
            _ => own,
        };
        // Round down instead if the capacity of the queue's largest worker lies between the two steps.
        let rounded = |amount: u64, step: u64, has: fn(Free) -> Option<u64>| {
            let largest = self.largest_of(job, self.pool.queues.contains(&job.spec.queue), has);
            let is_between = largest.is_some_and(|largest| amount - step < largest && largest < amount);
            if is_between && self.level.rules().learned_needs_have_ceiling { amount - step } else { amount }
        };
        let ram_mb = runs.and_then(Runs::ram_mb).map(|mb| rounded(mb, RAM_STEP_MB, |has| has.ram_mb));
        let time_s = runs.and_then(Runs::time_s).map(|s| rounded(s, TIME_STEP_S, |has| has.time_s));
        // An increase applies only while a worker of the queue has that capacity, or had it within the last five
        // minutes.
        let raised = |amount: u64, has: fn(Free) -> Option<u64>| {
            let largest = self.largest_of(job, self.pool.queues.contains(&job.spec.queue), has);
            let gone = self.gone.iter().map(|(worker, _)| worker);
            let mut gone = gone.filter(|worker| worker.queues.is_empty() || worker.queues.contains(&job.spec.queue));
            let had_it = gone.any(|worker| worker.has.and_then(has).is_none_or(|had| had >= amount));
            if self.level.rules().unreachable_floors_lapse && !had_it && largest.is_some_and(|largest| largest < amount)
            {
                0
            } else {
                amount
            }
        };
        Needs {
            ram_mb: choose(own.ram_mb, ram_mb, |asked| asked.ram_mb).max(raised(job.raised.ram_mb, |has| has.ram_mb)),
            time_s: choose(own.time_s, time_s, |asked| asked.time_s).max(raised(job.raised.time_s, |has| has.time_s)),
            ..own
        }
    }

    /// Learns from successes, and from out-of-memory and timeout failures, if they report usage.
    pub(super) fn learn(&mut self, id: JobId, report: &FinishReport) {
        if report.peak_ram_mb.is_none() && report.wall_ms.is_none() {
            return;
        }
        let Some(group) = self.jobs[&id].spec.policy.resource_group.clone() else { return };
        let asked = self.jobs[&id].spec.needs.unwrap_or_default();
        let runs = self.learned.entry(group).or_default();
        (runs.asked.ram_mb, runs.asked.time_s) =
            (runs.asked.ram_mb.max(asked.ram_mb), runs.asked.time_s.max(asked.time_s));
        runs.ram_mb.extend(report.peak_ram_mb);
        runs.time_s.extend(report.wall_ms.map(|ms| ms.div_ceil(1000)));
    }

    /// A group is created by the first job that refers to it.
    pub(super) fn know_group(&mut self, spec: &Spec) {
        if let Some(group) = &spec.policy.resource_group {
            self.learned.entry(group.clone()).or_default();
        }
    }

    pub fn resource_groups(&self) -> impl Iterator<Item = &Arc<str>> {
        self.learned.keys()
    }

    pub(super) fn forget(&mut self, group: &str) -> CommandResponse {
        match self.learned.remove(group) {
            Some(_) => CommandResponse::Done,
            None => CommandResponse::Refused(Refusal::NoResourceGroup { name: group.into() }),
        }
    }

    /// After a `ram` failure, raises memory to max(2 x peak up to 8192 MB, else 1.3 x peak; peak + 1000), rounded up to
    /// 100 and never lowered. After a `time` failure, adds one hour. If the report has no peak, the job's request is
    /// used instead.
    pub(super) fn raise(&mut self, id: JobId, reason: &str, report: &FinishReport) {
        if self.level.rules().own_needs_are_never_raised && self.jobs[&id].spec.policy.needs_override == 2 {
            return;
        }
        let before = self.needs(&self.jobs[&id]);
        let is_today = self.level.rules().raised_needs_have_ceiling;
        let largest = self.largest(&self.jobs[&id], |has| has.ram_mb).filter(|_| is_today);
        let longest_s = self.largest(&self.jobs[&id], |has| has.time_s).filter(|_| is_today);
        let longer_s = (before.time_s + 3600).min(TEN_YEARS_S);
        let raised = &mut self.jobs.get_mut(&id).expect("its lease was found").raised;
        match reason {
            "ram" => {
                let peak = report.peak_ram_mb.unwrap_or(before.ram_mb);
                let more = if peak <= 8192 { 2 * peak } else { (13 * peak).div_ceil(10) };
                raised.ram_mb = more.max(peak + 1000).next_multiple_of(RAM_STEP_MB).max(before.ram_mb).min(RAM_MB);
                // No worker could claim a job that requests more.
                raised.ram_mb = largest.map_or(raised.ram_mb, |most| raised.ram_mb.min(most.max(before.ram_mb)));
            }
            // No worker runs for that long.
            "time" if longest_s.is_some_and(|longest_s| longer_s > longest_s) => {
                raised.time_s = before.time_s;
            }
            "time" => raised.time_s = longer_s,
            _ => {}
        }
    }

    /// Returns `None` if a worker that can take the job does not report its resources.
    fn largest(&self, job: &Job, has: fn(Free) -> Option<u64>) -> Option<u64> {
        self.largest_of(job, self.is_for_pool(job), has)
    }

    fn largest_of(&self, job: &Job, by_pool: bool, has: fn(Free) -> Option<u64>) -> Option<u64> {
        let serves = |worker: &&super::Worker| match worker.expires {
            None => by_pool,
            Some(_) => worker.queues.is_empty() || worker.queues.contains(&job.spec.queue),
        };
        let all: Option<Vec<u64>> = self.workers.values().filter(serves).map(|worker| has(worker.has?)).collect();
        all?.into_iter().max()
    }

    pub(super) fn fits(&self, claim: &Claim, job: &Job) -> bool {
        fits(&self.needs(job), &claim.free.unwrap_or_default())
    }

    /// Subtracts one job's resource requests from the claim's free resources. Time is not consumed, because jobs run
    /// concurrently.
    pub(super) fn use_up(&self, claim: &mut Claim, id: JobId) {
        let needs = self.needs(&self.jobs[&id]);
        let Some(free) = &mut claim.free else { return };
        let less = |free: Option<u64>, need: u64| free.map(|free| free.saturating_sub(need));
        free.cores_milli = less(free.cores_milli, needs.cores_milli.into());
        free.ram_mb = less(free.ram_mb, needs.ram_mb);
        free.disk_mb = less(free.disk_mb, needs.disk_mb);
    }
}
