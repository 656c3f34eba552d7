//! Helpers for the cluster operations that only beanstalkd commands need.

use std::time::Duration;

use raftq_api::{
    ClaimRequest, ClaimedJob, JobId, LeaseId, LeaseItem, PauseRequest, PolicyRequest, Priority,
    endpoints::{SetPolicy, SetQueue, ShowPolicy},
};

use super::{Backend, error::BackendResult};
use crate::session::reservations::Reservation;

/// The longest delay or pause that the cluster accepts: ten years.
pub const DELAY_MAX: Duration = Duration::from_hours(10 * 366 * 24);
/// The default and maximum values of the cluster's limit on live jobs.
const LIVE_JOBS_DEFAULT: u64 = 1_000_000;
const LIVE_JOBS_MAX: u64 = 1_000_000_000;

pub fn lease_item(reservation: &Reservation, verb: &str) -> LeaseItem {
    LeaseItem { job: reservation.id, lease: reservation.lease, verb: verb.into(), ..LeaseItem::default() }
}

/// Finishes a job successfully, and removes the job unless `keep` is set.
pub fn finish(reservation: &Reservation, keep: bool) -> LeaseItem {
    LeaseItem { outcome: Some(LeaseItem::SUCCESS.into()), remove: !keep, ..lease_item(reservation, "finish") }
}

pub fn release(reservation: &Reservation, priority: u32, delay: Duration) -> LeaseItem {
    let priority = Some(Priority(priority.into()));
    let delay_ms = Some(delay.min(DELAY_MAX).as_millis() as u64);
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
    cluster.request(SetQueue(tube.to_owned())).body(&request).send_raw().await?;
    Ok(())
}

/// Raises the cluster's job limit to the maximum to match beanstalkd, unless an operator has changed the limit.
pub async fn raise_job_limit(cluster: &Backend) -> BackendResult<()> {
    if cluster.request(ShowPolicy).send().await?.live_jobs_max == LIVE_JOBS_DEFAULT {
        let request = PolicyRequest { live_jobs_max: Some(LIVE_JOBS_MAX), ..PolicyRequest::default() };
        cluster.request(SetPolicy).body(&request).send_raw().await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raftq_api::WorkerRef;
    use raftq_client::{Client, Options};
    use serde_json::json;
    use tokio::{
        io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    /// Responds to one request with the default policy, and returns the request's body.
    async fn serve_policy(listener: &TcpListener) -> Vec<u8> {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).await.unwrap();
        let policy = json!({
            "live_jobs_max": LIVE_JOBS_DEFAULT,
            "bury_impossible": true,
            "pool_timeout_ms": 0,
            "limit_delay_max_ms": 0,
        });
        let response =
            format!("HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n{policy}");
        stream.write_all(response.as_bytes()).await.unwrap();
        body
    }

    #[tokio::test]
    async fn raise_job_limit_leaves_other_settings_unchanged() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options = Options {
            attempt: crate::LEADER_TIMEOUT,
            ..Options::new(vec![listener.local_addr().unwrap().to_string()])
        };
        let cluster = Backend::new(Client::new(options).unwrap(), WorkerRef::default());

        let node = tokio::spawn(async move {
            serve_policy(&listener).await;
            serve_policy(&listener).await
        });

        raise_job_limit(&cluster).await.unwrap();

        let request: PolicyRequest = raftq_api::decode(&node.await.unwrap()).unwrap();
        assert_eq!(request.live_jobs_max, Some(LIVE_JOBS_MAX));
        assert_eq!(request.archive_after_ms, None);
        assert_eq!(request.delete_after_ms, None);
        assert_eq!(request.on_failure_run, None);
    }
}
