//! Pauses GPUs, and tracks the GPUs on which jobs fail (docs/guides/gpus.md).

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, Effect},
    ids::{ClusterMs, JobId},
    job::Job,
    limits,
    refusal::{Constraint, Refusal},
    resources::WorkerDevices,
};

use crate::{
    context::ApplyContext,
    rows::keys,
    state::{State, gpu_pauses::HostGpu},
};

/// Pauses or resumes GPUs. Their running jobs continue, and a pause outlasts the worker's registration.
pub fn pause(context: &mut ApplyContext, worker: &Arc<str>, gpus: &[Arc<str>], paused: bool) -> CommandResponse {
    let state = &mut *context.state;
    if let Err(refusal) = check(state, worker, gpus, paused) {
        return CommandResponse::Refused(refusal);
    }

    let details = state.workers.all().get(worker).map_or_default(|record| record.more.clone());
    for id in gpus {
        match HostGpu::of_worker(&details, id) {
            Some(gpu) if paused => state.gpu_pauses.insert(&mut state.changes, gpu),
            Some(gpu) => {
                state.gpu_pauses.remove(&mut state.changes, gpu);
                set_paused_by_name(state, worker, id, false);
            }
            None => set_paused_by_name(state, worker, id, paused),
        }
    }

    if !paused {
        // The operator has presumably repaired the device.
        clear_suspicion(state, worker, gpus);
    }

    // A pause can remove the alternative for which a retry was waiting.
    context.wake_all();
    context.emit(Effect::SettingsChanged);
    CommandResponse::Done
}

/// Pauses a GPU of a worker whose host is unknown, as every host is below feature level 13.
fn set_paused_by_name(state: &mut State, worker: &Arc<str>, gpu: &Arc<str>, paused: bool) {
    let devices = state.paused_devices.entry(worker.clone()).or_default();
    if paused {
        devices.insert(gpu.clone());
    } else {
        devices.remove(gpu);
    }
    if devices.is_empty() {
        state.paused_devices.remove(worker);
    }

    state.changes.set(keys::PausedDevice(worker.clone(), gpu.clone()), paused.then_some(()));
}

fn check(state: &State, worker: &str, gpus: &[Arc<str>], paused: bool) -> Result<(), Refusal> {
    limits::check_count("gpus", gpus.len(), limits::DEVICES_MAX)?;

    let record = state.workers.all().get(worker);
    let already_paused = state.paused_devices.get(worker);
    if record.is_none() && already_paused.is_none() {
        return Err(Refusal::NoWorker { name: worker.into() });
    }

    let is_registered = |gpu| record.is_some_and(|record| record.more.gpu_ids.contains(gpu));
    if gpus.is_empty() || !gpus.iter().all(|gpu| is_registered(gpu) || state.is_device_paused(worker, gpu)) {
        return Err(Constraint::UnknownGpu.at("gpus"));
    }

    // A pause is stored under the worker's host if that is known, and under the worker's name otherwise.
    if paused && let Some(host) = record.and_then(|record| record.more.gpu_host.as_ref()) {
        return check_room_on_host(state, &host.name);
    }
    let is_new = paused && already_paused.is_none();
    limits::check_count("id", state.paused_devices.len() + usize::from(is_new), limits::WORKERS_MAX)
}

fn check_room_on_host(state: &State, host: &str) -> Result<(), Refusal> {
    let paused_gpus = state.gpu_pauses.count_on(host);
    limits::check_count("gpus", paused_gpus + 1, limits::DEVICES_MAX)?;

    let is_new_host = paused_gpus == 0;
    limits::check_count("id", state.gpu_pauses.host_count() + usize::from(is_new_host), limits::WORKERS_MAX)
}

/// Remembers the GPUs of the current lease, so that a retry avoids them.
pub fn record_failure(job: &mut Job) {
    if let Some(failed_on) = leased_devices(job) {
        Arc::make_mut(&mut job.shape).failed_on = Some(Arc::new(failed_on));
    }
}

/// Lets a job use the GPUs on which it failed once it has waited long enough for others.
pub fn expire_avoidance(job: &mut Job, now: ClusterMs) {
    if job.wait.placement().avoids_gpus_until.is_some_and(|until| until <= now) {
        Arc::make_mut(&mut job.shape).failed_on = None;
    }
}

/// Clears the GPUs on which an op succeeds, and suspects the other GPUs on which it had failed. The job must still have
/// its lease.
pub fn record_success(context: &mut ApplyContext, id: JobId) {
    let job = context.live_job(id).expect("a job under a lease is live");
    let Some(working) = leased_devices(job) else { return };
    let failed_on = job.shape.failed_on.clone();

    // The op may have failed on the same GPUs before, so they are cleared last.
    if let Some(failed_on) = failed_on {
        raise_suspicion(context.state, &failed_on);
    }
    clear_suspicion(context.state, &working.worker, &working.ids);
}

/// Counts a failure against each of the GPUs that the worker still lists.
fn raise_suspicion(state: &mut State, devices: &WorkerDevices) {
    state.workers.update_details(&devices.worker, &mut state.changes, |details| {
        let registered: BTreeSet<&Arc<str>> = details.gpu_ids.iter().collect();
        for gpu in devices.ids.iter().filter(|gpu| registered.contains(gpu)) {
            let count = details.suspected_devices.entry(gpu.clone()).or_default();
            *count = count.saturating_add(1);
        }
    });
}

fn clear_suspicion(state: &mut State, worker: &str, gpus: &[Arc<str>]) {
    let suspected = state.workers.all().get(worker).map(|record| &record.more.suspected_devices);
    if suspected.is_some_and(|suspected| gpus.iter().any(|gpu| suspected.contains_key(gpu))) {
        state.workers.update_details(worker, &mut state.changes, |details| {
            details.suspected_devices.retain(|gpu, _| !gpus.contains(gpu));
        });
    }
}

/// Returns the GPUs of the job's lease, if it has any.
fn leased_devices(job: &Job) -> Option<WorkerDevices> {
    let lease = job.lease().filter(|lease| !lease.gpus.is_empty())?;
    Some(WorkerDevices { worker: lease.holder.worker.clone(), ids: lease.gpus.clone() })
}
