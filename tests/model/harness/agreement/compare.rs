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
    let mut theirs: BTreeMap<JobId, (Place, Cow<'_, job::Job>)> = BTreeMap::new();
    for (place, job) in stored_jobs(store) {
        let id = job.id;
        if let Some((other, _)) = theirs.insert(id, (place, job)) {
            return Err(format!("job {id} stands in two places: {other:?} and {place:?}"));
        }
    }
    for mine in model.jobs.values() {
        let (place, theirs) =
            theirs.remove(&mine.id).ok_or_else(|| format!("job {} is gone from the core", mine.id))?;
        same_job(mine, place, &theirs).map_err(|difference| format!("job {}: {difference}", mine.id))?;
    }
    match theirs.keys().next() {
        Some(id) => Err(format!("job {id} is in the core and should not be")),
        None => Ok(()),
    }
}

fn same_job(mine: &Job, place: Place, theirs: &job::Job) -> Result<(), String> {
    same("status", &mine.status(), &theirs.status())?;
    same("place", &place_of(mine), &place)?;
    same("archived", &mine.archived, &theirs.archived)?;
    same("number of ops", &mine.ops.len(), &theirs.ops.len())?;
    for (number, (mine, theirs)) in mine.ops.iter().zip(&theirs.ops).enumerate() {
        same_op(mine, theirs).map_err(|difference| format!("op {number}: {difference}"))?;
    }

    same("start time", &mine.wait.start, &theirs.wait.not_before)?;
    same("suspension", &mine.wait.suspension, &theirs.wait.suspension)?;
    same("blocked", &(mine.status() == Status::Blocked), &theirs.wait.blocked)?;
    same("placement", &mine.wait.placement, theirs.wait.placement())?;
    same("start deadline", &mine.expires_at(), &theirs.expires_at())?;
    same("successor", &mine.replaced_by, &theirs.extras().replaced_by)?;
    same(
        "raised needs",
        &(mine.raised.ram_mb, mine.raised.time_s),
        &(theirs.shape.ram_floor_mb, theirs.shape.time_floor_s),
    )?;

    same("version", &mine.version, &theirs.version)?;
    same("received_at", &mine.received_at, &theirs.received_at)?;
    same("changed_at", &mine.changed_at, &theirs.changed_at)?;
    same("ended_at", &mine.ended_at, &theirs.ended_at.time())?;
    same("started_at", &mine.started_at, &theirs.started_at.time())?;

    let more = theirs.extras.as_deref().cloned().unwrap_or_default();
    same("log lines", &(mine.log.len() as u64, mine.log_dropped as u64), &(more.log_serial, more.log_dropped))?;
    let mine = [mine.spec.bytes(), mine.output_bytes(), mine.log_bytes()].map(|bytes| bytes as u32);
    same("weight of spec, outputs and log", &mine, &[theirs.spec_bytes, more.output_bytes, more.log_bytes])
}

fn place_of(job: &Job) -> Place {
    match (job.status().is_final(), job.archived) {
        (false, _) => Place::Live,
        (true, false) => Place::Ended,
        (true, true) => Place::Archived,
    }
}

fn same_op(mine: &Op, theirs: &job::Op) -> Result<(), String> {
    let runs = theirs.runs.as_deref().cloned().unwrap_or_default();
    same("status", &mine.status, &status_of(&theirs.status))?;
    same("priority", &mine.priority, &theirs.priority)?;
    same("attempts", &mine.attempts, &runs.attempts)?;
    same("lost", &mine.lost, &runs.lost)?;
    same("retries used", &mine.retries_used, &runs.retries_used)?;
    same("failures to start", &mine.start_failures, &runs.start_failures)?;
    same("what it left behind", &(mine.history.len() as u32), &runs.recorded)?;
    same("last lease", &mine.last, &runs.last.as_ref().map(|last| (last.lease, last.ended_by)))?;
    let theirs = [runs.reserved_at, runs.exec_at, runs.ended_at].map(raftq_types::ids::OptionalWallMs::time);
    same("reserved, started, ended", &[mine.reserved_at, mine.exec_at, mine.lease_ended_at], &theirs)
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
    for (job, (_, lease)) in model.jobs.values().filter_map(|job| Some((job, job.held()?))) {
        by_worker
            .entry(&lease.worker)
            .or_default()
            .extend(model.stop_request(job).map(|request| (job.id, lease.id, request)));
    }
    by_worker.into_iter().try_for_each(|(worker, mine)| {
        let mut theirs = core.stop_requests(worker, None);
        theirs.sort_by_key(|(id, ..)| *id);
        same("stop requests", &mine, &theirs)
    })
}

/// Replaces the model's ranges with the core's values, if they are in range.
pub fn adopt_jitter(model: &mut Model, core: &State) {
    for job in model.jobs.values_mut() {
        if let Some(theirs) = core.job(job.id) {
            job.wait.adopt_jitter(&theirs.wait);
        }
    }
}

pub fn same<T: PartialEq + std::fmt::Debug>(what: &str, mine: &T, theirs: &T) -> Result<(), String> {
    if mine == theirs {
        return Ok(());
    }
    Err(format!("{what}: the model says {mine:?}, the core {theirs:?}"))
}
