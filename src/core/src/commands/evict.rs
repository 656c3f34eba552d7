//! Commands that take a worker out of service: `pause`, which lets its jobs finish, and `evict`, which does not.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, Effect},
    ids::JobId,
    job::Job,
    limits,
    refusal::Refusal,
};

use crate::{
    commands::{lease::expire, worker},
    context::ApplyContext,
    query::holders::presumed_alive_until,
    rows::keys,
};

pub fn pause_worker(context: &mut ApplyContext, id: &Arc<str>, paused: bool) -> CommandResponse {
    let state = &*context.state;
    let is_paused = state.is_worker_paused(id);
    if !is_paused && !state.workers.all().contains_key(id) && state.jobs_leased_by(id).next().is_none() {
        return CommandResponse::Refused(Refusal::NoWorker { name: (&**id).into() });
    }
    if paused == is_paused {
        return CommandResponse::Done;
    }

    if paused {
        if let Err(refusal) = limits::check_count("id", state.paused_workers.len() + 1, limits::WORKERS_MAX) {
            return CommandResponse::Refused(refusal);
        }
        pause(context, id);
    } else {
        resume(context, id);
    }

    context.emit(Effect::SettingsChanged);
    CommandResponse::Done
}

fn pause(context: &mut ApplyContext, id: &Arc<str>) {
    let state = &mut *context.state;
    state.paused_workers.insert(id.clone());
    state.changes.mark(keys::PausedWorker(id.clone()));

    // A retry may have been waiting for this worker's GPUs as an alternative to those on which it failed.
    if state.rules().devices && state.workers.all().get(id).is_some_and(|worker| !worker.more.gpu_ids.is_empty()) {
        context.wake_for_workers();
    }
    if context.state.indexes.reservations_on(id).next().is_some() {
        context.wake_all();
    }
}

fn resume(context: &mut ApplyContext, id: &Arc<str>) {
    context.state.paused_workers.remove(id);
    context.state.changes.delete(keys::PausedWorker(id.clone()));
    context.wake_all();
}

/// Removes a worker and expires the leases that the request is allowed to revoke.
///
/// If the worker is still alive, its commands would run concurrently with their retries. The cluster clock therefore
/// decides whether the worker has been silent for long enough. A pool's leases are never revoked, because its node
/// knows whether it is the leader.
pub fn evict(context: &mut ApplyContext, id: &Arc<str>, force: bool) -> Result<CommandResponse, Refusal> {
    worker::check_owner(context, id)?;

    let leased = context.state.jobs_leased_by(id).filter_map(|job| context.live_job(job));
    let revocable: Vec<&Job> = leased.filter(|job| context.can_revoke_lease(job)).collect();
    let registered_until = context.state.workers.all().get(id).map(|record| record.expires);
    let alive_until = revocable.iter().filter_map(|job| presumed_alive_until(job)).chain(registered_until).max();
    if let Some(until) = alive_until.filter(|until| !force && !revocable.is_empty() && *until > context.now()) {
        let held = revocable.len() as u64;
        let wait_ms = until.0 - context.now().0;
        return Err(Refusal::WorkerAlive { worker: (&**id).into(), held, wait_ms });
    }

    let jobs: Vec<JobId> = revocable.iter().map(|job| job.id).collect();
    // A worker's own token can evict it, but must not undo an administrator's pause.
    let ends_pause =
        context.state.rules().eviction_ends_pause && context.state.is_worker_paused(id) && context.is_administrator();
    if jobs.is_empty() && registered_until.is_none() && !ends_pause {
        return Err(Refusal::NoWorker { name: (&**id).into() });
    }

    if ends_pause {
        pause_worker(context, id, false);
    }
    let removed = worker::remove(context, id);
    jobs.iter().for_each(|job| expire::expire_lease(context, *job));
    context.wake_for_workers();
    Ok(CommandResponse::Evicted { removed, jobs })
}

/// Expires the leases that one process claimed. The registration stays, because a successor may have taken it over.
pub fn evict_instance(context: &mut ApplyContext, id: &str, instance: u64) -> CommandResponse {
    let is_of_instance = |job: &Job| context.state.holder_instance(job) == Some(instance);
    let leased = context.state.jobs_leased_by(id).filter_map(|job| context.live_job(job));
    let jobs: Vec<JobId> =
        leased.filter(|job| is_of_instance(job) && context.can_revoke_lease(job)).map(|job| job.id).collect();

    jobs.iter().for_each(|job| expire::expire_lease(context, *job));
    CommandResponse::Evicted { removed: false, jobs }
}
