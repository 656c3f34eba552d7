//! Serves the routes of the typed API from the test cluster's queue.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Mutex,
    time::Duration,
};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::{HeaderMap, Request, StatusCode, http::request::Parts};
use raftq_api::{
    AttemptRecord, Capabilities, ClaimAnswer, ClaimRequest, ClaimedJob, ClaimedOp, ClaimedSummary, ErrorBody,
    ErrorEnvelope, JobBatch, JobId, JobRecord, LeaseResult, LeasesAnswer, LeasesRequest, Nothing, OnConflict, OpRecord,
    RunAnswer, ScheduleRequest, ScheduleSpec, StopListResponse, StopView, SubmitAnswer, SubmitOutcome, SubmitRequest,
    SubmitResult, UserJson, WallMs, decode,
    endpoints::{
        AddSchedule, CancelJob, ChangedJob, Claim, Endpoint, EnterWorker, JobListResponse, KickJob, ListGroupResults,
        ListInputs, ListJobs, ListSchedules, LogResponse, PauseSchedule, ROUTES, RemoveSchedule, RemoveWorker,
        ResumeSchedule, Route, RunSchedule, SendSignal, ShowGroup, ShowJob, ShowLog, SubmitJobs, UpdateLeases, WaitJob,
        WatchStops, WithdrawOffers, WithdrawResponse,
    },
    status_of,
};
use raftq_types::error_code::ErrorCode;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::queue::{Job, Queue};
use crate::{Answer, JobStatus, transport::Body};

/// Long enough that a lease survives a pause in a debugger.
const LEASE_MS: u64 = 3_600_000;
const CAPABILITIES: Capabilities = Capabilities {
    prefetch: false,
    attempt_facts: false,
    offers: true,
    stop_requests: true,
    release_causes: true,
    instances: false,
    devices: false,
    declarations: false,
    summaries: false,
    steps: true,
    step_outcomes: false,
    streams: false,
};

