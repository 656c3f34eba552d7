//! The obstacles that only `why` reports, because they are too expensive to compute for every job of a list.

use std::sync::Arc;

use raftq_api::{WaitCause, WaitReasonView};
use raftq_core::{
    State,
    query::queue_position::{QueuePosition, Shortfall},
    rows::WorkerRecord,
};
use raftq_types::{
    job::{Job, Status, is_command},
    resources::Supplies,
};
use serde::Deserialize;

use crate::views::{health::exec_disabled, queues::stuck_handlers::StuckHandlers};

#[derive(Debug)]
pub enum Obstacle {
    Shortfall(Shortfall),
    ExecDisabled,
    /// The queue is fair, and this is the job's tenant.
    TenantTurn(Option<Arc<str>>),
    Position(QueuePosition),
    /// This many slots could run the job, and all of them are in use.
    SlotsBusy(u32),
    /// Running jobs use these named resources on every worker that could run the job.
    ResourcesBusy(Vec<String>),
    /// Every worker that could run the job reserves capacity for another job. Lists the job's named resources.
    ReservedForOthers(Vec<String>),
    /// Every worker that could run the job has too few GPUs in service.
    GpusPaused,
    /// The job avoids the GPUs of this worker on which it last failed.
    AvoidsGpus(String),
    /// The status that an autoscaler (`raftq runners`) reports.
    BatchSystem(String),
}

