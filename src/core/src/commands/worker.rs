//! The worker registry. A registration expires unless the worker renews it.
//!
//! The registry also contains the members' pools. A member registers its pool when it becomes the leader. That
//! registration never expires, because heartbeats would add needless entries to the log.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, Effect},
    command::{NO_QUEUE, WorkerCapabilities, WorkerChange, WorkerRegistration},
    ids::ClusterMs,
    job::Json,
    limits,
    refusal::{ClusterLimit, Refusal, StateCause},
};

use crate::{
    commands::{evict, placement::reservation},
    rows::{RowKey, WorkerDetails, WorkerRecord},
    state::workers,
    step::{ApplyContext, unschedulable},
};

pub fn change_worker(step: &mut ApplyContext, change: &WorkerChange) -> CommandResponse {
    let old_form = |id: &Arc<str>, info: &Json, ttl_ms, resources, queues: &[Arc<str>]| WorkerRegistration {
        id: id.clone(),
        info: info.clone(),
        ttl_ms,
        resources,
        queues: queues.to_vec(),
        capabilities: WorkerCapabilities::default(),
        gpu_ids: Vec::new(),
    };
    let changed = match change {
        WorkerChange::Register(registration) => register(step, registration),
        WorkerChange::Put { id, info, ttl_ms, resources } => {
            register(step, &old_form(id, info, Some(*ttl_ms), *resources, &[]))
        }
        WorkerChange::Serving { id, info, ttl_ms, resources, queues } => {
            register(step, &old_form(id, info, Some(*ttl_ms), *resources, queues))
        }
        WorkerChange::Pool { id, info, resources } => register(step, &old_form(id, info, None, Some(*resources), &[])),
        WorkerChange::Remove { id } => deregister(step, id),
        WorkerChange::EvictInstance { id, instance } => return evict::evict_instance(step, id, *instance),
        WorkerChange::Evict { id, force } => {
            return evict::evict(step, id, *force).unwrap_or_else(CommandResponse::Refused);
        }
    };
    changed.map_or_else(CommandResponse::Refused, |()| CommandResponse::Done)
}

fn register(step: &mut ApplyContext, registration: &WorkerRegistration) -> Result<(), Refusal> {
    let WorkerRegistration { id, info, ttl_ms, resources, queues, capabilities, gpu_ids } = registration;
    if let Some(ttl_ms) = ttl_ms {
        limits::check_range("ttl_ms", *ttl_ms, 1, limits::WORKER_TTL_MS_MAX)?;
        limits::check_count("metadata.queues", queues.len(), limits::CLAIM_MAX as usize)?;
        check_not_pool(step, id)?;
        check_owner(step, id)?;
    }
    check(step, id, &info.0)?;
    capabilities.named_resources.check()?;
    capabilities.named_resources.check_gpu_ids(gpu_ids)?;
    let known = step.state.workers.all().get(id);
    let has_restarted = known.map_or(0, |known| known.capabilities.instance) != capabilities.instance;
    let failure_streak = known.filter(|_| !has_restarted).and_then(|known| known.more.failure_streak.clone());
    let mut suspected_devices = known.map(|known| known.more.suspected_devices.clone()).unwrap_or_default();
    suspected_devices.retain(|gpu, _| gpu_ids.contains(gpu));
    let queues = queues_in_scope(step, queues);
    let worker = WorkerRecord {
        info: info.clone(),
        expires: ttl_ms.map_or(ClusterMs::NEVER, |ttl_ms| step.now().after(ttl_ms)),
        seen_at: step.wall(),
        resources: *resources,
        more: WorkerDetails { queues, failure_streak, gpu_ids: gpu_ids.clone(), suspected_devices },
        capabilities: capabilities.clone(),
    };
    let before = known.map(WorkerRecord::offer);
    let has_changed = before.as_ref() != Some(&worker.offer());
    let owner = step.token_user().filter(|_| step.state.rules().private_workers);
    let owner: Option<Box<str>> = owner.map(|user| (&**user).into());
    step.state.changes.put(RowKey::Worker(id.clone()), workers::worker_row(&worker, owner.clone()));
    step.state.workers.put(id.clone(), worker, owner);
    // This may be the first worker that reports its resources.
    if has_changed {
        before.into_iter().for_each(|before| unschedulable::record_departed_offer(step, before));
        unschedulable::request_recheck(step);
        step.wake_for_workers();
    }
    if has_restarted && step.state.indexes.has_exclusions() {
        step.wake_all();
    }
    Ok(())
}

