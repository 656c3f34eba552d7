//! Finds GPUs on which jobs fail that then succeed on another device.

use std::cmp::Reverse;

use raftq_api::{HealthProblemView, spec::exec_args::format_command_line};
use raftq_core::State;

use super::LISTED_MAX;

/// A retry avoids the device on which it failed, so any flaky job casts suspicion once.
const FAILURES_MIN: u32 = 2;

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
