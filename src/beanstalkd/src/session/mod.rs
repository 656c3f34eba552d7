//! A client session: the used tube, the watched tubes and the command handlers.
//!
//! Each handler returns a complete response. An `Err` is either a beanstalkd error response or an instruction to close
//! the connection.

mod connection;
pub mod listener;
mod local_users;
pub mod reservations;
pub mod state;
pub mod stats;
mod tubes;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use raftq_api::{Body, ClaimedJob, Field, JobId, JobRecord, Priority, Spec};
use raftq_types::error_code::ErrorCode;
use tokio::time::{Instant, sleep};

use super::{
    backend::{
        KIND, calls,
        error::BackendError,
        jobs::{BeanstalkState, JobMeta, PAGE_SIZE, claimed_body, job_body, ttr},
    },
    protocol::{
        command::{Command, PutArgs},
        response::{CommandResult, ErrorResponse, NOT_FOUND, line, with_body},
    },
    reserve::{WaitDeadline, WaitHandle, WaitResult, WakeReason},
    session::{
        reservations::{DEADLINE_SOON_MARGIN, LEASE_MAX, Reservation, SessionId},
        state::{BridgeState, GaugeGuard, WaitingGuard},
        tubes::DEFAULT,
    },
};

/// The number of lost attempts after which a job is buried. beanstalkd has no limit, so this is the cluster's maximum.
const LOST_LIMIT: u32 = 100_000;
/// A reservation expires here slightly before the cluster's lease. `delete` retries so that the worker can still delete
/// the job during that window.
const LEASE_EXPIRY_RETRIES: u32 = 10;
const LEASE_EXPIRY_RETRY_DELAY: Duration = Duration::from_millis(10);

pub struct Session {
    pub bridge: Arc<BridgeState>,
    pub number: SessionId,
    used: Arc<str>,
    watched: Vec<Arc<str>>,
    producer: Option<GaugeGuard>,
    worker: Option<GaugeGuard>,
    _connection: GaugeGuard,
}

impl Session {
    pub fn new(bridge: Arc<BridgeState>) -> Self {
        let number = bridge.counters.sessions.fetch_add(1, Ordering::Relaxed);
        let name: Arc<str> = {
            let mut tubes = bridge.tubes();
            let tube = tubes.get_or_create(DEFAULT);
            tube.using += 1;
            tube.watching += 1;
            Arc::clone(&tube.name)
        };
        let connection = bridge.increment_gauge(|counters| &counters.connections);
        let used = Arc::clone(&name);
        let watched = vec![name];
        Self { bridge, number, used, watched, producer: None, worker: None, _connection: connection }
    }

    /// Executes a command. `put`, `reserve` and `reserve-with-timeout` have separate methods.
    pub async fn execute(&mut self, command: Command) -> CommandResult {
        self.bridge.cluster.wait_until_ready().await;
        self.bridge.wait_for_releases().await;
        match command {
            Command::Delete(id) => self.delete(id).await,
            Command::Release { id, priority, delay_s } => self.release(id, priority, delay_s).await,
            Command::Bury { id, priority } => self.bury(id, priority).await,
            Command::Touch(id) => self.touch(id).await,
            Command::ReserveJob(id) => self.reserve_job(id).await,
            Command::Kick { count } => self.kick(count).await,
            Command::KickJob(id) => self.kick_job(id).await,
            Command::PeekJob(id) => found_response(self.bridge.cluster.job(id, &[Field::Ops]).await?),
            Command::PeekReady => found_response(self.bridge.cluster.first_ready(&self.used).await?),
            Command::PeekDelayed => self.peek_first(BeanstalkState::Delayed).await,
            Command::PeekBuried => self.peek_first(BeanstalkState::Buried).await,
            Command::Use(tube) => Ok(self.use_tube(&tube)),
            Command::Watch(tube) => Ok(self.watch(&tube)),
            Command::Ignore(tube) => self.ignore(&tube),
            Command::ListTubeUsed => Ok(line(format!("USING {}", self.used))),
            Command::ListTubesWatched => Ok(stats::list(&self.watched)),
            Command::ListTubes => stats::list_tubes(&self.bridge).await,
            Command::PauseTube { tube, delay_s } => self.pause(&tube, delay_s).await,
            Command::Stats => stats::server_stats(&self.bridge).await,
            Command::StatsTube(tube) => stats::tube_stats(&self.bridge, &tube).await,
            Command::StatsJob(id) => stats::job_stats(&self.bridge, id).await,
            Command::Put(_) | Command::Reserve | Command::ReserveWithTimeout { .. } | Command::Quit => {
                unreachable!("the connection handles these commands")
            }
        }
    }