/// The JSON text of a response, or an error.
type Response = Result<Bytes, ErrorBody>;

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
            Err(error) => Err(ErrorBody::new(ErrorCode::Invalid.as_str(), format!("cannot read the request: {error}"))),
        };
        let (status, body) = match response {
            Ok(body) => (StatusCode::OK, body),
            Err(error) => (
                StatusCode::from_u16(status_of(&error.code)).unwrap_or(StatusCode::BAD_REQUEST),
                encode(&ErrorEnvelope { error }),
            ),
        };
        Answer { status, headers: HeaderMap::new(), body }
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
        let (route, parameter) = find_route(head).ok_or_else(|| unsupported(head))?;
        match route {
            SubmitJobs::ROUTE => self.submit(head, body),
            Claim::ROUTE => Ok(encode(&self.claim(&decode(&body)?).await)),
            UpdateLeases::ROUTE => Ok(encode(&self.apply_lease_calls(decode(&body)?))),
            WithdrawOffers::ROUTE => Ok(encode(&self.withdraw_offers(&parameter))),
            WatchStops::ROUTE => Ok(encode(&self.watch_stops(head, &parameter).await)),
            EnterWorker::ROUTE | RemoveWorker::ROUTE => Ok(encode(&Nothing {})),
            ListJobs::ROUTE => self.wait_for_jobs(head).await,
            SendSignal::ROUTE => {
                let id = JobId(parameter.parse().map_err(|_| unsupported(head))?);
                self.change(|queue| queue.send_signal(id, decode(&body)?)).map(|()| encode(&Nothing {}))
            }
            ListInputs::ROUTE => {
                let id = JobId(parameter.parse().map_err(|_| unsupported(head))?);
                self.change(|queue| queue.inputs(id)).map(|page| encode(&page))
            }
            ListGroupResults::ROUTE => Ok(encode(&self.inspect(|queue| queue.group_results(&parameter)))),
            ShowJob::ROUTE | WaitJob::ROUTE | ShowLog::ROUTE | CancelJob::ROUTE | KickJob::ROUTE => {
                let id = parameter.parse().map_err(|_| unsupported(head))?;
                self.route_job(route, JobId(id), head).await
            }
            ShowGroup::ROUTE => self.group(head, &parameter).await,
            ListSchedules::ROUTE => {
                let list: Vec<Value> = self.inspect(|queue| queue.schedules.iter().map(schedule_view).collect());
                Ok(encode(&json!({ "schedules": list })))
            }
            AddSchedule::ROUTE => self.change(|queue| add_schedule(queue, parameter, decode(&body)?)),
            PauseSchedule::ROUTE | ResumeSchedule::ROUTE | RemoveSchedule::ROUTE | RunSchedule::ROUTE => {
                self.change(|queue| route_schedule(queue, route, parameter))
            }
            _ => Err(unsupported(head)),
        }
    }

    async fn route_job(&self, route: Route, id: JobId, head: &Parts) -> Response {
        if route == WaitJob::ROUTE {
            let has_ended = |job: &Job| job.status == JobStatus::Success || job.status.is_unsuccessful();
            self.wait_until(|queue| queue.jobs.iter().find(|job| job.id == id).is_none_or(has_ended)).await;
        }
        self.change(|queue| {
            let job = queue.job(id)?;
            match route {
                ShowJob::ROUTE => return Ok(encode(&job_record(job))),
                ShowLog::ROUTE => {
                    let after = query_parameter(head, "after").and_then(|serial| serial.parse().ok());
                    let log = job.log.iter().skip(after.unwrap_or(0)).cloned().collect();
                    return Ok(encode(&LogResponse { log, log_serial: job.log.len() as u64, log_dropped: 0 }));
                }
                CancelJob::ROUTE => job.cancel()?,
                KickJob::ROUTE => job.kick(),
                _ => {}
            }
            Ok(encode(&ChangedJob { job: job_record(job), log: Vec::new() }))
        })
    }

    /// Serves the one form of a job list that waiting for results needs.
    async fn wait_for_jobs(&self, head: &Parts) -> Response {
        let [Some(ids), Some(statuses), Some(wait_ms)] =
            ["ids", "status", "wait_ms"].map(|name| query_parameter(head, name))
        else {
            return Err(unsupported(head));
        };
        let ids: Vec<JobId> = ids.split(',').filter_map(|id| id.parse().ok()).map(JobId).collect();
        let list = |queue: &Queue| -> Vec<JobRecord> {
            let describe = |id: &JobId| match id.0.checked_sub(1).and_then(|index| queue.jobs.get(index as usize)) {
                Some(job) => {
                    statuses.split(',').any(|status| status == job.status.to_string()).then(|| job_record(job))
                }
                None => Some(JobRecord { id: *id, missing: true, ..JobRecord::default() }),
            };
            ids.iter().filter_map(describe).collect()
        };
        let wait = Duration::from_millis(wait_ms.parse().unwrap_or(0));
        // An expired wait responds with an empty list.
        let _ = timeout(wait, self.wait_until(|queue| !list(queue).is_empty())).await;
        Ok(encode(&JobListResponse { jobs: self.inspect(list), next: None }))
    }

    async fn group(&self, head: &Parts, name: &str) -> Response {
        if query_parameter(head, "wait_ms").is_some() {
            self.wait_until(|queue| queue.group(name).is_settled()).await;
        }
        match self.inspect(|queue| queue.group(name)) {
            group if group.total == 0 => {
                Err(ErrorBody::new(ErrorCode::NotFound.as_str(), format!("group '{name}' does not exist")))
            }
            group => Ok(encode(&group.view(name))),
        }
    }

    fn submit(&self, head: &Parts, body: Bytes) -> Response {
        let JobBatch { jobs, atomic, once, environment } = decode(&body)?;
        let jobs = self.change(|queue| jobs.into_iter().map(|job| queue.warnings.drop_extras(job)).collect());
        let request = SubmitRequest { jobs, atomic, once, environment };

        let apply = || {
            let results = self.change(|queue| queue.submit(&request)).into_iter().map(|result| match result {
                Ok((id, outcome)) => {
                    SubmitResult { ok: true, id: Some(id), outcome: Some(outcome), ..SubmitResult::default() }
                }
                Err(error) => SubmitResult { error: Some(error), ..SubmitResult::default() },
            });
            Ok(encode(&SubmitAnswer { results: results.collect(), ..SubmitAnswer::default() }))
        };

        let Some(key) = head.headers.get("idempotency-key") else { return apply() };
        let mut submissions = self.submissions.lock().expect("no holder of this lock panics");
        let (original, response) =
            submissions.entry(key.as_bytes().to_vec()).or_insert_with(|| (body.clone(), apply()));
        if *original == body {
            response.clone()
        } else {
            Err(ErrorBody::new(ErrorCode::Conflict.as_str(), "the idempotency key was used for a different request"))
        }
    }

    async fn claim(&self, claim: &ClaimRequest) -> ClaimAnswer {
        let empty = ClaimAnswer { capabilities: CAPABILITIES, ..ClaimAnswer::default() };
        if claim.wait_ms == 0 {
            return ClaimAnswer { jobs: self.change(|queue| grant(queue, claim)), ..empty };
        }
        let offer = rand::random();
        let arrived_at = Instant::now();
        self.change(|queue| queue.offers.insert(offer, claim.worker.id.clone()));
        self.wait_until(|queue| !queue.offers.contains_key(&offer) || !queue.claimable(claim).is_empty()).await;
        let waited_ms = Some(arrived_at.elapsed().as_millis() as u64);
        let jobs = self.change(|queue| queue.offers.remove(&offer).map(|_| grant(queue, claim)));
        ClaimAnswer { jobs: jobs.unwrap_or_default(), waited_ms, ..empty }
    }

    fn withdraw_offers(&self, worker: &str) -> WithdrawResponse {
        self.change(|queue| {
            let waiting = queue.offers.len();
            queue.offers.retain(|_, holder| **holder != *worker);
            WithdrawResponse { withdrawn: waiting - queue.offers.len() }
        })
    }

    async fn watch_stops(&self, head: &Parts, worker: &str) -> StopListResponse {
        let number = |name| query_parameter(head, name).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
        let since = number("since");
        let wait_ms = number("wait_ms");
        self.wait_until(|queue| wait_ms == 0 || stop_list(queue, worker).version != since).await;
        self.inspect(|queue| stop_list(queue, worker))
    }

    fn apply_lease_calls(&self, request: LeasesRequest) -> LeasesAnswer {
        self.change(|queue| {
            let rejected = |error| LeaseResult { error: Some(error), ..LeaseResult::default() };
            let results = request.items.into_iter().map(|call| queue.apply(call).unwrap_or_else(rejected)).collect();
            queue.settle();
            let jobs = request.claim.map(|claim| grant(queue, &claim)).unwrap_or_default();
            LeasesAnswer { results, jobs, capabilities: CAPABILITIES }
        })
    }
}

