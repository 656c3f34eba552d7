//! Resource requests: the job's own values, the values that its resource group has learned, and increases after
//! failures.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{FinishReport, Free},
    ids::JobId,
    job::{Needs, Spec},
    refusal::Refusal,
};

use super::{
    Model,
    job::Job,
    placement::Presence::{Departed, Present},
    validation::{RAM_MB, TEN_YEARS_S},
};

const RAM_STEP_MB: u64 = 100;
/// Usage beyond 400 GiB or 85 days is not distinguished.
const LEARNED_RAM_MB_MAX: u64 = 409_600;
const LEARNED_TIME_S_MAX: u64 = 4_096 * 1_800;

/// All runs of a resource group that reported usage.
#[derive(Clone, Debug, Default)]
pub struct Runs {
    ram_mb: Vec<u64>,
    time_s: Vec<u64>,
    /// The largest resource requests of these jobs.
    requested: Needs,
}

impl Runs {
    fn ram_mb(&self) -> Option<u64> {
        typical(&self.ram_mb).map(|mb| mb.clamp(1, LEARNED_RAM_MB_MAX).next_multiple_of(RAM_STEP_MB))
    }

    fn time_s(&self) -> Option<u64> {
        typical(&self.time_s).map(|s| s.clamp(1, LEARNED_TIME_S_MAX)).map(|s| s.next_multiple_of(time_step_s(s)))
    }
}

/// Returns the 95th percentile, or the maximum if there are fewer than 20 runs.
fn typical(runs: &[u64]) -> Option<u64> {
    let mut sorted = runs.to_vec();
    sorted.sort_unstable();
    let rank = if runs.len() < 20 { runs.len() } else { (runs.len() * 95).div_ceil(100) };
    sorted.get(rank.checked_sub(1)?).copied()
}

/// Each doubling of the run time has four steps: 1, 2, ..., 8, 10, 12, 14, 16, 20, ... seconds.
fn time_step_s(time_s: u64) -> u64 {
    (time_s.next_power_of_two() / 8).max(1)
}

impl Model {
    /// Returns the effective resource requests. `needs_override` selects the learned values if available (0), the
    /// larger values (1) or the job's own values (2). The result is never below the minimum that a failure has set.
    pub fn needs(&self, job: &Job) -> Needs {
        let own = job.spec.needs.unwrap_or_default();
        let runs = job.spec.policy.resource_group.as_ref().and_then(|group| self.learned.get(group));
        let effective = |amount: fn(&Needs) -> u64, learned: Option<(u64, u64)>, resource: fn(Free) -> Option<u64>| {
            let largest = || self.largest(job, &[Present], resource);
            // Round down instead of up if the largest worker lies between the two steps.
            let learned = learned.map(|(rounded, step)| {
                let is_between = largest().is_some_and(|largest| rounded - step < largest && largest < rounded);
                if is_between { rounded - step } else { rounded }
            });

            // Smaller jobs do not predict the usage of a job that requests more than any of them.
            let is_comparable = runs.is_some_and(|runs| amount(&own) <= amount(&runs.requested));
            let chosen = match (job.spec.policy.needs_override, learned) {
                (0, Some(learned)) if is_comparable => learned,
                (0 | 1, Some(learned)) => learned.max(amount(&own)),
                _ => amount(&own),
            };

            // An increase applies only while a worker has that much, or had it within the last five minutes.
            let floor = amount(&job.raised);
            let is_below = |largest: Option<u64>| largest.is_some_and(|largest| largest < floor);
            let lapses =
                floor > 0 && is_below(largest()) && is_below(self.largest(job, &[Present, Departed], resource));
            if lapses { chosen } else { chosen.max(floor) }
        };

        let ram_mb = runs.and_then(Runs::ram_mb).map(|mb| (mb, RAM_STEP_MB));
        let time_s = runs.and_then(Runs::time_s).map(|s| (s, time_step_s(s)));
        Needs {
            ram_mb: effective(|needs| needs.ram_mb, ram_mb, |free| free.ram_mb),
            time_s: effective(|needs| needs.time_s, time_s, |free| free.time_s),
            ..own
        }
    }

    /// Learns from successes, and from out-of-memory and timeout failures, if they report usage.
    pub(super) fn learn(&mut self, id: JobId, report: &FinishReport) {
        if report.peak_ram_mb.is_none() && report.wall_ms.is_none() {
            return;
        }
        let Some(group) = self.jobs[&id].spec.policy.resource_group.clone() else { return };
        let requested = self.jobs[&id].spec.needs.unwrap_or_default();
        let runs = self.learned.entry(group).or_default();
        (runs.requested.ram_mb, runs.requested.time_s) =
            (runs.requested.ram_mb.max(requested.ram_mb), runs.requested.time_s.max(requested.time_s));
        runs.ram_mb.extend(report.peak_ram_mb);
        runs.time_s.extend(report.wall_ms.map(|ms| ms.div_ceil(1000)));
    }

    /// A group is created by the first job that refers to it.
    pub(super) fn create_resource_group(&mut self, spec: &Spec) {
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
        if self.jobs[&id].spec.policy.needs_override == 2 {
            return;
        }

        let before = self.needs(&self.jobs[&id]);
        let largest = self.largest(&self.jobs[&id], &[Present], |free| free.ram_mb);
        let longest_s = self.largest(&self.jobs[&id], &[Present], |free| free.time_s);
        let longer_s = (before.time_s + 3600).min(TEN_YEARS_S);
        let raised = &mut self.job_mut(id).raised;

        match reason {
            "ram" => {
                let peak = report.peak_ram_mb.unwrap_or(before.ram_mb);
                let more = if peak <= 8192 { 2 * peak } else { (13 * peak).div_ceil(10) };
                raised.ram_mb = more.max(peak + 1000).next_multiple_of(RAM_STEP_MB).max(before.ram_mb).min(RAM_MB);
                // No worker could claim a job that requests more.
                raised.ram_mb =
                    largest.map_or(raised.ram_mb, |largest_mb| raised.ram_mb.min(largest_mb.max(before.ram_mb)));
            }
            // No worker runs for that long.
            "time" if longest_s.is_some_and(|longest_s| longer_s > longest_s) => {
                raised.time_s = before.time_s;
            }
            "time" => raised.time_s = longer_s,
            _ => {}
        }
    }

    /// Doubles the time request of a job that outlived its worker without a checkpoint. Returns false if the job would
    /// also outlive the other workers, which have used a quarter of their time when they claim it.
    pub(super) fn request_more_time(&mut self, id: JobId, report: &FinishReport) -> bool {
        let job = &self.jobs[&id];
        if job.checkpoint.is_some() || job.spec.policy.needs_override == 2 {
            return job.checkpoint.is_some();
        }
        let wanted_s = 2 * self.ran_ms(job, report).div_ceil(1000).max(job.raised.time_s).max(1);
        let max_s = self.largest(job, &[Present], |free| free.time_s).map_or(TEN_YEARS_S, |time_s| time_s / 4 * 3);
        self.job_mut(id).raised.time_s = wanted_s.min(max_s);
        wanted_s <= max_s
    }
}