    pub fn mark_producer(&mut self) {
        self.producer.get_or_insert_with(|| self.bridge.increment_gauge(|counters| &counters.producers));
    }

    pub async fn put(&mut self, put: PutArgs, body: Bytes) -> CommandResult {
        let received = Instant::now();
        self.bridge.cluster.wait_until_ready().await;
        // The delay starts when the job is received, even if the embedded cluster is still starting.
        let waited_ms = received.elapsed().as_millis() as u64;
        if self.bridge.is_draining.load(Ordering::Relaxed) {
            return Err(ErrorResponse::Status("DRAINING"));
        }

        let job = self.job_spec(put, &body, waited_ms);
        // A binary body is sent as Base64.
        let encoded_bytes = body.len() * 4 / 3;
        let id = self.bridge.cluster.put(job, encoded_bytes).await?;
        Ok(line(format!("INSERTED {id}")))
    }

    /// Builds the job for a `put`, of whose delay `waited_ms` have already passed.
    fn job_spec(&self, put: PutArgs, body: &[u8], waited_ms: u64) -> Spec {
        let ttr = Duration::from_secs(put.ttr_s.max(1).into());
        let delay = Duration::from_secs(put.delay_s.into());
        let delay_ms = delay.min(calls::DELAY_MAX).as_millis() as u64;
        let meta = JobMeta {
            ttr: (ttr > LEASE_MAX).then_some(put.ttr_s),
            delay: Some(put.delay_s).filter(|delay| *delay > 0),
        };

        Spec {
            queue: Some(Arc::clone(&self.used)),
            kind: Some(KIND.into()),
            priority: Some(Priority(put.priority.into())),
            delay_ms: Some(delay_ms.saturating_sub(waited_ms)).filter(|left_ms| *left_ms > 0),
            lease_ms: Some(ttr.min(LEASE_MAX).as_millis() as u64),
            lost_limit: Some(LOST_LIMIT),
            meta: (meta != JobMeta::default()).then(|| serde_json::value::to_raw_value(&meta).ok()).flatten(),
            body: Some(match std::str::from_utf8(body) {
                Ok(text) => Body::Text(text.into()),
                Err(_) => Body::Binary(body.to_vec()),
            }),
            ..Spec::default()
        }
    }

    /// Starts waiting for a job from the watched tubes.
    pub fn reserve(&mut self, timeout_s: Option<u32>) -> (WaitHandle, WaitingGuard) {
        self.mark_worker();
        let soon =
            self.bridge.reservations().earliest_deadline(self.number).map(|end| match end - DEADLINE_SOON_MARGIN {
                soon if soon <= Instant::now() => WaitDeadline::Now(WakeReason::DeadlineSoon),
                soon => WaitDeadline::At(soon, WakeReason::DeadlineSoon),
            });
        let limit = match (timeout_s.map(WaitDeadline::after), soon) {
            (Some(limit), Some(soon)) => Some(limit.earliest(soon)),
            (limit, soon) => limit.or(soon),
        };
        let waiting = self.bridge.waiters.join(&self.watched, limit);
        (waiting, WaitingGuard::new(&self.bridge, &self.watched))
    }

    /// Builds the response to a `reserve` from the outcome of the wait.
    pub fn reserve_response(&mut self, end: WaitResult) -> CommandResult {
        match end {
            WaitResult::Job(grant) => {
                let is_started = grant.is_started;
                let (job, since) = grant.accept();
                Ok(self.add_reservation(&job, since, is_started))
            }
            WaitResult::NoJob(WakeReason::TimedOut) => Ok(Bytes::from_static(b"TIMED_OUT\r\n")),
            WaitResult::NoJob(WakeReason::DeadlineSoon) => Ok(Bytes::from_static(b"DEADLINE_SOON\r\n")),
            WaitResult::Failed(error) => Err(error.into()),
        }
    }

    fn mark_worker(&mut self) {
        self.worker.get_or_insert_with(|| self.bridge.increment_gauge(|counters| &counters.workers));
    }