/// What a remote worker reports about itself.
#[derive(Deserialize)]
struct WorkerInfo {
    slots: u32,
    #[serde(default)]
    metadata: WorkerMetadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkerMetadata {
    queues: Vec<String>,
    /// Only an autoscaler sets this field.
    runners: Option<String>,
}

impl Obstacle {
    pub fn to_view(&self) -> WaitReasonView {
        match self {
            Self::Shortfall(shortfall) => WaitReasonView {
                cause: WaitCause::InsufficientResource { resource: shortfall.resource().to_owned() },
                message: shortfall.to_string(),
            },
            Self::ExecDisabled => {
                WaitReasonView { cause: WaitCause::ExecDisabled, message: exec_disabled::COMMANDS_DISABLED.to_owned() }
            }
            Self::TenantTurn(tenant) => WaitCause::TenantTurn { tenant: tenant.as_deref().map(str::to_owned) }.into(),
            Self::Position(QueuePosition { count, is_cut }) => {
                let cause = WaitCause::QueuePosition { ahead: *count as u64 };
                let message = if *is_cut { format!("at least {cause}") } else { cause.to_string() };
                WaitReasonView { cause, message }
            }
            Self::SlotsBusy(slots) => WaitCause::SlotsBusy { slots: *slots }.into(),
            Self::ResourcesBusy(resources) => WaitCause::ResourcesBusy { resources: resources.clone() }.into(),
            Self::ReservedForOthers(resources) => WaitReasonView {
                cause: WaitCause::ResourcesBusy { resources: resources.clone() },
                message: "the workers that can run the job are reserving capacity for an earlier job".to_owned(),
            },
            Self::GpusPaused => WaitReasonView {
                cause: WaitCause::WorkerPaused,
                message: "too many GPUs are paused; list them with `raftq workers --gpus`".to_owned(),
            },
            Self::AvoidsGpus(worker) => WaitReasonView {
                cause: WaitCause::ExcludedWorker { worker: worker.clone() },
                message: format!("the job avoids the GPUs of {worker} on which it last failed, for a limited time"),
            },
            Self::BatchSystem(status) => WaitCause::BatchSystem { status: status.clone() }.into(),
        }
    }
}

pub fn collect(state: &State, job: &Job) -> Vec<Obstacle> {
    let mut obstacles: Vec<Obstacle> = state.shortfalls(job.id).into_iter().map(Obstacle::Shortfall).collect();
    // If no worker is large enough, the job's position in the queue does not matter.
    if job.status() != Status::Queued || !obstacles.is_empty() {
        return obstacles;
    }
    if is_blocked_by_paused_gpus(state, job) {
        return vec![Obstacle::GpusPaused];
    }

    if holds_for_all_workers(state, job, |name, _| state.is_reserved_ahead_of(name, job)) {
        obstacles.push(Obstacle::ReservedForOthers(job.shape.resources.keys().map(ToString::to_string).collect()));
    }
    obstacles.extend(state.avoided_gpu_worker(job).map(|worker| Obstacle::AvoidsGpus(worker.to_owned())));
    if exec_disabled::applies_to(state, job) {
        obstacles.push(Obstacle::ExecDisabled);
    }

    let position = state.queue_position(job);
    if position.count > 0 || position.is_cut {
        obstacles.push(Obstacle::Position(position));
        if state.is_fair(&job.shape.queue) {
            obstacles.push(Obstacle::TenantTurn(job.shape.tenant.clone()));
        }
    }

    obstacles.extend(busy_slots(state, job).map(Obstacle::SlotsBusy));
    obstacles.extend(busy_resources(state, job).map(Obstacle::ResourcesBusy));
    let serving = state.workers().iter().filter(|(name, _)| state.worker_placement(job, name).is_some());
    let statuses = serving.filter_map(|(_, worker)| reported_info(worker, job)?.metadata.runners);
    obstacles.extend(statuses.map(Obstacle::BatchSystem));
    obstacles
}

/// Returns whether every worker that could run the job has too few GPUs in service.
pub fn is_blocked_by_paused_gpus(state: &State, job: &Job) -> bool {
    holds_for_all_workers(state, job, |name, worker| lacks_gpus_in_service(state, name, worker, job))
}

/// Returns the slots that could run the job, if all of them are busy.
pub fn busy_slots(state: &State, job: &Job) -> Option<u32> {
    let slots = match state.full_pool_size(job) {
        Some(slots) if slots > 0 => slots,
        _ => busy_remote_slots(state, job)?,
    };
    (slots > 0).then_some(slots)
}

/// Returns whether a remote worker has announced that it runs such jobs. An autoscaler only starts other workers.
pub fn is_expected_to_claim(state: &State, worker: &str, job: &Job) -> bool {
    let info = || reported_info(state.workers().get(worker)?, job);
    state.worker_placement(job, worker).is_some_and(|placement| placement.can_run_now())
        && info().is_some_and(|info| info.metadata.runners.is_none())
}

/// Returns whether a worker that holds some jobs has room for this one. Only slots are counted, so a job that needs more
/// than a slot, as a command does, never has room.
pub fn has_free_slot_for(state: &State, name: &str, job: &Job) -> bool {
    let needs_only_slot = !is_command(&job.current_op().kind) && job.shape.resources.is_empty();
    let Some(worker) = state.workers().get(name).filter(|_| needs_only_slot) else { return false };
    slot_usage(state, name, worker, job).is_some_and(|(used, slots)| used < slots as usize)
}

/// Returns how many of its slots a worker cannot use for the job, and how many it has.
fn slot_usage(state: &State, name: &str, worker: &WorkerRecord, job: &Job) -> Option<(usize, u32)> {
    let stuck = StuckHandlers::of(worker).map_or(0, |stuck| stuck.slots as usize);
    Some((state.jobs_leased_by(name).count() + stuck, reported_info(worker, job)?.slots))
}

fn busy_remote_slots(state: &State, job: &Job) -> Option<u32> {
    let workers = eligible_workers(state, job);
    let usage = workers.filter_map(|(name, worker)| slot_usage(state, name, worker, job));
    usage.map(|(used, slots)| (used >= slots as usize).then_some(slots)).sum()
}

/// Describes a worker that could run the job, if every such worker is stuck.
pub fn describe_stuck_worker(state: &State, job: &Job) -> Option<String> {
    let stuck = |worker: &WorkerRecord| StuckHandlers::of(worker).filter(|stuck| stuck.fills_worker());
    if job.status() != Status::Queued || !holds_for_all_workers(state, job, |_, worker| stuck(worker).is_some()) {
        return None;
    }

    let (name, worker) = eligible_workers(state, job).next()?;
    Some(format!("worker {name} is stuck: {}; restart the worker", stuck(worker)?.describe()))
}

/// Returns the named resources in short supply, if no eligible worker has enough free resources for the job.
fn busy_resources(state: &State, job: &Job) -> Option<Vec<String>> {
    let requests = Some(&job.shape.resources).filter(|requests| !requests.is_empty())?;
    let free: Vec<Supplies> =
        eligible_workers(state, job).map(|(name, worker)| free_resources(state, name, worker, job)).collect();
    if free.is_empty() || free.iter().any(|free| free.fits(requests)) {
        return None;
    }
    let lacking =
        requests.iter().filter(|(name, amount)| free.iter().any(|free| free.largest_request(name) < **amount));
    Some(lacking.map(|(name, _)| name.to_string()).collect())
}

/// Returns the named resources of a worker that are unused and that this job can use. Which device runs which job is
/// estimated if the worker does not identify its GPUs.
fn free_resources(state: &State, name: &str, worker: &WorkerRecord, wanted_by: &Job) -> Supplies {
    let mut free = worker.capabilities.named_resources.clone();
    let ids = &worker.more.gpu_ids;
    for job in state.jobs_leased_by(name).filter_map(|id| state.job(id)) {
        let gpus = job.lease().map_or(&[][..], |lease| &lease.gpus);
        free.take_gpus_at(&job.shape.resources, |at| ids.get(at).is_none_or(|id| gpus.is_empty() || gpus.contains(id)));
    }
    let is_usable = state.usable_gpus(wanted_by, name, ids);
    free.with_gpus_at(|at| is_usable.get(at).copied().unwrap_or(true))
}

/// Returns whether some worker could run the job, and the condition holds for every such worker.
fn holds_for_all_workers(state: &State, job: &Job, condition: impl Fn(&str, &WorkerRecord) -> bool) -> bool {
    let mut workers = eligible_workers(state, job).peekable();
    workers.peek().is_some() && workers.all(|(name, worker)| condition(name, worker))
}

fn lacks_gpus_in_service(state: &State, name: &str, worker: &WorkerRecord, job: &Job) -> bool {
    let is_in_service = |at: usize| worker.more.gpu_ids.get(at).is_none_or(|id| !state.is_device_paused(name, id));
    !worker.capabilities.named_resources.with_gpus_at(is_in_service).fits(&job.shape.resources)
}

fn eligible_workers<'a>(state: &'a State, job: &'a Job) -> impl Iterator<Item = (&'a Arc<str>, &'a WorkerRecord)> {
    let can_run = |name: &str| state.worker_placement(job, name).is_some_and(|placement| placement.can_run_now());
    state.workers().iter().filter(move |(name, _)| can_run(name))
}

/// Returns a remote worker's report, if the report covers the job's queue. Placement assumes that a function worker
/// without a declaration serves every queue, but the reported slots apply only to the listed queues.
fn reported_info(worker: &WorkerRecord, job: &Job) -> Option<WorkerInfo> {
    let info: WorkerInfo = serde_json::from_str(&worker.info.0).ok().filter(|_| !worker.is_pool())?;
    let lists_queue = info.metadata.queues.iter().any(|queue| **queue == *job.shape.queue);
    (worker.more.claims.is_some() || lists_queue).then_some(info)
}