/// Returns the request's route and its decoded path parameter, which is empty if the route has none.
fn find_route(head: &Parts) -> Option<(Route, String)> {
    let path = head.uri.path();
    ROUTES.iter().filter(|route| route.method.as_str() == head.method.as_str()).find_map(|route| {
        let Some((prefix, rest)) = route.path.split_once('{') else {
            return (route.path == path).then(|| (*route, String::new()));
        };
        let segment = path.strip_prefix(prefix)?.strip_suffix(rest.split_once('}')?.1)?;
        (!segment.contains('/')).then(|| (*route, decode_segment(segment)))
    })
}

fn add_schedule(queue: &mut Queue, name: String, request: ScheduleSpec) -> Response {
    request.clone().into_queue()?;
    let spec = request.spec.clone();
    let mut schedule = ScheduleRequest { spec, ..request };

    queue.warnings.warn("the test cluster ignores a schedule's timing; call run_schedule or use a TestNode");
    schedule.paused = schedule.paused.or_else(|| queue.schedules.get(&name)?.paused);
    queue.schedules.insert(name, schedule);
    Ok(encode(&Nothing {}))
}

fn route_schedule(queue: &mut Queue, route: Route, name: String) -> Response {
    let Some(schedule) = queue.schedules.get_mut(&name) else {
        return Err(ErrorBody::new(ErrorCode::NotFound.as_str(), format!("schedule '{name}' does not exist"))
            .with("name", name));
    };
    match route {
        RemoveSchedule::ROUTE => drop(queue.schedules.remove(&name)),
        RunSchedule::ROUTE => {
            let mut spec = *schedule.spec.clone().unwrap_or_default();
            spec.on_conflict = spec.on_conflict.or(Some(OnConflict::AddIfFailed));
            let jobs = vec![spec];
            let (id, outcome) = queue.submit(&SubmitRequest { jobs, ..SubmitRequest::default() }).swap_remove(0)?;
            return Ok(encode(&RunAnswer { id, existed: outcome != SubmitOutcome::Created }));
        }
        _ => schedule.paused = Some(route == PauseSchedule::ROUTE),
    }
    Ok(encode(&Nothing {}))
}

