//! The worker registry. A registration expires unless the worker renews it.
//!
//! The registry also contains the members' pools. A member registers its pool when it becomes the leader. That
//! registration never expires, because heartbeats would add needless entries to the log.

use std::sync::Arc;

use raftq_types::{
    access::{TokenPurpose, TokenValidity},
    applied::{CommandResponse, Effect},
    command::{ClaimScope, NO_QUEUE, WorkerCapabilities, WorkerChange, WorkerRegistration},
    ids::ClusterMs,
    job::Json,
    limits,
    refusal::{ClusterLimit, Refusal, StateCause},
};

use crate::{
    commands::{evict, placement::reservation},
    context::{ApplyContext, unschedulable},
    rows::{RegisteredWorker, WorkerDetails, WorkerRecord, keys},
};

/// After this time, `raftq worker` has missed a heartbeat.
const MISSED_HEARTBEAT_MS: u64 = 15_000;

pub fn change_worker(context: &mut ApplyContext, change: &WorkerChange) -> CommandResponse {
    let old_form = |id: &Arc<str>, info: &Json, ttl_ms, resources, queues: &[Arc<str>]| WorkerRegistration {
        id: id.clone(),
        info: info.clone(),
        ttl_ms,
        resources,
        queues: queues.to_vec(),
        capabilities: WorkerCapabilities::default(),
        gpu_ids: Vec::new(),
        claims: None,
        gpu_host: None,
    };

    let changed = match change {
        WorkerChange::Register(registration) => register(context, registration),
        WorkerChange::Put { id, info, ttl_ms, resources } => {
            register(context, &old_form(id, info, Some(*ttl_ms), *resources, &[]))
        }
        WorkerChange::Serving { id, info, ttl_ms, resources, queues } => {
            register(context, &old_form(id, info, Some(*ttl_ms), *resources, queues))
        }
        WorkerChange::Pool { id, info, resources } => {
            register(context, &old_form(id, info, None, Some(*resources), &[]))
        }
        WorkerChange::Remove { id } => deregister(context, id),
        WorkerChange::EvictInstance { id, instance } => return evict::evict_instance(context, id, *instance),
        WorkerChange::Evict { id, force } => {
            return evict::evict(context, id, *force).unwrap_or_else(CommandResponse::Refused);
        }
    };
    changed.map_or_else(CommandResponse::Refused, |()| CommandResponse::Done)
}

fn register(context: &mut ApplyContext, registration: &WorkerRegistration) -> Result<(), Refusal> {
    check_registration(context, registration)?;

    let registered = context.state.workers.all().get(&registration.id);
    let has_restarted = is_new_instance(registered, registration);
    let worker = build_record(context, registered, registration);
    let old_offer = registered.map(WorkerRecord::offer);
    let has_offer_changed = old_offer.as_ref() != Some(&worker.offer());

    let owner = context.token_user().filter(|_| context.state.rules().private_workers);
    let owner: Option<Box<str>> = owner.map(|user| (&**user).into());
    let id = registration.id.clone();
    context.state.workers.store(&mut context.state.changes, id, RegisteredWorker { worker, owner });

    // This may be the first worker that reports its resources.
    if has_offer_changed {
        if let Some(old_offer) = old_offer {
            unschedulable::record_departed_offer(context, old_offer);
        }
        unschedulable::request_recheck(context);
        context.wake_for_workers();
    }
    if has_restarted && context.state.indexes.has_exclusions() {
        context.wake_all();
    }
    Ok(())
}

fn check_registration(context: &ApplyContext, registration: &WorkerRegistration) -> Result<(), Refusal> {
    let WorkerRegistration { id, info, ttl_ms, queues, capabilities, gpu_ids, .. } = registration;

    // Only a pool registers without a TTL.
    if let Some(ttl_ms) = ttl_ms {
        limits::check_range("ttl_ms", *ttl_ms, 1, limits::WORKER_TTL_MS_MAX)?;
        limits::check_count("metadata.queues", queues.len(), limits::CLAIM_MAX as usize)?;
        check_not_pool(context, id)?;
        if let Err(refusal) = check_owner(context, id)
            && !replaces_owner(context, id)
        {
            return Err(refusal);
        }
    }

    check(context, id, &info.0)?;
    capabilities.named_resources.check()?;
    capabilities.named_resources.check_gpu_ids(gpu_ids)
}

fn is_new_instance(registered: Option<&WorkerRecord>, registration: &WorkerRegistration) -> bool {
    registered.map_or(0, |registered| registered.capabilities.instance) != registration.capabilities.instance
}

fn build_record(
    context: &ApplyContext,
    registered: Option<&WorkerRecord>,
    registration: &WorkerRegistration,
) -> WorkerRecord {
    let WorkerRegistration { id: _, info, ttl_ms, resources, queues, capabilities, gpu_ids, claims, gpu_host } =
        registration;

    // A restart ends the failure streak, but a GPU stays suspected for as long as the worker lists it.
    let same_instance = registered.filter(|_| !is_new_instance(registered, registration));
    let failure_streak = same_instance.and_then(|registered| registered.more.failure_streak.clone());
    let mut suspected_devices = registered.map_or_default(|registered| registered.more.suspected_devices.clone());
    suspected_devices.retain(|gpu, _| gpu_ids.contains(gpu));

    let queues = queues_in_scope(context, queues);
    let claims = claims.as_ref().map(|claims| claims_in_scope(context, claims));
    WorkerRecord {
        info: info.clone(),
        expires: ttl_ms.map_or(ClusterMs::NEVER, |ttl_ms| context.now().after(ttl_ms)),
        seen_at: context.wall(),
        resources: *resources,
        more: WorkerDetails {
            queues,
            failure_streak,
            gpu_ids: gpu_ids.clone(),
            suspected_devices,
            claims,
            gpu_host: gpu_host.clone(),
        },
        capabilities: capabilities.clone(),
    }
}

