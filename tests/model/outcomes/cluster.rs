//! The simulated cluster: the core, a leader, the workers and the operator's controls.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::Effect,
    command::{Command, LeaseAction, LimitChange, PoolChange, WorkerChange},
    feature_level::FeatureLevel,
    ids::JobId,
    limits::WORKER_TTL_MS_MAX,
    rate::Rate,
};

use super::{
    task::Task,
    worker::{Machine, POOL, Worker},
};
use crate::{agreement::is_lack_of_worker, replica::Replica};

const STEP_MS: u64 = 1_000;
/// How long a job can wait for an idle, eligible worker. The scheduler has no reason to wait at all.
const START_BOUND_MS: u64 = 5_000;
/// How long the registration of a crashed worker lasts.
pub const CRASH_TTL_MS: u64 = 30_000;
/// More consecutive rounds of claims than this mean that claims and wakeups trigger each other endlessly.
const ROUNDS_MAX: usize = 1_000;

pub struct Cluster {
    pub replica: Replica,
    pub workers: BTreeMap<&'static str, Worker>,
    pub tasks: BTreeMap<JobId, Task>,
    pub limit_groups: BTreeMap<Arc<str>, LimitGroup>,
    pub paused_workers: BTreeSet<&'static str>,
    pub paused_queues: BTreeSet<Arc<str>>,
    /// Since when each job could have started on each worker without interruption.
    startable_since: BTreeMap<(JobId, &'static str), u64>,
    last_instance: u64,
}

pub struct LimitGroup {
    pub max: Option<u32>,
    pub rate: Option<Rate>,
    pub grant_times: Vec<u64>,
}

/// A ready job did not start although a worker was idle and eligible.
#[derive(Debug, PartialEq, Eq)]
pub struct Starvation {
    pub job: JobId,
    pub worker: &'static str,
}

impl Cluster {
    pub fn at(level: FeatureLevel) -> Self {
        Self {
            replica: Replica::at(level),
            workers: BTreeMap::new(),
            tasks: BTreeMap::new(),
            limit_groups: BTreeMap::new(),
            paused_workers: BTreeSet::new(),
            paused_queues: BTreeSet::new(),
            startable_since: BTreeMap::new(),
            last_instance: 0,
        }
    }

    pub fn submit(&mut self, task: Task) -> JobId {
        let id = self.replica.submit(task.spec.clone());
        self.tasks.insert(id, task);
        id
    }

    /// Starts a worker process, or restarts the leader with its pool on. A previous process of the worker releases its
    /// jobs first.
    pub fn start_worker(&mut self, machine: Machine) {
        self.release_jobs(machine.name);
        self.last_instance += 1;
        let worker =
            Worker { machine, instance: self.last_instance, left_at: None, runs: BTreeMap::new(), has_news: true };
        self.replica.accept(worker.registration(WORKER_TTL_MS_MAX));
        if worker.is_pool() {
            self.replica.leader_term.incarnation += 1;
            let (size, queues) = (Some(worker.machine.slots as u32), Some(worker.machine.queues.clone()));
            self.replica.accept(Command::Pool(PoolChange { active: Some(true), size, queues }));
        }
        self.workers.insert(worker.machine.name, worker);
    }

    /// Stops a worker gracefully, or turns the pool off. The pool's machine remains registered.
    pub fn stop_worker(&mut self, name: &'static str) {
        self.release_jobs(name);
        self.worker_mut(name).left_at = Some(self.replica.now());
        self.replica.accept(match name {
            POOL => Command::Pool(PoolChange { size: Some(0), ..PoolChange::default() }),
            _ => Command::Worker(WorkerChange::Remove { id: name.into() }),
        });
    }

    /// Kills a worker right after a heartbeat. Its registration and its leases remain until they expire.
    pub fn crash_worker(&mut self, name: &'static str) {
        self.replica.accept(self.workers[name].registration(CRASH_TTL_MS));
        self.worker_mut(name).runs.clear();
        self.worker_mut(name).left_at = Some(self.replica.now());
    }

    pub fn pause_worker(&mut self, name: &'static str, paused: bool) {
        self.replica.accept(Command::PauseWorker { id: name.into(), paused });
        self.paused_workers.retain(|other| *other != name);
        self.paused_workers.extend(paused.then_some(name));
    }

    pub fn pause_queue(&mut self, queue: &str, paused: bool) {
        self.replica.accept(Command::Pause { queue: Some(queue.into()), paused });
        self.paused_queues.remove(queue);
        self.paused_queues.extend(paused.then(|| queue.into()));
    }

    pub fn define_limit(&mut self, name: &str, max: Option<u32>, rate: Option<Rate>) {
        let change = LimitChange { max: Some(max), rate: Some(rate), delay_ms: None };
        self.replica.accept(Command::EditLimit { name: name.into(), change });
        self.limit_groups.insert(name.into(), LimitGroup { max, rate, grant_times: Vec::new() });
    }

    /// Lets time pass, and stops at the first violation of the main property.
    pub fn run_for(&mut self, ms: u64) -> Result<(), Starvation> {
        for _ in 0..ms / STEP_MS {
            self.serve_claims();
            self.check_starts()?;
            self.replica.advance(STEP_MS);
            self.finish_runs();
        }
        Ok(())
    }

