//! A simulated cluster whose clock jumps from event to event: the core, a leader, the workers and the operator.
//!
//! Like a real worker, a simulated worker sends a claim with each finish, and otherwise waits in a long poll. Like a
//! real leader, the simulation ticks only at the state's deadlines, and it retries a long poll only if an effect
//! announces its queue and the forecast expects a job. A missing wakeup therefore leaves a job waiting.

mod eligibility;
mod leader;
mod task;
mod worker;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    command::{Command, LeaseAction, LimitChange, PoolChange, WorkerChange},
    feature_level::FeatureLevel,
    ids::JobId,
    job::Spec,
    limits::WORKER_TTL_MS_MAX,
    rate::Rate,
};

pub use self::{
    eligibility::Starvation,
    task::Task,
    worker::{POOL, Worker},
};
use crate::harness::replica::Replica;

/// How long the registration of a crashed worker lasts.
const CRASH_TTL_MS: u64 = 30_000;

pub struct Cluster {
    pub replica: Replica,
    pub workers: Vec<Worker>,
    pub tasks: BTreeMap<JobId, Task>,
    /// All grants, in order.
    pub starts: Vec<Start>,
    pub paused_workers: BTreeSet<String>,
    paused_queues: BTreeSet<Arc<str>>,
    limit_groups: BTreeMap<Arc<str>, LimitGroup>,
    /// Since when each job could have started on each worker without interruption.
    startable_since: BTreeMap<(JobId, usize), u64>,
    last_instance: u64,
}

pub struct Start {
    pub job: JobId,
    pub at: u64,
    pub worker: usize,
    pub spec: Spec,
}

struct LimitGroup {
    max: Option<u32>,
    rate: Option<Rate>,
    grant_times: Vec<u64>,
}

impl Cluster {
    /// Returns a cluster without workers.
    pub fn at(level: FeatureLevel) -> Self {
        Self {
            replica: Replica::at(level),
            workers: Vec::new(),
            tasks: BTreeMap::new(),
            starts: Vec::new(),
            paused_workers: BTreeSet::new(),
            paused_queues: BTreeSet::new(),
            limit_groups: BTreeMap::new(),
            startable_since: BTreeMap::new(),
            last_instance: 0,
        }
    }

    /// Returns a cluster for large backlogs, whose workers `w0`, `w1` and so on claim without registering.
    pub fn new(level: FeatureLevel, workers: impl IntoIterator<Item = Worker>) -> Self {
        let mut cluster = Self::at(level);
        cluster.replica.checks_every_entry = false;
        for (number, mut worker) in workers.into_iter().enumerate() {
            worker.claim.worker = format!("w{number}").into();
            cluster.workers.push(worker);
        }
        cluster
    }

    pub fn now(&self) -> u64 {
        self.replica.now()
    }

    /// Submits copies of a job, and returns the first ID.
    pub fn submit(&mut self, count: usize, task: &Task) -> JobId {
        let submitted = self.replica.submit_all(vec![task.spec.clone(); count]);
        self.tasks.extend(submitted.iter().map(|job| (job.id, task.clone())));
        submitted[0].id
    }

    pub fn run_for_s(&mut self, seconds: u64) {
        self.run_until(self.now() + seconds * 1_000, |_| false);
        // A restart must not change any later decision.
        self.replica.reload();
    }

    /// Returns how many seconds pass until a job starts, or `None` if it does not start in time.
    pub fn wait_s(&mut self, job: JobId, patience_s: u64) -> Option<u64> {
        let since = self.now();
        self.run_until(since + patience_s * 1_000, |cluster| cluster.started_at(job).is_some());
        self.replica.reload();
        self.started_at(job).map(|at| at.saturating_sub(since) / 1_000)
    }

    pub fn started_at(&self, job: JobId) -> Option<u64> {
        self.starts.iter().find(|start| start.job == job).map(|start| start.at)
    }

    /// Counts the started jobs of a tenant that satisfy a condition.
    pub fn count(&self, tenant: &str, is_counted: impl Fn(&Spec) -> bool) -> usize {
        let specs = self.starts.iter().map(|start| &start.spec);
        specs.filter(|spec| spec.tenant.as_deref() == Some(tenant) && is_counted(spec)).count()
    }

