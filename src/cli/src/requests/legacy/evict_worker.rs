//! Evicts a worker by reporting its jobs as lost in the worker's name.
//!
//! The leases are revoked only with `--force`, or if the worker has been inactive for the lifetime of a registry entry.
//! A custom worker does not have to register, so lease activity also counts as a sign of life.

use std::{pin::pin, time::Duration};

use futures::TryStreamExt;
use raftq_api::{
    ErrorBody, JobId, JobStatus, LeaseItem, LeasesRequest,
    endpoints::{JobListQuery, ListWorkers, RemoveWorker, UpdateLeases},
    full::{Field, JobRecord, WorkerView},
};
use raftq_common::clock::Clock;
use raftq_types::{error_code::ErrorCode, fail_reason, runner::REGISTRATION_TTL_MS};

use crate::{context::CliContext, error::CliError, output::format::pluralize, parse::units};

/// Limits the size of a single log entry.
const JOBS_PER_CALL: usize = 500;

/// Returns the jobs that the worker lost, and whether the worker had a registry entry.
pub async fn evict(context: &CliContext, worker: &str, force: bool) -> Result<(Vec<JobId>, bool), CliError> {
    let entry = registry_entry(context, worker).await?;
    // Never revoke the leases of a node's pool, because the node knows whether it is the leader.
    let is_pool = entry.as_ref().is_some_and(|entry| entry.expires_in_ms.is_none());
    let WorkerLeases { items: leases, heard_at } =
        if is_pool { WorkerLeases::default() } else { fetch_worker_leases(context, worker).await? };
    if !leases.is_empty()
        && !force
        && let Some(wait_ms) = remaining_liveness_ms(entry.as_ref(), heard_at, Clock::system().wall_ms())
    {
        return Err(CliError::Rejected(still_alive_error(worker, wait_ms, leases.len())));
    }

    let lost = end_leases(context, leases).await?;
    if entry.is_some() || lost.is_empty() {
        context.request(RemoveWorker(worker.to_owned())).send_json().await?;
        return Ok((lost, true));
    }
    Ok((lost, false))
}

/// The worker's entry in the registry, if there is one.
async fn registry_entry(context: &CliContext, worker: &str) -> Result<Option<WorkerView>, CliError> {
    let response = context.request(ListWorkers).send().await?;
    Ok(response.workers.into_iter().find(|entry| entry.id == worker))
}

/// A worker's leases.
#[derive(Default)]
struct WorkerLeases {
    /// The calls that revoke the currently known leases.
    items: Vec<LeaseItem>,
    /// When the worker last claimed a job or renewed a lease. Older nodes do not report this time.
    heard_at: Option<u64>,
}

/// Returns how much longer the worker is presumed alive, or `None` if the worker is presumed dead.
fn remaining_liveness_ms(entry: Option<&WorkerView>, heard_at: Option<u64>, now: u64) -> Option<u64> {
    let by_entry = entry.map(|entry| entry.expires_in_ms.unwrap_or(0));
    let by_lease =
        heard_at.map(|at| REGISTRATION_TTL_MS.saturating_sub(now.saturating_sub(at))).filter(|wait| *wait > 0);
    by_entry.max(by_lease)
}

async fn fetch_worker_leases(context: &CliContext, worker: &str) -> Result<WorkerLeases, CliError> {
    let mut leases = WorkerLeases::default();
    // Ops can contain output, so use small pages.
    let query = JobListQuery {
        worker: Some(worker.to_owned()),
        fields: Some(Field::join(&[Field::Id, Field::Ops])),
        limit: Some(100),
        ..JobListQuery::default()
    };
    let mut pages = pin!(context.list_jobs::<JobRecord>(query));
    while let Some(jobs) = pages.try_next().await? {
        leases.items.extend(jobs.iter().filter_map(|job| lost_lease_item(worker, job)));
        let ops = jobs.iter().flat_map(|job| &job.ops).filter(|op| op.worker.as_deref() == Some(worker));
        leases.heard_at = leases.heard_at.max(ops.filter_map(|op| op.heard_at).max());
    }
    Ok(leases)
}

/// Builds the call that revokes one lease. A reserved job has not run, so its release is not a lost attempt.
fn lost_lease_item(worker: &str, job: &JobRecord) -> Option<LeaseItem> {
    let op = job.ops.iter().find(|op| op.worker.as_deref() == Some(worker))?;
    let job = job.id;
    let lease = op.lease?;
    let error = format!("an operator removed worker {worker}");
    Some(match op.status {
        JobStatus::Reserved => {
            LeaseItem { job, lease, verb: "release".into(), reason: Some(error.into()), ..LeaseItem::default() }
        }
        _ => LeaseItem {
            job,
            lease,
            verb: "finish".into(),
            outcome: Some("failure".into()),
            fail_reason: Some(fail_reason::LOST_CONTACT.into()),
            error: Some(error.into()),
            ..LeaseItem::default()
        },
    })
}

/// Revokes the leases and returns the affected jobs. Skips jobs whose lease has changed since the lookup.
async fn end_leases(context: &CliContext, items: Vec<LeaseItem>) -> Result<Vec<JobId>, CliError> {
    let mut lost = Vec::new();
    for chunk in items.chunks(JOBS_PER_CALL) {
        let request = LeasesRequest { items: chunk.to_vec(), claim: None };
        let response = context.request(UpdateLeases).body(&request).send().await?;
        let ended = chunk.iter().zip(&response.results).filter(|(_, result)| result.ok);
        lost.extend(ended.map(|(item, _)| item.job));
    }
    Ok(lost)
}

fn still_alive_error(worker: &str, wait_ms: u64, job_count: usize) -> ErrorBody {
    let message = format!(
        "cannot remove worker {worker}: it has {} and was active recently; retry in {}, or add --force if the worker \
         is permanently gone",
        pluralize(job_count as u64, "job"),
        units::format_duration(Duration::from_secs(wait_ms.div_ceil(1000)))
    );
    ErrorBody::new(ErrorCode::Conflict.as_str(), message).with("held", job_count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_liveness_considers_registration_and_leases() {
        let now = 1_000_000;
        let entry = |expires_ms: u64| WorkerView { expires_in_ms: Some(expires_ms), ..Default::default() };
        let silent_for = |ms: u64| Some(now - ms);
        for (entry, heard_at, wait_ms) in [
            (None, None, None),
            (None, silent_for(0), Some(REGISTRATION_TTL_MS)),
            (None, silent_for(REGISTRATION_TTL_MS - 1), Some(1)),
            (None, silent_for(REGISTRATION_TTL_MS), None),
            (Some(entry(5_000)), None, Some(5_000)),
            (Some(entry(5_000)), silent_for(REGISTRATION_TTL_MS), Some(5_000)),
            (Some(entry(5_000)), silent_for(REGISTRATION_TTL_MS - 9_000), Some(9_000)),
            // The node's clock is ahead of the local clock.
            (None, Some(now + 5_000), Some(REGISTRATION_TTL_MS)),
        ] {
            assert_eq!(remaining_liveness_ms(entry.as_ref(), heard_at, now), wait_ms, "{entry:?}, {heard_at:?}");
        }
    }
}