    /// Checks that a ready job reports the lack of a worker only if no worker would run the job.
    pub fn check_wait_reasons(&self) {
        for job in self.replica.live_jobs() {
            let reasons = self.replica.state.wait_reasons(job.id);
            let able = self.workers.values().find(|worker| self.could_succeed(worker, &self.tasks[&job.id]));
            let able = able.map(|worker| worker.machine.name).filter(|_| reasons.iter().any(is_lack_of_worker));
            assert_eq!(able, None, "job {} reports {reasons:?}", job.id);
        }
    }

    fn worker_mut(&mut self, name: &str) -> &mut Worker {
        self.workers.get_mut(name).expect("the worker has been started")
    }

    fn release_jobs(&mut self, name: &str) {
        let runs = self.workers.get_mut(name).map(|worker| std::mem::take(&mut worker.runs));
        for id in runs.unwrap_or_default().into_keys() {
            self.replica.call(id, LeaseAction::Release { delay_ms: 0, reason: None });
        }
    }

    fn finish_runs(&mut self) {
        let now = self.replica.now();
        for worker in self.workers.values_mut() {
            let due: Vec<JobId> = worker.runs.iter().filter(|(_, run)| run.ends_at <= now).map(|(id, _)| *id).collect();
            for id in due {
                worker.runs.remove(&id);
                worker.has_news = true;
                self.replica.call(id, self.tasks.get_mut(&id).expect("the job was submitted").finish());
            }
        }
    }

    fn serve_claims(&mut self) {
        for _ in 0..ROUNDS_MAX {
            self.deliver_effects();
            let Some(worker) = self.workers.values_mut().find(|worker| worker.has_news) else { return };
            worker.has_news = false;
            let name = worker.machine.name;
            let Some(claim) = worker.claim().filter(|claim| self.replica.state.forecast().expect(claim) > 0) else {
                continue;
            };
            let granted: Vec<JobId> = self.replica.claim(claim).iter().map(|grant| grant.job).collect();
            granted.iter().for_each(|id| self.start_job(name, *id));
            granted.iter().for_each(|id| self.fail_if_program_is_missing(name, *id));
        }
        panic!("the claims do not come to rest");
    }

    fn deliver_effects(&mut self) {
        for effect in std::mem::take(&mut self.replica.effects) {
            if let Effect::Ready { queue } = effect {
                let serving = self.workers.values_mut().filter(|worker| worker.machine.queues.contains(&queue));
                serving.for_each(|worker| worker.has_news = true);
            }
        }
    }

    fn start_job(&mut self, name: &'static str, id: JobId) {
        let now = self.replica.now();
        let task = self.tasks.get_mut(&id).expect("the job was submitted");
        let worker = self.workers.get_mut(name).expect("the worker has been started");
        assert!(!self.paused_workers.contains(name), "job {id} was granted to the paused worker {name}");
        assert!(!self.paused_queues.contains(&task.spec.queue), "job {id} was granted from a paused queue");
        task.grants += 1;
        worker.start(id, task, now);
        worker.has_news = true;
        for (limit, _) in task.spec.limits.clone() {
            let holders = self.lease_count(&limit);
            let group = self.limit_groups.get_mut(&limit).expect("the group is defined");
            group.grant_times.push(now);
            assert!(group.max.is_none_or(|max| holders <= max), "job {id} exceeds the limit of {limit}");
            let is_within = |rate: Rate| group.grants_within(rate.per_ms, now) <= rate.count;
            assert!(group.rate.is_none_or(is_within), "job {id} exceeds the rate of {limit}");
        }
    }

    fn fail_if_program_is_missing(&mut self, name: &'static str, id: JobId) {
        let task = self.tasks.get_mut(&id).expect("the job was submitted");
        let worker = self.workers.get_mut(name).expect("the worker has been started");
        if worker.machine.programs.contains(&task.program) {
            return;
        }
        worker.runs.remove(&id);
        self.replica.call(id, task.fail_to_start(worker.instance));
        if self.replica.job(id).has_failed() {
            let able = self.workers.values().find(|worker| self.could_succeed(worker, &self.tasks[&id]));
            assert_eq!(able.map(|worker| worker.machine.name), None, "job {id} failed although a worker can run it");
        }
    }

    fn check_starts(&mut self) -> Result<(), Starvation> {
        let now = self.replica.now();
        let since = |pair| (pair, self.startable_since.get(&pair).copied().unwrap_or(now));
        self.startable_since = self.startable_jobs().into_iter().map(since).collect();
        match self.startable_since.iter().find(|(_, since)| now - **since > START_BOUND_MS) {
            Some((&(job, worker), _)) => Err(Starvation { job, worker }),
            None => Ok(()),
        }
    }

    /// Returns how many jobs of a limit group have a lease, including the jobs of crashed workers.
    pub fn lease_count(&self, limit: &str) -> u32 {
        self.replica.live_jobs().filter(|job| job.lease().is_some() && job.limits().contains(limit)).count() as u32
    }
}

impl LimitGroup {
    pub fn grants_within(&self, period_ms: u64, now: u64) -> u32 {
        self.grant_times.iter().rev().take_while(|at| now - **at < period_ms).count() as u32
    }
}
