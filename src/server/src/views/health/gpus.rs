//! Finds GPUs on which jobs fail that then succeed on another device, and jobs that paused GPUs block.

use std::cmp::Reverse;

use raftq_api::{HealthProblemView, spec::exec_args::format_command_line};
use raftq_core::State;

use super::LISTED_MAX;
use crate::views::jobs::why::obstacles::is_blocked_by_paused_gpus;

/// A retry avoids the device on which it failed, so any flaky job casts suspicion once.
const FAILURES_MIN: u32 = 2;
/// How many kinds and shapes of waiting jobs are compared with the workers.
const SHAPES_CHECKED_MAX: usize = 100;

pub struct SuspectedGpu<'a> {
    pub worker: &'a str,
    pub id: &'a str,
    failures: u32,
}

/// Returns the suspected GPUs that are still in service, most failures first.
pub fn suspected_gpus(state: &State) -> Vec<SuspectedGpu<'_>> {
    let mut gpus = Vec::new();
    for (worker, record) in state.workers() {
        let devices = record.more.suspected_devices.iter();
        gpus.extend(devices.map(|(id, failures)| SuspectedGpu { worker, id, failures: *failures }));
    }
    gpus.retain(|gpu| {
        gpu.failures >= FAILURES_MIN
            && !state.is_device_paused(gpu.worker, gpu.id)
            && !state.paused_workers().any(|paused| **paused == *gpu.worker)
    });
    gpus.sort_by_key(|gpu| Reverse(gpu.failures));
    gpus
}

pub fn suspected_gpu_problems(state: &State) -> Vec<HealthProblemView> {
    let problem = |SuspectedGpu { worker, id, failures }| {
        let command = format_command_line(["raftq", "pause", "--worker", worker, "--gpus", id]);
        let text = format!(
            "GPU {id} of worker {worker} may be faulty: {failures} jobs failed on it and then succeeded elsewhere. \
             Take it out of service with `{command}`."
        );
        HealthProblemView::warning("gpu_suspected", text)
    };
    suspected_gpus(state).into_iter().take(LISTED_MAX).map(problem).collect()
}

/// Reports the first job that cannot start until a GPU is resumed.
pub fn paused_gpu_problem(state: &State, is_visible: impl Fn(&str) -> bool) -> Option<HealthProblemView> {
    if !state.has_paused_devices() {
        return None;
    }
    let waiting = state.ready_gpu_examples().filter_map(|id| state.job(id)).filter(|job| is_visible(&job.shape.queue));
    let job = waiting.take(SHAPES_CHECKED_MAX).find(|job| is_blocked_by_paused_gpus(state, job))?;
    let text = format!(
        "Job {} in queue {} cannot start, because GPUs that it needs are paused. `raftq workers` lists them, and \
         `raftq resume --worker NAME --gpus IDS` puts them back into service.",
        job.id, job.shape.queue
    );
    Some(HealthProblemView { job: Some(job.id), ..HealthProblemView::warning("gpus_paused", text) })
}
