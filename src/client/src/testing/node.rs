//! Serves the routes of the typed API from the test cluster's queue.

use std::{collections::HashMap, sync::Mutex};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::{HeaderMap, Request, StatusCode, http::request::Parts};
use raftq_api::{
    ClaimRequest, ErrorBody, JobId, LeasesRequest, OnConflict, ScheduleRequest, SubmitOutcome, SubmitRequest, decode,
    status_of,
};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::queue::{Job, Queue};
use crate::{Answer, JobStatus, transport::Body};

/// Long enough that a lease survives a pause in a debugger.
const LEASE_MS: u64 = 3_600_000;

type Response = Result<Value, ErrorBody>;

#[derive(Default)]
pub(crate) struct MemoryNode {
    queue: watch::Sender<Queue>,
    /// The body and the response of each submission, by idempotency key.
    submissions: Mutex<HashMap<Vec<u8>, (Bytes, Response)>>,
}

impl MemoryNode {
    pub async fn respond(&self, request: Request<Body>) -> Answer {
        let (head, body) = request.into_parts();
        let response = match body.collect().await {
            Ok(body) => self.route(&head, body.to_bytes()).await,
            Err(error) => Err(ErrorBody::new("invalid", format!("cannot read the request: {error}"))),
        };
        let (status, body) = match response {
            Ok(body) => (StatusCode::OK, body),
            Err(error) => (
                StatusCode::from_u16(status_of(&error.code)).unwrap_or(StatusCode::BAD_REQUEST),
                json!({ "error": error }),
            ),
        };
        Answer { status, headers: HeaderMap::new(), body: body.to_string().into() }
    }

    pub fn inspect<T>(&self, read: impl FnOnce(&Queue) -> T) -> T {
        read(&self.queue.borrow())
    }

    pub fn change<T>(&self, edit: impl FnOnce(&mut Queue) -> T) -> T {
        let mut result = None;
        self.queue.send_modify(|queue| {
            result = Some(edit(queue));
            queue.settle();
        });
        result.expect("send_modify calls the closure")
    }

    pub async fn wait_until(&self, condition: impl FnMut(&Queue) -> bool) {
        drop(self.queue.subscribe().wait_for(condition).await.expect("this node owns the sender"));
    }

    #[cfg(test)]
    pub fn submission_count(&self) -> usize {
        self.submissions.lock().unwrap().len()
    }

    async fn route(&self, head: &Parts, body: Bytes) -> Response {
        let path: Vec<&str> = head.uri.path().split('/').skip(1).collect();
        match (head.method.as_str(), path.as_slice()) {
            ("POST", ["v1", "jobs"]) => self.submit(head, body),
            ("POST", ["v1", "claim"]) => self.claim(&decode(&body)?).await,
            ("POST", ["v1", "leases"]) => self.apply_lease_calls(decode(&body)?),
            ("PUT" | "DELETE", ["v1", "workers", _]) => Ok(json!({})),
            (_, ["v1", "jobs", id, action @ ..]) => {
                let id = id.parse().map_err(|_| unsupported(head))?;
                self.route_job(head, JobId(id), action).await
            }
            ("GET", ["v1", "groups", name]) => self.group(head, &decode_segment(name)).await,
            ("GET", ["v1", "schedules"]) => {
                let list: Vec<Value> = self.inspect(|queue| queue.schedules.iter().map(schedule_view).collect());
                Ok(json!({ "schedules": list }))
            }
            (_, ["v1", "schedules", name, action @ ..]) => {
                let name = decode_segment(name);
                self.change(|queue| route_schedule(queue, head, name, action, &body))
            }
            _ => Err(unsupported(head)),
        }
    }

    async fn route_job(&self, head: &Parts, id: JobId, action: &[&str]) -> Response {
        if action == ["wait"] {
            let has_ended = |job: &Job| job.status == JobStatus::Success || job.status.is_unsuccessful();
            self.wait_until(|queue| queue.jobs.iter().find(|job| job.id == id).is_none_or(has_ended)).await;
        }
        self.change(|queue| {
            let job = queue.job(id)?;
            match (head.method.as_str(), action) {
                ("GET", []) => return Ok(job_view(job)),
                ("GET", ["wait"]) => {}
                ("GET", ["log"]) => {
                    let mut query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
                    let after = query.find(|(name, _)| name == "after").and_then(|(_, serial)| serial.parse().ok());
                    return Ok(json!({ "log": job.log.get(after.unwrap_or(0)..).unwrap_or_default() }));
                }
                ("POST", ["cancel"]) => job.cancel()?,
                ("POST", ["kick"]) => job.kick(),
                _ => return Err(unsupported(head)),
            }
            Ok(json!({ "job": job_view(job) }))
        })
    }

    async fn group(&self, head: &Parts, name: &str) -> Response {
        if head.uri.query().is_some_and(|query| query.contains("wait_ms=")) {
            self.wait_until(|queue| queue.group(name).is_settled()).await;
        }
        match self.inspect(|queue| queue.group(name)) {
            group if group.total == 0 => Err(ErrorBody::new("not_found", format!("group '{name}' does not exist"))),
            group => Ok(group.view(name)),
        }
    }