    fn add_reservation(&self, job: &ClaimedJob, since: Instant, is_started: bool) -> Bytes {
        let summary = &job.job;
        let attempts = job.op.as_ref().map_or(0, |op| u64::from(op.attempts));
        let meta = summary.meta.as_ref().and_then(|meta| serde_json::from_str(meta.get()).ok());
        let reservation = Reservation {
            id: summary.id,
            lease: job.lease.unwrap_or_default(),
            tube: summary.queue.clone().unwrap_or_default(),
            ttr: ttr(job.lease_ms.unwrap_or_default(), meta.unwrap_or_default()),
            since,
            renewed: since,
            reserves: if is_started { attempts } else { attempts + 1 },
        };

        if !is_started {
            // The client's next operation on this lease uses the same lane, so it is ordered after this `start`.
            self.bridge.cluster.call_lease_detached(calls::lease_item(&reservation, "start"));
        }

        self.bridge.reservations().insert(self.number, reservation);
        with_body("RESERVED", summary.id, &claimed_body(job))
    }

    async fn reserve_job(&mut self, id: u64) -> CommandResult {
        if self.bridge.cluster.job(id, &[]).await?.is_none() {
            return Err(NOT_FOUND);
        }
        let since = Instant::now();
        match calls::claim_one(&self.bridge.cluster, JobId(id)).await? {
            Some(job) => {
                self.mark_worker();
                Ok(self.add_reservation(&job, since, true))
            }
            None => Err(NOT_FOUND),
        }
    }

    /// The job, if this session holds it.
    fn own_reservation(&self, id: u64) -> Result<Reservation, ErrorResponse> {
        self.bridge.reservations().get(self.number, JobId(id)).cloned().ok_or(NOT_FOUND)
    }

    /// Removes a reservation after a lease operation. Returns `NOT_FOUND` if the lease was no longer valid, because the
    /// session no longer owns the job.
    fn remove_reservation(
        &self,
        reservation: &Reservation,
        outcome: Result<(), BackendError>,
    ) -> Result<(), ErrorResponse> {
        if !matches!(outcome, Err(BackendError::NoResponse)) {
            self.bridge.reservations().remove(self.number, reservation.id);
        }
        match outcome {
            Err(error) if is_lease_lost(&error) => Err(NOT_FOUND),
            outcome => Ok(outcome?),
        }
    }

    async fn delete(&mut self, id: u64) -> CommandResult {
        if let Ok(reservation) = self.own_reservation(id) {
            let done =
                self.bridge.cluster.call_lease(calls::finish(&reservation, self.bridge.options.keep_finished)).await;
            match self.remove_reservation(&reservation, done) {
                Err(ErrorResponse::Status("NOT_FOUND")) => {}
                Err(refusal) => return Err(refusal),
                Ok(()) => return Ok(self.record_deletion(&reservation.tube, false)),
            }
        }

        for _ in 0..LEASE_EXPIRY_RETRIES {
            let job = self.bridge.cluster.job(id, &[Field::Queue, Field::Ops]).await?.ok_or(NOT_FOUND)?;
            let is_held = BeanstalkState::of(&job) == Some(BeanstalkState::Reserved);
            if !is_held && self.bridge.cluster.delete(JobId(id)).await? {
                return Ok(self.record_deletion(&job.queue, true));
            }

            // A reserved job is worth waiting for only if its lease is left over from one of this gateway's reservations.
            let worker = job.ops.first().and_then(|op| op.worker.as_deref());
            let is_ending = worker == Some(self.bridge.cluster.worker_name())
                && self.bridge.reservations().find(JobId(id)).is_none();
            if is_held && !is_ending {
                break;
            }
            sleep(LEASE_EXPIRY_RETRY_DELAY).await;
        }
        Err(NOT_FOUND)
    }

    fn record_deletion(&self, tube: &str, is_uncounted: bool) -> Bytes {
        let mut tubes = self.bridge.tubes();
        let tube = tubes.get_or_create(tube);
        tube.deletes += 1;
        tube.uncounted_deletes += u64::from(is_uncounted);
        Bytes::from_static(b"DELETED\r\n")
    }

    async fn release(&mut self, id: u64, priority: u32, delay_s: u32) -> CommandResult {
        let reservation = self.own_reservation(id)?;
        let delay = Duration::from_secs(delay_s.into());
        let released = self.bridge.cluster.call_lease(calls::release(&reservation, priority, delay)).await;
        self.remove_reservation(&reservation, released)?;
        self.bridge.reservations().notes.entry(reservation.id).delay_s = Some(delay_s);
        Ok(Bytes::from_static(b"RELEASED\r\n"))
    }