fn deregister(step: &mut ApplyContext, id: &Arc<str>) -> Result<(), Refusal> {
    check_owner(step, id)?;
    if !remove(step, id) {
        return Err(Refusal::NoWorker { name: (&**id).into() });
    }
    step.wake_for_workers();
    Ok(())
}

/// Returns the queues that are in the token's scope. Jobs in other queues must not wait for a worker that can never
/// claim them.
fn queues_in_scope(step: &ApplyContext, queues: &[Arc<str>]) -> Vec<Arc<str>> {
    let mut reached: Vec<Arc<str>> = queues.iter().filter(|queue| step.has_queue_access(queue)).cloned().collect();
    // An empty list would mean that the worker serves all queues. Since feature level 8, a placeholder prevents this.
    if reached.is_empty() && !queues.is_empty() && step.state.rules().workers_can_serve_no_queue {
        reached.push(NO_QUEUE.into());
    }
    reached
}

/// Rejects a worker that uses a pool's name. The registration would overwrite the pool's resources, which the pool
/// reports only once per leader term.
fn check_not_pool(step: &ApplyContext, id: &Arc<str>) -> Result<(), Refusal> {
    match step.state.workers.all().get(id) {
        Some(worker) if worker.is_pool() => Err(StateCause::PoolNameTaken { name: (&**id).into() }.into()),
        _ => Ok(()),
    }
}

/// Rejects changes to a registration that another user's token created.
pub(super) fn check_owner(step: &ApplyContext, id: &Arc<str>) -> Result<(), Refusal> {
    let Some(owner) = step.state.workers.owner(id) else { return Ok(()) };
    step.check_owner(owner, || StateCause::WorkerNameTaken { name: (&**id).into() }.into())
}

fn check(step: &ApplyContext, id: &Arc<str>, info: &str) -> Result<(), Refusal> {
    limits::check_name("id", id)?;
    limits::check_text("info", Some(info), limits::META_BYTES_MAX)?;
    let known = step.state.workers.all();
    if known.len() >= limits::WORKERS_MAX && !known.contains_key(id) {
        return Err(StateCause::LimitReached { kind: ClusterLimit::Workers, max: limits::WORKERS_MAX as u64 }.into());
    }
    Ok(())
}

/// Removes a worker's registration. Returns whether the worker was registered.
pub(super) fn remove(step: &mut ApplyContext, id: &Arc<str>) -> bool {
    let Some(offer) = step.state.workers.all().get(id).map(WorkerRecord::offer) else { return false };
    step.state.workers.remove(id);
    step.state.changes.delete(RowKey::Worker(id.clone()));
    if step.state.rules().backfilling {
        reservation::release_worker(step, id);
    }
    step.emit(Effect::SettingsChanged);
    unschedulable::record_departed_offer(step, offer);
    unschedulable::request_recheck(step);
    true
}

/// Removes at most `chunk` workers whose registrations have expired.
pub fn expire(step: &mut ApplyContext, chunk: usize) {
    let mut has_removed = false;
    for _ in 0..chunk {
        let Some(id) = step.state.workers.next_expired(step.now()).cloned() else { break };
        has_removed |= remove(step, &id);
    }
    if has_removed {
        step.wake_for_workers();
    }
}