    fn submit(&self, head: &Parts, body: Bytes) -> Response {
        let request: SubmitRequest = decode(&body)?;
        let apply = || {
            let results = self.change(|queue| queue.submit(&request)).into_iter().map(|result| match result {
                Ok((id, outcome)) => json!({ "ok": true, "id": id, "outcome": outcome }),
                Err(error) => json!({ "ok": false, "error": error }),
            });
            Ok(json!({ "results": results.collect::<Vec<_>>() }))
        };
        let Some(key) = head.headers.get("idempotency-key") else { return apply() };
        let mut submissions = self.submissions.lock().expect("nothing panics under this lock");
        let (original, response) =
            submissions.entry(key.as_bytes().to_vec()).or_insert_with(|| (body.clone(), apply()));
        match *original == body {
            true => response.clone(),
            false => Err(ErrorBody::new("conflict", "the idempotency key was used for a different request")),
        }
    }

    async fn claim(&self, claim: &ClaimRequest) -> Response {
        if claim.wait_ms > 0 {
            self.wait_until(|queue| !queue.claimable(claim).is_empty()).await;
        }
        Ok(json!({ "jobs": self.change(|queue| grant(queue, claim)) }))
    }

    fn apply_lease_calls(&self, request: LeasesRequest) -> Response {
        self.change(|queue| {
            let results = request.items.into_iter().map(|call| match queue.apply(call) {
                Ok(is_canceling) => json!({ "ok": true, "cancel": if is_canceling { "kill" } else { "none" } }),
                Err(error) => json!({ "ok": false, "error": error }),
            });
            let results: Vec<Value> = results.collect();
            queue.settle();
            let jobs = request.claim.map(|claim| grant(queue, &claim)).unwrap_or_default();
            Ok(json!({ "results": results, "jobs": jobs }))
        })
    }
}

fn route_schedule(queue: &mut Queue, head: &Parts, name: String, action: &[&str], body: &[u8]) -> Response {
    if head.method == "PUT" && action.is_empty() {
        let mut schedule: ScheduleRequest = decode(body)?;
        schedule.clone().into_queue()?;
        queue.warnings.warn("the test cluster ignores a schedule's timing; call run_schedule or use a TestNode");
        schedule.paused = schedule.paused.or_else(|| queue.schedules.get(&name)?.paused);
        queue.schedules.insert(name, schedule);
        return Ok(json!({}));
    }
    let Some(schedule) = queue.schedules.get_mut(&name) else {
        return Err(ErrorBody::new("not_found", format!("schedule '{name}' does not exist")).with("name", name));
    };
    match (head.method.as_str(), action) {
        ("POST", ["pause"]) => schedule.paused = Some(true),
        ("POST", ["resume"]) => schedule.paused = Some(false),
        ("DELETE", []) => drop(queue.schedules.remove(&name)),
        ("POST", ["run"]) => {
            let mut spec = *schedule.spec.clone().unwrap_or_default();
            spec.on_conflict = spec.on_conflict.or(Some(OnConflict::AddIfFailed));
            let jobs = vec![spec];
            let (id, outcome) = queue.submit(&SubmitRequest { jobs, ..SubmitRequest::default() }).swap_remove(0)?;
            return Ok(json!({ "id": id, "existed": outcome != SubmitOutcome::Created }));
        }
        _ => return Err(unsupported(head)),
    }
    Ok(json!({}))
}

fn grant(queue: &mut Queue, claim: &ClaimRequest) -> Vec<Value> {
    let view = |job: &Job| {
        let op = json!({ "kind": job.kind(), "args": job.spec.args, "attempts": job.attempts });
        json!({ "job": job_view(job), "op": op, "lease": job.lease, "lease_ms": LEASE_MS })
    };
    queue.claim(claim).iter().map(view).collect()
}

fn job_view(job: &Job) -> Value {
    json!({
        "id": job.id, "status": job.status, "version": 1, "kind": job.kind(), "queue": job.queue(),
        "attempts": job.attempts, "fail_reason": job.fail_reason, "progress": job.progress,
        "checkpoint": job.checkpoint, "meta": job.spec.meta, "tenant": job.spec.tenant,
        "failures": job.failures, "retries": job.spec.retries.unwrap_or(0), "scheduled_at": job.scheduled_at_ms,
        "ops": [{ "args": job.spec.args, "result": job.result, "history": [{ "error": job.error }] }],
    })
}

fn schedule_view((name, schedule): (&String, &ScheduleRequest)) -> Value {
    json!({
        "name": name, "cron": schedule.cron, "time_zone": schedule.time_zone, "every_ms": schedule.every_ms,
        "paused": schedule.paused.unwrap_or_default(),
    })
}

fn decode_segment(segment: &str) -> String {
    form_urlencoded::parse(segment.as_bytes()).map(|(name, _)| name).collect()
}

fn unsupported(head: &Parts) -> ErrorBody {
    let message =
        format!("cannot serve {} {}: the test cluster lacks this route; use a TestNode", head.method, head.uri.path());
    ErrorBody::new("not_found", message)
}