    async fn bury(&mut self, id: u64, priority: u32) -> CommandResult {
        let reservation = self.own_reservation(id)?;
        let buried = self.bridge.cluster.call_lease(calls::bury(&reservation, priority)).await;
        self.remove_reservation(&reservation, buried)?;
        Ok(Bytes::from_static(b"BURIED\r\n"))
    }

    async fn touch(&mut self, id: u64) -> CommandResult {
        let reservation = self.own_reservation(id)?;
        let since = Instant::now();
        match self.bridge.cluster.call_lease(calls::lease_item(&reservation, "touch")).await {
            Ok(()) => {}
            lost => self.remove_reservation(&reservation, lost)?,
        }
        if let Some(reservation) = self.bridge.reservations().get(self.number, reservation.id) {
            reservation.since = since;
            reservation.renewed = since;
        }
        Ok(Bytes::from_static(b"TOUCHED\r\n"))
    }

    async fn kick(&mut self, count: u32) -> CommandResult {
        let mut kicked = 0;
        for state in [BeanstalkState::Buried, BeanstalkState::Delayed] {
            let ids = match count {
                0 => Vec::new(),
                count => self.bridge.cluster.first_ids(&self.used, state, count as usize).await?,
            };
            for page in ids.chunks(PAGE_SIZE) {
                kicked += self.bridge.cluster.kick(page, state).await?;
            }
            if !ids.is_empty() {
                break;
            }
        }
        Ok(line(format!("KICKED {kicked}")))
    }

    async fn kick_job(&mut self, id: u64) -> CommandResult {
        let job = self.bridge.cluster.job(id, &[]).await?.ok_or(NOT_FOUND)?;
        match BeanstalkState::of(&job) {
            Some(state @ (BeanstalkState::Buried | BeanstalkState::Delayed))
                if self.bridge.cluster.kick(&[job.id], state).await? > 0 =>
            {
                Ok(Bytes::from_static(b"KICKED\r\n"))
            }
            _ => Err(NOT_FOUND),
        }
    }

    async fn peek_first(&self, state: BeanstalkState) -> CommandResult {
        let first = self.bridge.cluster.first_ids(&self.used, state, 1).await?.pop().ok_or(NOT_FOUND)?;
        found_response(self.bridge.cluster.job(first.0, &[Field::Ops]).await?)
    }

    fn use_tube(&mut self, name: &str) -> Bytes {
        let mut tubes = self.bridge.tubes();
        let tube = tubes.get_or_create(name);
        tube.using += 1;
        let name = Arc::clone(&tube.name);
        tubes.get_or_create(&self.used).using -= 1;
        self.used = name;
        line(format!("USING {}", self.used))
    }

    fn watch(&mut self, name: &str) -> Bytes {
        if !self.watched.iter().any(|tube| **tube == *name) {
            let mut tubes = self.bridge.tubes();
            let tube = tubes.get_or_create(name);
            tube.watching += 1;
            self.watched.push(Arc::clone(&tube.name));
        }
        line(format!("WATCHING {}", self.watched.len()))
    }

    fn ignore(&mut self, name: &str) -> CommandResult {
        if let Some(index) = self.watched.iter().position(|tube| **tube == *name) {
            if self.watched.len() == 1 {
                return Err(ErrorResponse::Status("NOT_IGNORED"));
            }
            // Like beanstalkd, move the last tube into the vacated position.
            self.watched.swap_remove(index);
            self.bridge.tubes().get_or_create(name).watching -= 1;
        }
        Ok(line(format!("WATCHING {}", self.watched.len())))
    }

    async fn pause(&mut self, name: &str, delay_s: u32) -> CommandResult {
        if !stats::tube_exists(&self.bridge, name).await? {
            return Err(NOT_FOUND);
        }
        let length = Duration::from_secs(delay_s.into());
        calls::pause(&self.bridge.cluster, name, length).await?;
        self.bridge.tubes().get_or_create(name).set_pause(length);
        Ok(Bytes::from_static(b"PAUSED\r\n"))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let mut tubes = self.bridge.tubes();
        tubes.get_or_create(&self.used).using -= 1;
        for tube in &self.watched {
            tubes.get_or_create(tube).watching -= 1;
        }
    }
}

/// Returns whether an operation was rejected because its lease is no longer valid.
fn is_lease_lost(error: &BackendError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::StaleLease | ErrorCode::NotClaimed | ErrorCode::NotFound | ErrorCode::Finished)
    )
}

fn found_response(job: Option<JobRecord>) -> CommandResult {
    let job = job.ok_or(NOT_FOUND)?;
    Ok(with_body("FOUND", job.id, &job_body(&job)))
}