fn stop_list(queue: &Queue, worker: &str) -> StopListResponse {
    let view = |job: &Job| {
        let stop = job.stop_cause(queue.now_ms)?;
        Some(StopView { job: job.id, lease: job.lease?, stop, cancel: job.signal(queue.now_ms).into() })
    };
    let stops: Vec<StopView> = queue.jobs.iter().filter(|job| *job.worker == *worker).filter_map(view).collect();
    let mut hasher = DefaultHasher::new();
    stops.iter().for_each(|stop| (stop.lease, &stop.cancel).hash(&mut hasher));
    StopListResponse { version: if stops.is_empty() { 0 } else { hasher.finish().max(1) }, stops }
}

fn grant(queue: &mut Queue, claim: &ClaimRequest) -> Vec<ClaimedJob> {
    queue.claim(claim).into_iter().map(claimed_job).collect()
}

fn claimed_job(job: Job) -> ClaimedJob {
    let kind = job.kind().into();
    let queue = job.queue().into();
    let timeout_ms = job.timeout_ms();
    let grace_ms = job.grace_ms();

    let summary = ClaimedSummary {
        id: job.id,
        queue: Some(queue),
        meta: job.spec.meta,
        checkpoint: job.checkpoint,
        tenant: job.spec.tenant,
        failures: Some(job.failures),
        retries: Some(job.spec.retries.unwrap_or(0)),
        scheduled_at: Some(WallMs(job.scheduled_at_ms)),
        grace_ms,
        steps: job.workflow.replay(),
        ..ClaimedSummary::default()
    };

    let op = ClaimedOp { kind, args: job.spec.args, attempts: job.attempts, timeout_ms, ..ClaimedOp::default() };
    ClaimedJob {
        ok: true,
        job: summary,
        op: Some(op),
        lease: job.lease,
        lease_ms: Some(LEASE_MS),
        started: job.status == JobStatus::Running,
        ..ClaimedJob::default()
    }
}

fn job_record(job: &Job) -> JobRecord {
    let op = OpRecord {
        args: UserJson(job.spec.args.clone()),
        result: UserJson(job.result.clone()),
        history: vec![AttemptRecord { error: job.error.as_deref().map(str::to_owned), ..AttemptRecord::default() }],
        ..OpRecord::default()
    };
    JobRecord {
        id: job.id,
        status: job.status.to_string().as_str().into(),
        state: Some(job.state().into()),
        index: job.spec.index,
        params: UserJson(job.spec.params.clone()),
        version: 1,
        kind: job.kind().to_owned(),
        queue: job.queue().to_owned(),
        attempts: job.attempts,
        retries: job.spec.retries.unwrap_or(0),
        fail_reason: job.fail_reason.as_deref().map(str::to_owned),
        progress: UserJson(job.progress.clone()),
        checkpoint: UserJson(job.checkpoint.clone()),
        meta: UserJson(job.spec.meta.clone()),
        tenant: job.spec.tenant.as_deref().map(str::to_owned),
        ops: vec![op],
        ..JobRecord::default()
    }
}

fn schedule_view((name, schedule): (&String, &ScheduleRequest)) -> Value {
    json!({
        "name": name, "cron": schedule.cron, "time_zone": schedule.time_zone, "every_ms": schedule.every_ms,
        "paused": schedule.paused.unwrap_or_default(),
    })
}

fn encode(body: &impl Serialize) -> Bytes {
    serde_json::to_vec(body).expect("a response has only JSON values").into()
}

fn query_parameter(head: &Parts, name: &str) -> Option<String> {
    let mut parameters = form_urlencoded::parse(head.uri.query()?.as_bytes());
    parameters.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn decode_segment(segment: &str) -> String {
    form_urlencoded::parse(segment.as_bytes()).map(|(name, _)| name).collect()
}

fn unsupported(head: &Parts) -> ErrorBody {
    let message =
        format!("cannot serve {} {}: the test cluster lacks this route; use a TestNode", head.method, head.uri.path());
    ErrorBody::new(ErrorCode::NotFound.as_str(), message)
}
