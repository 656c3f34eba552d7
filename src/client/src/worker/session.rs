//! One run of a worker: its shared state, its registration and the steps of its shutdown.

use std::{
    collections::BTreeMap,
    ffi::CStr,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use raftq_api::{
    ClaimRequest, WorkerRef, WorkerRequest,
    endpoints::{EnterWorker, RemoveWorker},
};
use raftq_common::sync::Mutex;
use raftq_types::error_code::ErrorCode;
use serde_json::{Map, json};
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore, watch},
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Next, Worker,
    claim::{self, Slot},
    contact,
    lease::LeaseStatus,
    stops::{self, StopList},
    stuck::{self, StuckHandlers},
    workflow::HistoryCache,
};
use crate::{Client, ClientError, batcher::Batcher, request::millis};

const REGISTRATION_TTL: Duration = Duration::from_secs(60);
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Session {
    /// Used only on the worker's thread.
    pub client: Client,
    pub application_client: Client,
    pub application_runtime: Handle,
    pub chains: BTreeMap<Arc<str>, Next>,
    /// The fields that all claims share.
    pub claim: ClaimRequest,
    pub slots: Arc<Semaphore>,
    /// Limits the handlers that run steps, whereas `slots` limits the claims.
    pub handler_slots: Arc<Semaphore>,
    /// The attempts that have lent their slots, and have none back yet.
    pub lenders: TaskTracker,
    pub lease_calls: Batcher<Slot, LeaseStatus>,
    pub attempts: TaskTracker,
    /// The attempts whose handlers are running.
    pub handlers: TaskTracker,
    pub stuck_handlers: StuckHandlers,
    pub stops: watch::Sender<StopList>,
    /// Notified after each response that can grant jobs.
    pub responded: Notify,
    pub stop_timeout: Option<Duration>,
    /// The first step of a shutdown stops claims.
    pub stopping: CancellationToken,
    /// The second step interrupts the handlers.
    pub interrupting: CancellationToken,
    pub pending_work_timeout: Duration,
    histories: Mutex<HistoryCache>,
    contact_timeout: Duration,
    exit_when_stuck: Option<Duration>,
    slot_count: u32,
    grace_period: Duration,
}

impl Session {
    /// Must be called on the runtime that runs the handlers.
    pub fn new(worker: Worker, stopping: CancellationToken) -> Result<Arc<Self>, ClientError> {
        let host = hostname();
        let pid = std::process::id();
        let id = worker.id.clone().unwrap_or_else(|| format!("{host}-{pid}-{:04x}", rand::random::<u16>()));
        let claim = ClaimRequest {
            worker: WorkerRef { id: id.into(), host: host.into(), pid, instance: None },
            queues: Some(worker.served_queues().iter().cloned().collect()),
            kinds: Some(worker.handlers.keys().cloned().collect()),
            steps: true,
            step_outcomes: true,
            undo: true,
            ..ClaimRequest::default()
        };

        let chains =
            worker.handlers.iter().map(|(kind, handler)| (Arc::clone(kind), Next::new(handler, &worker.middleware)));
        let permits = (worker.slots as usize).min(Semaphore::MAX_PERMITS);

        Ok(Arc::new(Self {
            client: worker.client.with_own_connections()?,
            chains: chains.collect(),
            application_client: worker.client,
            application_runtime: Handle::current(),
            claim,
            slots: Arc::new(Semaphore::new(permits)),
            handler_slots: Arc::new(Semaphore::new(permits)),
            lenders: TaskTracker::new(),
            lease_calls: Batcher::default(),
            attempts: TaskTracker::new(),
            handlers: TaskTracker::new(),
            stuck_handlers: StuckHandlers::new(worker.slots),
            stops: watch::Sender::default(),
            responded: Notify::new(),
            stop_timeout: worker.stop_timeout,
            stopping,
            interrupting: CancellationToken::new(),
            pending_work_timeout: worker.pending_work_timeout,
            histories: Mutex::new(HistoryCache::new(worker.history_cache_bytes)),
            contact_timeout: worker.contact_timeout,
            exit_when_stuck: worker.exit_when_stuck,
            slot_count: worker.slots,
            grace_period: worker.grace_period,
        }))
    }

