//! State shared by all sessions: the cluster client, tubes, reserved jobs and counters.

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use raftq_api::{PolicyRequest, PolicyView, WorkerRef};
use raftq_client::{Client, Method};
use raftq_common::os::abort_on_panic::vital;
use tokio::time::{Instant, sleep};

use super::{
    reservations::{Held, Holdings, LEASE_MAX, SessionId},
    tubes::Tubes,
};
use crate::{
    FAILURE,
    backend::{Cluster, calls, error::Outcome},
    protocol::command::Verb,
    reserve::Waiters,
};

/// How often to check the leases of jobs whose time to run exceeds `LEASE_MAX`.
const RENEWAL: Duration = Duration::from_secs(1);

/// The default and maximum values of the cluster's limit on live jobs.
const LIVE_JOBS_DEFAULT: u64 = 1_000_000;
const LIVE_JOBS_MAX: u64 = 1_000_000_000;

/// Options from the command line.
#[derive(Clone, Debug)]
pub struct Options {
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

pub struct Door {
    pub options: Options,
    pub cluster: Arc<Cluster>,
    pub waiters: Waiters,
    pub counters: Counters,
    pub started: Instant,
    /// Identifies this process in the statistics.
    pub id: u64,
    /// Whether new jobs are rejected.
    pub is_draining: AtomicBool,
    // Both locks are held only briefly, and never across an await.
    held: Arc<Mutex<Holdings>>,
    tubes: Mutex<Tubes>,
}

/// Counters for this process since startup.
#[derive(Default)]
pub struct Counters {
    commands: [AtomicU64; Verb::ALL.len()],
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
pub struct Counted(Arc<Door>, fn(&Counters) -> &Gauge);

/// A guard that marks a session as waiting, both globally and in each watched tube.
pub struct InLine {
    door: Arc<Door>,
    tubes: Vec<Arc<str>>,
    _session: Counted,
}

impl Door {
    /// Must be called within a runtime.
    pub fn new(client: Client, options: Options) -> Arc<Self> {
        let cluster = Arc::new(Cluster::new(client, options.worker.clone()));
        let held = Arc::default();
        let door = Arc::new(Self {
            options,
            waiters: Waiters::new(&cluster, &held),
            cluster,
            counters: Counters::default(),
            started: Instant::now(),
            id: rand::random(),
            is_draining: AtomicBool::new(false),
            held,
            tubes: Mutex::default(),
        });
        tokio::spawn(vital(FAILURE, renew_long(Arc::clone(&door))));
        door
    }

    pub fn held(&self) -> MutexGuard<'_, Holdings> {
        self.held.lock().expect("nothing panics under this lock")
    }

    pub fn tubes(&self) -> MutexGuard<'_, Tubes> {
        self.tubes.lock().expect("nothing panics under this lock")
    }

    /// Raises the cluster's job limit to the maximum to match beanstalkd, unless an operator has changed the limit.
    pub async fn raise_limit(&self) -> Outcome<()> {
        let policy: PolicyView = self.cluster.read("/v1/policy", &[]).await?;
        if policy.live_jobs_max == LIVE_JOBS_DEFAULT {
            let request = PolicyRequest { live_jobs_max: Some(LIVE_JOBS_MAX), ..PolicyRequest::default() };
            let _: PolicyView = self.cluster.write(Method::PUT, "/v1/policy", &request).await?;
        }
        Ok(())
    }

    /// Releases the jobs that clients held when an earlier process was killed.
    pub async fn release_inherited(&self) -> Outcome<()> {
        loop {
            let leased = self.cluster.leased("reserved,running").await?;
            if leased.is_empty() {
                return Ok(());
            }
            let released = leased.into_iter().map(|(job, lease)| self.cluster.lease(calls::abandon(job, lease)));
            for outcome in futures::future::join_all(released).await {
                outcome?;
            }
        }
    }

    /// Releases all of a session's jobs, which become ready immediately.
    pub async fn release_all(&self, session: SessionId) {
        let held = {
            let mut holdings = self.held();
            let held = holdings.remove_all(session);
            held.iter().for_each(|held| holdings.notes.of(held.id).abandoned += 1);
            held
        };
        let released = held.iter().map(|held| self.cluster.lease(calls::abandon(held.id, held.lease)));
        futures::future::join_all(released).await;
    }

    pub fn count(self: &Arc<Self>, gauge: fn(&Counters) -> &Gauge) -> Counted {
        gauge(&self.counters).0.fetch_add(1, Ordering::Relaxed);
        Counted(Arc::clone(self), gauge)
    }
}

impl Counters {
    pub fn command(&self, verb: Verb) {
        self.commands[verb as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn commands(&self, verb: Verb) -> u64 {
        self.commands[verb as usize].load(Ordering::Relaxed)
    }
}

impl Gauge {
    pub fn now(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl InLine {
    pub fn new(door: &Arc<Door>, tubes: &[Arc<str>]) -> Self {
        tubes.iter().for_each(|tube| door.tubes().get(tube).waiting += 1);
        Self { _session: door.count(|counters| &counters.waiting), door: Arc::clone(door), tubes: tubes.to_vec() }
    }
}

impl Drop for InLine {
    fn drop(&mut self) {
        self.tubes.iter().for_each(|tube| self.door.tubes().get(tube).waiting -= 1);
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.1(&self.0.counters).0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Renews the leases of jobs whose time to run exceeds `LEASE_MAX`, and terminates each lease when that time expires.
async fn renew_long(door: Arc<Door>) {
    loop {
        sleep(RENEWAL).await;
        let now = Instant::now();
        let due = |held: &Held| now >= held.renewed + LEASE_MAX / 2 || now >= held.ends();
        let mut items = Vec::new();
        for held in door.held().long().filter(|held| due(held)) {
            items.push(if now >= held.ends() { calls::lose(held) } else { calls::item(held, "touch") });
            held.renewed = now;
        }
        items.into_iter().for_each(|item| door.cluster.tell(item));
    }
}