    pub fn worker(&self, name: &str) -> Option<&Worker> {
        self.workers.iter().find(|worker| worker.name() == name)
    }

    pub fn register(&mut self, worker: usize) {
        self.replica.accept(self.workers[worker].registration(WORKER_TTL_MS_MAX));
    }

    /// Starts a worker process, or restarts the leader with its pool on. A previous process of the worker releases its
    /// jobs first.
    pub fn start_worker(&mut self, mut worker: Worker) {
        let position = self.workers.iter().position(|other| other.name() == worker.name());
        position.inspect(|position| self.release_jobs(*position));

        self.last_instance += 1;
        worker.instance = self.last_instance;
        worker.claim.pid = self.last_instance as u32;

        self.replica.accept(worker.registration(WORKER_TTL_MS_MAX));
        if worker.claim.pool {
            self.replica.leader_term.incarnation += 1;
            let queues = Some(worker.queues().to_vec());
            self.replica.accept(Command::Pool(PoolChange { active: Some(true), size: Some(worker.claim.max), queues }));
        }
        match position {
            Some(position) => self.workers[position] = worker,
            None => self.workers.push(worker),
        }
    }

    /// Stops a worker gracefully, or turns the pool off. The pool's machine remains registered.
    pub fn stop_worker(&mut self, name: &str) {
        self.release_jobs(self.position(name));
        self.silence_worker(name);
        self.replica.accept(match name {
            POOL => Command::Pool(PoolChange { size: Some(0), ..PoolChange::default() }),
            _ => Command::Worker(WorkerChange::Remove { id: name.into() }),
        });
    }

    /// Kills a worker right after a heartbeat. Its registration and its leases remain until they expire.
    pub fn crash_worker(&mut self, name: &str) {
        self.replica.accept(self.workers[self.position(name)].registration(CRASH_TTL_MS));
        self.silence_worker(name);
    }

    /// Makes a worker send nothing from now on.
    pub fn silence_worker(&mut self, name: &str) {
        let position = self.position(name);
        self.workers[position].runs.clear();
        self.workers[position].left_at = Some(self.now());
    }

    pub fn pause_worker(&mut self, name: &str, paused: bool) {
        self.replica.accept(Command::PauseWorker { id: name.into(), paused });
        self.paused_workers.remove(name);
        if paused {
            self.paused_workers.insert(name.into());
        }
    }

    pub fn pause_queue(&mut self, queue: &str, paused: bool) {
        self.replica.accept(Command::Pause { queue: Some(queue.into()), paused });
        self.paused_queues.remove(queue);
        if paused {
            self.paused_queues.insert(queue.into());
        }
    }

    pub fn make_fair(&mut self, queue: &str) {
        self.replica.accept(Command::Fair { queue: queue.into(), fair: true });
    }

    /// Defines a limit group, for example as `2`, `5/s` or `2 5/s`.
    pub fn define_limit(&mut self, name: &str, limit: &str) {
        let max = limit.split(' ').find_map(|part| part.parse().ok());
        let rate = limit.split(' ').find_map(|part| part.parse().ok());
        let change = LimitChange { max: Some(max), rate: Some(rate), delay_ms: None };
        self.replica.accept(Command::EditLimit { name: name.into(), change });
        self.limit_groups.insert(name.into(), LimitGroup { max, rate, grant_times: Vec::new() });
    }

    fn position(&self, name: &str) -> usize {
        self.workers.iter().position(|worker| worker.name() == name).expect("the worker has been started")
    }

    fn release_jobs(&mut self, worker: usize) {
        for id in std::mem::take(&mut self.workers[worker].runs).into_keys() {
            self.replica.call(id, LeaseAction::Release { delay_ms: 0, reason: None });
        }
    }

    /// Returns how many jobs of a limit group have a lease, including the jobs of crashed workers.
    fn lease_count(&self, limit: &str) -> u32 {
        self.replica.live_jobs().filter(|job| job.lease().is_some() && job.limits().contains(limit)).count() as u32
    }
}

impl LimitGroup {
    fn grants_within(&self, period_ms: u64, now: u64) -> u32 {
        self.grant_times.iter().rev().take_while(|at| now - **at < period_ms).count() as u32
    }
}