fn deregister(context: &mut ApplyContext, id: &Arc<str>) -> Result<(), Refusal> {
    check_owner(context, id)?;
    if !remove(context, id) {
        return Err(Refusal::NoWorker { name: (&**id).into() });
    }
    context.wake_for_workers();
    Ok(())
}

/// Returns the queues that are in the token's scope. Jobs in other queues must not wait for a worker that can never
/// claim them.
fn queues_in_scope(context: &ApplyContext, queues: &[Arc<str>]) -> Vec<Arc<str>> {
    let mut in_scope: Vec<Arc<str>> = queues.iter().filter(|queue| context.has_queue_access(queue)).cloned().collect();
    // An empty list would mean that the worker serves all queues. Since feature level 8, a placeholder prevents this.
    if in_scope.is_empty() && !queues.is_empty() && context.state.rules().workers_can_serve_no_queue {
        in_scope.push(NO_QUEUE.into());
    }
    in_scope
}

fn claims_in_scope(context: &ApplyContext, claims: &Arc<ClaimScope>) -> Arc<ClaimScope> {
    let mut claims = claims.clone();
    if !claims.queues.iter().all(|queue| context.has_queue_access(queue)) {
        Arc::make_mut(&mut claims).queues.retain(|queue| context.has_queue_access(queue));
    }
    claims
}

/// Rejects a worker that uses a pool's name. The registration would overwrite the pool's resources, which the pool
/// reports only once per leader term.
fn check_not_pool(context: &ApplyContext, id: &Arc<str>) -> Result<(), Refusal> {
    match context.state.workers.all().get(id) {
        Some(worker) if worker.is_pool() => Err(StateCause::PoolNameTaken { name: (&**id).into() }.into()),
        _ => Ok(()),
    }
}

/// Rejects changes to a registration that another user's token created.
pub(super) fn check_owner(context: &ApplyContext, id: &Arc<str>) -> Result<(), Refusal> {
    let Some(owner) = context.state.workers.owner(id) else { return Ok(()) };
    context.check_owner(owner, || StateCause::WorkerNameTaken { name: (&**id).into() }.into())
}

/// Returns whether a host that has joined again asks for the name of its earlier worker, which has stopped.
///
/// Hostnames are not unique, so the earlier worker keeps its tokens and its leases.
fn replaces_owner(context: &ApplyContext, id: &Arc<str>) -> bool {
    let state = &*context.state;
    let newest_token = |user: &str| {
        let joined = state.access.tokens.values().filter(|token| matches!(token.purpose, TokenPurpose::Worker { .. }));
        joined.filter(|token| *token.user == *user).max_by_key(|token| token.created_at)
    };
    let Some(old) = state.workers.owner(id).and_then(newest_token) else { return false };
    let Some(new) = context.token_user().and_then(|user| newest_token(user)) else { return false };

    let silent_ms = context.wall().0.saturating_sub(state.workers.all()[id].seen_at.0);
    let has_stopped = silent_ms >= MISSED_HEARTBEAT_MS || old.state_at(context.wall()) != TokenValidity::Valid;
    state.rules().replaceable_workers && old.name == new.name && has_stopped
}

fn check(context: &ApplyContext, id: &Arc<str>, info: &str) -> Result<(), Refusal> {
    limits::check_name("id", id)?;
    limits::check_text("info", Some(info), limits::META_BYTES_MAX)?;
    let registered = context.state.workers.all();
    if registered.len() >= limits::WORKERS_MAX && !registered.contains_key(id) {
        return Err(StateCause::LimitReached { kind: ClusterLimit::Workers, max: limits::WORKERS_MAX as u64 }.into());
    }
    Ok(())
}

/// Removes a worker's registration. Returns whether the worker was registered.
pub(super) fn remove(context: &mut ApplyContext, id: &Arc<str>) -> bool {
    let Some(offer) = context.state.workers.all().get(id).map(WorkerRecord::offer) else { return false };

    context.state.workers.remove(id);
    context.state.changes.delete(keys::Worker(id.clone()));
    if context.state.rules().backfilling {
        reservation::release_worker(context, id);
    }

    context.emit(Effect::SettingsChanged);
    unschedulable::record_departed_offer(context, offer);
    unschedulable::request_recheck(context);
    true
}

/// Removes at most `chunk` workers whose registrations have expired.
pub fn expire(context: &mut ApplyContext, chunk: usize) {
    let mut has_removed = false;
    for _ in 0..chunk {
        let Some(id) = context.state.workers.next_expired(context.now()).cloned() else { break };
        has_removed |= remove(context, &id);
    }
    if has_removed {
        context.wake_for_workers();
    }
}
