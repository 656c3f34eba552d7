//! Compares the responses and jobs of the core and the model, to the extent that the docs specify them.

use std::{borrow::Cow, collections::BTreeMap};

use raftq_core::{State, testing::MemoryRows};
use raftq_types::{
    applied::{CommandResponse, LeaseState},
    ids::JobId,
    job::{self, Status},
    refusal::Refusal,
};

use crate::harness::{
    reference::{Job, Lease, Model, Op, OpStatus, rejections},
    store::{Place, stored_jobs},
};

/// Strips the parts of a response that can differ: causes, the order of evicted jobs, and the duration of a lease.
pub fn plain(answer: &CommandResponse) -> CommandResponse {
    match answer.clone() {
        CommandResponse::Refused(refusal) => CommandResponse::Refused(plain_refusal(refusal)),
        CommandResponse::Submitted(all) => {
            CommandResponse::Submitted(all.into_iter().map(|each| each.map_err(plain_refusal)).collect())
        }
        CommandResponse::Claimed(all) => {
            CommandResponse::Claimed(all.into_iter().map(|each| each.map_err(plain_refusal)).collect())
        }
        CommandResponse::Leases { results, claimed } => CommandResponse::Leases {
            results: results
                .into_iter()
                .map(|each| each.map(|state| LeaseState { lease_ms: 0, ..state }).map_err(plain_refusal))
                .collect(),
            claimed: claimed.into_iter().map(|each| each.map_err(plain_refusal)).collect(),
        },
        CommandResponse::Jobs(all) => {
            CommandResponse::Jobs(all.into_iter().map(|each| each.map_err(plain_refusal)).collect())
        }
        CommandResponse::Chunk { ids, results, next } => {
            let results = results.into_iter().map(|each| each.map_err(plain_refusal)).collect();
            CommandResponse::Chunk { ids, results, next }
        }
        CommandResponse::Evicted { removed, mut jobs } => {
            jobs.sort();
            CommandResponse::Evicted { removed, jobs }
        }
        other => other,
    }
}

fn plain_refusal(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::Field { field, .. } | Refusal::Invalid { field, .. } => rejections::invalid(field),
        Refusal::Claim { status, .. } => rejections::not_claimable(status),
        Refusal::State(_) => match refusal.code() {
            "too_large" => rejections::too_large(),
            "stale_lease" => rejections::grace_expired(),
            "busy" => rejections::busy(),
            _ => rejections::conflict(),
        },
        other => other,
    }
}

