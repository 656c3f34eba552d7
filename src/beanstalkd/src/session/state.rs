//! State shared by all sessions: the cluster client, tubes, reserved jobs and counters.

use std::{
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use raftq_api::{JobStatus, WorkerRef};
use raftq_client::Client;
use raftq_common::{os::abort_on_panic::abort_on_panic, sync::Mutex};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    local_users::LocalUserCheck,
    reservations::{LEASE_MAX, Reservation, Reservations, SessionId},
    tubes::Tubes,
};
use crate::{
    PANIC_MESSAGE,
    backend::{Backend, calls, error::BackendResult},
    protocol::command::CommandName,
    reserve::Waiters,
};

/// How often to check the leases of jobs whose time to run exceeds `LEASE_MAX`.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// Options from the command line.
#[derive(Clone, Debug)]
pub struct BridgeOptions {
    /// This process's worker identity in the cluster.
    pub worker: WorkerRef,
    /// The largest body that a client may put.
    pub job_bytes_max: u32,
    /// Deleted jobs stay in the cluster's history.
    pub keep_finished: bool,
    /// Whether the cluster is embedded in this process. If so, the job limit is raised so that memory is the effective
    /// limit, and any leases found at startup belong to clients of an earlier process.
    pub owns_cluster: bool,
}

pub struct BridgeState {
    pub options: BridgeOptions,
    pub cluster: Arc<Backend>,
    pub waiters: Waiters,
    pub counters: Counters,
    pub started: Instant,
    /// Identifies this process in the statistics.
    pub id: u64,
    /// Whether new jobs are rejected.
    pub is_draining: AtomicBool,
    pub local_users: LocalUserCheck,
    // The locks are held only briefly, and never across an await.
    reservations: Arc<Mutex<Reservations>>,
    tubes: Mutex<Tubes>,
    /// Closes when the latest release of a session's jobs has ended. Lease calls are sent in order.
    last_release: Mutex<watch::Receiver<()>>,
}

/// Counters for this process since startup.
#[derive(Default)]
pub struct Counters {
    commands: [AtomicU64; CommandName::ALL.len()],
    pub sessions: AtomicU64,
    pub connections: Gauge,
    pub producers: Gauge,
    pub workers: Gauge,
    pub waiting: Gauge,
}

/// A count that can increase and decrease.
#[derive(Default)]
pub struct Gauge(AtomicU64);

/// A guard that decrements a gauge when dropped.
pub struct GaugeGuard(Arc<BridgeState>, fn(&Counters) -> &Gauge);

/// A guard that marks a session as waiting, both globally and in each watched tube.
pub struct WaitingGuard {
    bridge: Arc<BridgeState>,
    tubes: Vec<Arc<str>>,
    _session: GaugeGuard,
}

impl BridgeState {
    /// Must be called within a runtime.
    pub fn new(client: Client, options: BridgeOptions) -> Arc<Self> {
        let cluster = Arc::new(Backend::new(client, options.worker.clone()));
        let reservations = Arc::default();
        let bridge = Arc::new(Self {
            options,
            waiters: Waiters::new(&cluster, &reservations),
            cluster,
            counters: Counters::default(),
            started: Instant::now(),
            id: rand::random(),
            local_users: LocalUserCheck::default(),
            is_draining: AtomicBool::new(false),
            reservations,
            tubes: Mutex::default(),
            last_release: Mutex::new(watch::channel(()).1),
        });
        tokio::spawn(abort_on_panic(PANIC_MESSAGE, renew_long_leases(Arc::clone(&bridge))));
        bridge
    }

    pub fn reservations(&self) -> MutexGuard<'_, Reservations> {
        self.reservations.lock()
    }

    pub fn tubes(&self) -> MutexGuard<'_, Tubes> {
        self.tubes.lock()
    }

    /// Releases the jobs that clients held when an earlier process was killed.
    pub async fn release_inherited(&self) -> BackendResult<()> {
        loop {
            let leased = self.cluster.list_leased(&[JobStatus::Reserved, JobStatus::Running]).await?;
            if leased.is_empty() {
                return Ok(());
            }
            let released = leased.into_iter().map(|(job, lease)| self.cluster.call_lease(calls::abandon(job, lease)));
            for outcome in futures::future::join_all(released).await {
                outcome?;
            }
        }
    }

    /// Releases all of a session's jobs, which become ready immediately. [`Self::wait_for_releases`] waits for the
    /// returned future, also before it is first polled.
    pub fn release_all(&self, session: SessionId) -> impl Future<Output = ()> {
        let abandoned = {
            let mut reservations = self.reservations();
            let abandoned = reservations.remove_all(session);
            for reservation in &abandoned {
                reservations.notes.entry(reservation.id).abandoned += 1;
            }
            abandoned
        };

        let (in_progress, ended) = watch::channel(());
        if !abandoned.is_empty() {
            *self.last_release.lock() = ended;
        }

        async move {
            let releases = abandoned.iter().map(|job| self.cluster.call_lease(calls::abandon(job.id, job.lease)));
            futures::future::join_all(releases).await;
            drop(in_progress);
        }
    }

    /// Waits until the jobs of closed connections are ready, because beanstalkd releases them before its next command.
    pub async fn wait_for_releases(&self) {
        let mut ended = self.last_release.lock().clone();
        _ = ended.changed().await;
    }

    pub fn increment_gauge(self: &Arc<Self>, gauge: fn(&Counters) -> &Gauge) -> GaugeGuard {
        gauge(&self.counters).0.fetch_add(1, Ordering::Relaxed);
        GaugeGuard(Arc::clone(self), gauge)
    }
}

impl Counters {
    pub fn record_command(&self, verb: CommandName) {
        self.commands[verb as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn command_count(&self, verb: CommandName) -> u64 {
        self.commands[verb as usize].load(Ordering::Relaxed)
    }
}

impl Gauge {
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl WaitingGuard {
    pub fn new(bridge: &Arc<BridgeState>, tubes: &[Arc<str>]) -> Self {
        tubes.iter().for_each(|tube| bridge.tubes().get_or_create(tube).waiting += 1);
        Self {
            _session: bridge.increment_gauge(|counters| &counters.waiting),
            bridge: Arc::clone(bridge),
            tubes: tubes.to_vec(),
        }
    }
}

impl Drop for WaitingGuard {
    fn drop(&mut self) {
        self.tubes.iter().for_each(|tube| self.bridge.tubes().get_or_create(tube).waiting -= 1);
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.1(&self.0.counters).0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Renews the leases of jobs whose time to run exceeds `LEASE_MAX`, and terminates each lease when that time expires.
async fn renew_long_leases(bridge: Arc<BridgeState>) {
    loop {
        sleep(RENEWAL_INTERVAL).await;
        let now = Instant::now();
        let is_due = |job: &Reservation| now >= job.renewed + LEASE_MAX / 2 || now >= job.expires_at();

        let mut items = Vec::new();
        for job in bridge.reservations().long_running().filter(|job| is_due(job)) {
            items.push(if now >= job.expires_at() { calls::expire(job) } else { calls::lease_item(job, "touch") });
            job.renewed = now;
        }

        for item in items {
            bridge.cluster.call_lease_detached(item);
        }
    }
}
