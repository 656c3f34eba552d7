//! Helpers for the cluster operations that only beanstalkd commands need.

use std::time::Duration;

use raftq_api::{ClaimRequest, ClaimedJob, JobId, LeaseId, LeaseItem, PauseRequest, Priority};
use raftq_client::{Method, path_segment};
use serde_json::Value;

use super::{Backend, error::BackendResult};
use crate::session::reservations::Reservation;

/// The longest delay or pause that the cluster accepts: ten years.
pub const DELAY_MAX: Duration = Duration::from_secs(10 * 366 * 86_400);

pub fn lease_item(reservation: &Reservation, verb: &str) -> LeaseItem {
    LeaseItem { job: reservation.id, lease: reservation.lease, verb: verb.into(), ..LeaseItem::default() }
}

/// Finishes a job successfully, and removes the job unless `keep` is set.
pub fn finish(reservation: &Reservation, keep: bool) -> LeaseItem {
    LeaseItem { outcome: Some("success".into()), remove: !keep, ..lease_item(reservation, "finish") }
}

pub fn release(reservation: &Reservation, priority: u32, delay: Duration) -> LeaseItem {
    let (priority, delay_ms) = (Some(Priority(priority.into())), Some(delay.min(DELAY_MAX).as_millis() as u64));
    LeaseItem { delay_ms, priority, ..lease_item(reservation, "release") }
}

pub fn bury(reservation: &Reservation, priority: u32) -> LeaseItem {
    LeaseItem { priority: Some(Priority(priority.into())), ..lease_item(reservation, "bury") }
}

/// Releases a job whose client disconnected. The reservation is still counted, because frameworks use that count to
/// decide when to give up on a job.
pub fn abandon(job: JobId, lease: LeaseId) -> LeaseItem {
    let reason = Some("the client disconnected".into());
    LeaseItem { job, lease, verb: "release".into(), reason, ..LeaseItem::default() }
}

/// Returns a job that was never delivered to a client, without incrementing its counters.
pub fn release_undelivered(job: JobId, lease: LeaseId) -> LeaseItem {
    with_failure(LeaseItem { job, lease, verb: "finish".into(), ..LeaseItem::default() }, "interrupted")
}

/// Terminates a reservation whose time to run expired before its lease.
pub fn expire(reservation: &Reservation) -> LeaseItem {
    with_failure(lease_item(reservation, "finish"), "lost_contact")
}

fn with_failure(item: LeaseItem, reason: &str) -> LeaseItem {
    LeaseItem { outcome: Some("failure".into()), fail_reason: Some(reason.into()), ..item }
}

/// Claims a specific job, whether it is ready, delayed or buried.
pub async fn claim_one(cluster: &Backend, id: JobId) -> BackendResult<Option<ClaimedJob>> {
    let request = ClaimRequest { ids: Some(vec![id]), any_state: true, start: true, ..ClaimRequest::default() };
    Ok(cluster.claim(request).await?.into_iter().next().filter(|job| job.ok))
}

/// Pauses a queue for `length`. A length of zero resumes the queue.
pub async fn pause(cluster: &Backend, tube: &str, length: Duration) -> BackendResult<()> {
    let for_ms = length.min(DELAY_MAX).as_millis() as u64;
    let request = match for_ms {
        0 => PauseRequest { paused: Some(false), ..PauseRequest::default() },
        _ => PauseRequest { for_ms: Some(for_ms), ..PauseRequest::default() },
    };
    let _: Value = cluster.write(Method::PUT, &format!("/v1/queues/{}", path_segment(tube)), &request).await?;
    Ok(())
}