/// Compares every job, field by field. The error describes the first difference.
pub fn same_jobs(model: &Model, store: &MemoryRows) -> Result<(), String> {
    let mut in_core: BTreeMap<JobId, (Place, Cow<'_, job::Job>)> = BTreeMap::new();
    for (place, job) in stored_jobs(store) {
        let id = job.id;
        if let Some((other, _)) = in_core.insert(id, (place, job)) {
            return Err(format!("job {id} stands in two places: {other:?} and {place:?}"));
        }
    }
    for in_model in model.jobs.values() {
        let (place, in_core) =
            in_core.remove(&in_model.id).ok_or_else(|| format!("job {} is gone from the core", in_model.id))?;
        same_job(in_model, place, &in_core).map_err(|difference| format!("job {}: {difference}", in_model.id))?;
    }
    match in_core.keys().next() {
        Some(id) => Err(format!("job {id} is in the core and should not be")),
        None => Ok(()),
    }
}

fn same_job(in_model: &Job, place: Place, in_core: &job::Job) -> Result<(), String> {
    same("status", &in_model.status(), &in_core.status())?;
    same("place", &place_of(in_model), &place)?;
    same("archived", &in_model.archived, &in_core.archived)?;
    same("number of ops", &in_model.ops.len(), &in_core.ops.len())?;
    for (number, (in_model, in_core)) in in_model.ops.iter().zip(&in_core.ops).enumerate() {
        same_op(in_model, in_core).map_err(|difference| format!("op {number}: {difference}"))?;
    }

    same("start time", &in_model.wait.start, &in_core.wait.not_before)?;
    same("suspension", &in_model.wait.suspension, &in_core.wait.suspension)?;
    same("blocked", &(in_model.status() == Status::Blocked), &in_core.wait.blocked)?;
    same("placement", &in_model.wait.placement, in_core.wait.placement())?;
    same("start deadline", &in_model.expires_at(), &in_core.expires_at())?;
    same("successor", &in_model.replaced_by, &in_core.extras().replaced_by)?;
    same(
        "raised needs",
        &(in_model.raised.ram_mb, in_model.raised.time_s),
        &(in_core.shape.ram_floor_mb, in_core.shape.time_floor_s),
    )?;

    same("version", &in_model.version, &in_core.version)?;
    same("received_at", &in_model.received_at, &in_core.received_at)?;
    same("changed_at", &in_model.changed_at, &in_core.changed_at)?;
    same("ended_at", &in_model.ended_at, &in_core.ended_at.time())?;
    same("started_at", &in_model.started_at, &in_core.started_at.time())?;

    let more = in_core.extras.as_deref().cloned().unwrap_or_default();
    same("log lines", &(in_model.log.len() as u64, in_model.log_dropped as u64), &(more.log_serial, more.log_dropped))?;
    let in_model = [in_model.spec.bytes(), in_model.output_bytes(), in_model.log_bytes()].map(|bytes| bytes as u32);
    same("weight of spec, outputs and log", &in_model, &[in_core.spec_bytes, more.output_bytes, more.log_bytes])
}

fn place_of(job: &Job) -> Place {
    match (job.status().is_final(), job.archived) {
        (false, _) => Place::Live,
        (true, false) => Place::Ended,
        (true, true) => Place::Archived,
    }
}

fn same_op(in_model: &Op, in_core: &job::Op) -> Result<(), String> {
    let runs = in_core.runs.as_deref().cloned().unwrap_or_default();
    same("status", &in_model.status, &status_of(&in_core.status))?;
    same("priority", &in_model.priority, &in_core.priority)?;
    same("attempts", &in_model.attempts, &runs.attempts)?;
    same("lost", &in_model.lost, &runs.lost)?;
    same("retries used", &in_model.retries_used, &runs.retries_used)?;
    same("failures to start", &in_model.start_failures, &runs.start_failures)?;
    same("what it left behind", &(in_model.history.len() as u32), &runs.recorded)?;
    same("last lease", &in_model.last, &runs.last.as_ref().map(|last| (last.lease, last.ended_by)))?;
    let in_core = [runs.reserved_at, runs.exec_at, runs.ended_at].map(raftq_types::ids::OptionalWallMs::time);
    same("reserved, started, ended", &[in_model.reserved_at, in_model.exec_at, in_model.lease_ended_at], &in_core)
}

fn status_of(status: &job::OpStatus) -> OpStatus {
    match status {
        job::OpStatus::Queued => OpStatus::Queued,
        job::OpStatus::Reserved(lease) => OpStatus::Reserved(lease_of(lease)),
        job::OpStatus::Running(lease) => OpStatus::Running(lease_of(lease)),
        job::OpStatus::Canceling(lease, signal) => OpStatus::Canceling(lease_of(lease), *signal),
        job::OpStatus::Success => OpStatus::Success,
        job::OpStatus::Error => OpStatus::Error,
        job::OpStatus::Canceled => OpStatus::Canceled,
    }
}

fn lease_of(lease: &job::Lease) -> Lease {
    Lease {
        id: lease.id,
        worker: lease.holder.worker.clone(),
        host: lease.holder.host.clone(),
        pid: lease.holder.pid,
        prefetched: lease.holder.prefetched,
        leader_term: lease.holder.leader_term,
        length_ms: lease.length_ms,
        deadline: lease.deadline,
        log_next: lease.log_next,
        cancel_after: lease.cancel_after,
        hold_after: lease.hold_after,
        time_limit: lease.time_limit,
        grace_until: lease.renewable_until,
    }
}

/// Compares the stop requests of every worker that holds a job.
pub fn same_stop_requests(model: &Model, core: &State) -> Result<(), String> {
    let mut by_worker: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (job, (_, lease)) in model.jobs.values().filter_map(|job| Some((job, job.leased_op()?))) {
        by_worker
            .entry(&lease.worker)
            .or_default()
            .extend(model.stop_request(job).map(|request| (job.id, lease.id, request)));
    }
    by_worker.into_iter().try_for_each(|(worker, in_model)| {
        let mut in_core = core.stop_requests(worker, None);
        in_core.sort_by_key(|(id, ..)| *id);
        same("stop requests", &in_model, &in_core)
    })
}

/// Replaces the model's ranges with the core's values, if they are in range.
pub fn adopt_jitter(model: &mut Model, core: &State) {
    for job in model.jobs.values_mut() {
        if let Some(in_core) = core.job(job.id) {
            job.wait.adopt_jitter(&in_core.wait);
        }
    }
}

pub fn same<T: PartialEq + std::fmt::Debug>(subject: &str, in_model: &T, in_core: &T) -> Result<(), String> {
    if in_model == in_core {
        return Ok(());
    }
    Err(format!("{subject}: the model says {in_model:?}, the core {in_core:?}"))
}