    pub async fn run(self: Arc<Self>) -> Result<(), ClientError> {
        let result = tokio::select! {
            result = self.work() => Some(result),
            () = self.stuck_handlers.exit_due(self.exit_when_stuck) => None,
            never = self.interrupt_after_grace_period() => never,
            never = stops::watch(&self) => never,
            never = contact::watch(&self.client, self.contact_timeout) => never,
            never = self.stay_registered() => never,
        };
        self.unregister().await;
        result.unwrap_or_else(|| stuck::exit_process())
    }

    pub fn worker_id(&self) -> String {
        self.claim.worker.id.to_string()
    }

    pub fn has_free_slot(&self) -> bool {
        self.attempts.len().saturating_sub(self.lenders.len()) < self.slot_count as usize
    }

    pub fn histories(&self) -> MutexGuard<'_, HistoryCache> {
        self.histories.lock()
    }

    async fn work(self: &Arc<Self>) -> Result<(), ClientError> {
        let result = claim::claim_jobs(self).await;
        self.stopping.cancel();
        self.attempts.close();
        self.handlers.close();

        let reports_overdue = async {
            self.interrupting.cancelled().await;
            self.handlers.wait().await;
            sleep(self.client.shared.options.timeout).await;
        };
        tokio::select! {
            () = self.attempts.wait() => {}
            () = reports_overdue => {
                tracing::warn!(jobs = self.attempts.len(), "cannot report all outcomes; the jobs might run again");
            }
        }
        result
    }

    async fn interrupt_after_grace_period(&self) -> ! {
        self.stopping.cancelled().await;
        sleep(self.grace_period).await;
        self.interrupting.cancel();
        std::future::pending().await
    }

    /// Lists the worker in `raftq workers`. Claims work without a registration, so errors are only logged.
    async fn stay_registered(&self) -> ! {
        let mut registration = WorkerRequest {
            kind: Some("rust".into()),
            host: Some(self.claim.worker.host.to_string()),
            pid: Some(self.claim.worker.pid),
            // A restarted container can have the same ID, host and process ID.
            instance: Some(format!("{:016x}", rand::random::<u64>())),
            version: Some(env!("CARGO_PKG_VERSION").into()),
            slots: Some(self.slot_count),
            ttl_ms: Some(millis(REGISTRATION_TTL)),
            queues: self.claim.queues.clone(),
            kinds: self.claim.kinds.clone(),
            ..WorkerRequest::default()
        };
        loop {
            let stuck = self.stuck_handlers.report();
            registration.metadata = stuck.map(|stuck| Map::from_iter([("stuck_handlers".to_owned(), json!(stuck))]));

            let call = self.client.endpoint(EnterWorker(self.worker_id())).body(&registration);
            if let Err(error) = call.execute().await {
                tracing::warn!(%error, "cannot register the worker");
            }

            tokio::select! {
                () = self.stuck_handlers.wait_until(|report| report != stuck) => {}
                () = sleep(REGISTRATION_TTL / 3) => {}
            }
        }
    }

    async fn unregister(&self) {
        let call = self.client.endpoint(RemoveWorker(self.worker_id()));
        if let Err(error) = call.deadline(Instant::now() + UNREGISTER_TIMEOUT).send_raw().await
            && error.known_code() != Some(ErrorCode::NotFound)
        {
            tracing::warn!(%error, "cannot unregister the worker; the registration will expire");
        }
    }
}

/// The standard library has no stable function for the hostname.
fn hostname() -> String {
    let mut buffer = [0_u8; 128];
    // SAFETY: the pointer and the length describe `buffer`, and the last byte stays NUL.
    let status = unsafe { libc::gethostname(buffer.as_mut_ptr().cast(), buffer.len() - 1) };
    let name = CStr::from_bytes_until_nul(&buffer).ok().filter(|name| status == 0 && !name.is_empty());
    name.map_or_else(|| "unknown".to_owned(), |name| name.to_string_lossy().into_owned())
}
