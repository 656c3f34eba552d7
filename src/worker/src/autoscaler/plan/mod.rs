//! Decides which workers to submit and withdraw, as a pure function of the demand and the existing workers.

use std::collections::BTreeMap;

use super::size::WorkerSize;

/// Jobs that could run now on a worker of this size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeDemand {
    pub size: WorkerSize,
    /// The number of workers that could run all of the jobs at once.
    pub loads: u64,
    /// The time that one worker would need for all of the jobs.
    pub work_s: u64,
    /// Whether the batch system recently rejected this size. If so, existing workers remain and none are submitted.
    pub is_refused: bool,
}

/// The workers of one size that the batch system knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkerCounts {
    /// Workers that are waiting for a machine.
    pub waiting: u64,
    pub running: u64,
    /// Running workers that hold a job.
    pub busy: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct WorkerLimits {
    /// The maximum number of workers, including pending workers.
    pub max: u64,
    /// The maximum number of pending workers.
    pub max_waiting: u64,
    /// The amount of work that justifies one worker. The plan never requests more workers than the jobs can fill.
    pub work_per_worker_s: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScalingPlan {
    /// Ordered by descending priority.
    pub submit: Vec<(WorkerSize, u64)>,
    pub withdraw: Vec<(WorkerSize, u64)>,
    /// Pending workers that are not currently needed. The next round withdraws any that are still surplus.
    pub surplus: BTreeMap<WorkerSize, u64>,
}

/// Computes the plan. `wanted` must be in priority order and contain each size once.
pub fn plan(
    wanted: &[SizeDemand],
    existing: &BTreeMap<WorkerSize, WorkerCounts>,
    previous_surplus: &BTreeMap<WorkerSize, u64>,
    limits: WorkerLimits,
) -> ScalingPlan {
    let sum = |count: fn(&WorkerCounts) -> u64| existing.values().map(count).sum::<u64>();
    let mut workers_left = limits.max.saturating_sub(sum(|counts| counts.waiting + counts.running));
    let mut pending_left = limits.max_waiting.saturating_sub(sum(|counts| counts.waiting));
    // Busy workers are always needed. The rest of `max` goes to the highest-priority jobs.
    let mut useful = limits.max.saturating_sub(sum(|counts| counts.busy));

    let mut plan = ScalingPlan::default();
    let mut needed = BTreeMap::new();
    for demand in wanted {
        let current = existing.get(&demand.size).copied().unwrap_or_default();
        let needed_max = if demand.is_refused { current.free().min(useful) } else { useful };
        let workers = additional_workers(demand, current.busy, limits.work_per_worker_s).min(needed_max);
        useful -= workers;
        needed.insert(demand.size, workers);

        let missing = workers.saturating_sub(current.free()).min(workers_left).min(pending_left);
        if missing > 0 {
            plan.submit.push((demand.size, missing));
            workers_left -= missing;
            pending_left -= missing;
        }
    }

    for (size, current) in existing {
        let needed = needed.get(size).copied().unwrap_or(0);
        let surplus = current.free().saturating_sub(needed).min(current.waiting);
        if surplus > 0 {
            plan.surplus.insert(*size, surplus);
        }

        // Only workers that were surplus in two consecutive rounds are withdrawn.
        let withdrawn = surplus.min(previous_surplus.get(size).copied().unwrap_or(0));
        if withdrawn > 0 {
            plan.withdraw.push((*size, withdrawn));
        }
    }
    plan
}

/// Returns the number of workers needed in addition to the `busy` workers, which will soon be free if the jobs are
/// short. A size without a duration might be busy with much longer jobs.
fn additional_workers(wanted: &SizeDemand, busy: u64, work_per_worker_s: u64) -> u64 {
    let busy = if wanted.size.time_s == 0 { 0 } else { busy };
    let length_s = wanted.work_s.div_ceil(wanted.loads.max(1));
    let done_by_busy_s = busy.saturating_mul(work_per_worker_s.saturating_sub(length_s));
    match wanted.work_s.saturating_sub(done_by_busy_s) {
        0 if busy > 0 => 0,
        left_s => left_s.div_ceil(work_per_worker_s.max(1)).clamp(1, wanted.loads.max(1)),
    }
}

impl WorkerCounts {
    /// Returns the number of workers that can take a queued job, either now or once they start.
    pub fn free(self) -> u64 {
        self.waiting + self.running.saturating_sub(self.busy)
    }
}

#[cfg(test)]
mod tests;
