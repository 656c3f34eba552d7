//! A simulated cluster whose clock jumps from event to event.
//!
//! Like a real worker, a simulated worker sends a claim with each finish, and otherwise waits in a long poll. Like a
//! real leader, the simulation retries a long poll only if an effect announces its queue and the forecast expects a job.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    applied::{ClaimGrant, CommandResponse, Effect},
    command::{
        Claim, ClaimTarget, Command, Free, LeaseItem, LimitChange, WorkerCapabilities, WorkerChange, WorkerRegistration,
    },
    feature_level::FeatureLevel,
    ids::{JobId, Priority},
    job::{Json, Needs, Spec},
    resources::{DeviceShare, GPU, Supplies, Supply},
};

use crate::{
    log::{spec, success},
    replica::Replica,
};

/// More consecutive attempts than this mean that claims and wakeups trigger each other endlessly.
const ATTEMPTS_MAX: usize = 1_000;

pub struct Cluster {
    pub replica: Replica,
    pub workers: Vec<Worker>,
    /// All grants, in order.
    pub starts: Vec<Start>,
    tasks: BTreeMap<JobId, Task>,
}

#[derive(Clone)]
pub struct Worker {
    pub claim: Claim,
    /// A dead worker sends nothing.
    pub is_dead: bool,
    runs: Vec<Run>,
    has_news: bool,
}

#[derive(Clone)]
struct Run {
    item: LeaseItem,
    ends_at: u64,
    gpus: Vec<DeviceShare>,
}

#[derive(Clone)]
pub struct Task {
    pub spec: Spec,
    pub run_ms: u64,
}

pub struct Start {
    pub job: JobId,
    pub at: u64,
    pub worker: usize,
    pub spec: Spec,
}

impl Task {
    pub fn new(queue: &str, run_s: u64) -> Self {
        Self { spec: Spec { queue: queue.into(), ..spec() }, run_ms: run_s * 1_000 }
    }

    pub fn tenant(mut self, tenant: &str) -> Self {
        self.spec.tenant = Some(tenant.into());
        self
    }

    pub fn kind(mut self, kind: &str) -> Self {
        self.spec.ops[0].kind = kind.into();
        self
    }

    pub fn priority(mut self, priority: i64) -> Self {
        self.spec.priority = Some(Priority(priority));
        self
    }

    pub fn limit(mut self, name: &str) -> Self {
        self.spec.limits.push((name.into(), None));
        self
    }

    pub fn gpus_milli(mut self, milli: u64) -> Self {
        self.spec.resources.insert(GPU.into(), milli);
        self
    }

    pub fn gpus(self, count: u64) -> Self {
        self.gpus_milli(count * 1_000)
    }

    pub fn cores(mut self, cores: u32) -> Self {
        self.spec.needs.get_or_insert_default().cores_milli = cores * 1_000;
        self
    }

    pub fn declares_s(mut self, time_s: u64) -> Self {
        self.spec.needs.get_or_insert_default().time_s = time_s;
        self
    }
}

impl Worker {
    pub fn new(queues: &[&str], slots: u32) -> Self {
        let wanted = ClaimTarget::Queues(queues.iter().map(|queue| (*queue).into()).collect());
        let claim = Claim { max: slots, start: true, lease_ms: Some(86_400_000), ..Claim::of("", wanted) };
        Self { claim, is_dead: false, runs: Vec::new(), has_news: true }
    }

    pub fn kinds(mut self, kinds: &[&str]) -> Self {
        self.claim.kinds = Some(kinds.iter().map(|kind| (*kind).into()).collect());
        self
    }

    pub fn cores(mut self, cores: u64) -> Self {
        self.claim.free = Some(Free { cores_milli: Some(cores * 1_000), ..Free::default() });
        self
    }

    pub fn gpus(mut self, count: usize) -> Self {
        self.claim.named_resources = Supplies([(GPU.into(), Supply::Devices(vec![1_000; count]))].into());
        self.claim.gpu_ids = (0..count).map(|id| id.to_string().into()).collect();
        self
    }

    pub fn running(&self) -> usize {
        self.runs.len()
    }
}

impl Cluster {
    pub fn new(level: FeatureLevel, workers: impl IntoIterator<Item = Worker>) -> Self {
        let mut workers: Vec<Worker> = workers.into_iter().collect();
        for (number, worker) in workers.iter_mut().enumerate() {
            worker.claim.worker = format!("w{number}").into();
        }
        let mut replica = Replica::at(level);
        replica.checks_every_entry = false;
        Self { replica, workers, starts: Vec::new(), tasks: BTreeMap::new() }
    }

    pub fn make_fair(&mut self, queue: &str) {
        self.replica.accept(Command::Fair { queue: queue.into(), fair: true });
    }

    /// Defines a limit group, for example as `2` or `5/s`.
    pub fn define_limit(&mut self, name: &str, limit: &str) {
        let change = LimitChange { max: Some(limit.parse().ok()), rate: Some(limit.parse().ok()), delay_ms: None };
        self.replica.accept(Command::EditLimit { name: name.into(), change });
    }

    pub fn register(&mut self, worker: usize) {
        let Claim { worker: id, free: resources, named_resources, gpu_ids, .. } = self.workers[worker].claim.clone();
        let capabilities = WorkerCapabilities { named_resources, ..WorkerCapabilities::default() };
        let (id, info, ttl_ms, queues) = (id.into(), Json("{}".into()), Some(86_400_000), Vec::new());
        let registration = WorkerRegistration { id, info, ttl_ms, resources, queues, capabilities, gpu_ids };
        self.replica.accept(Command::Worker(WorkerChange::Register(Box::new(registration))));
    }

    /// Submits copies of a job, and returns the first ID.
    pub fn submit(&mut self, count: usize, task: &Task) -> JobId {
        let submitted = self.replica.submit_all(vec![task.spec.clone(); count]);
        self.tasks.extend(submitted.iter().map(|job| (job.id, task.clone())));
        submitted[0].id
    }

    pub fn now(&self) -> u64 {
        self.replica.now()
    }

    pub fn run_for_s(&mut self, seconds: u64) {
        self.run_until(self.now() + seconds * 1_000, |_| false);
    }

    /// Returns how many seconds pass until a job starts, or `None` if it does not start in time.
    pub fn wait_s(&mut self, job: JobId, patience_s: u64) -> Option<u64> {
        let since = self.now();
        self.run_until(since + patience_s * 1_000, |cluster| cluster.started_at(job).is_some());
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

    /// Returns the claim for a worker's free slots, if there are any.
    pub fn offer(&self, worker: usize) -> Option<Claim> {
        let worker = &self.workers[worker];
        let mut claim = Claim { max: worker.claim.max - worker.runs.len() as u32, ..worker.claim.clone() };
        for run in &worker.runs {
            let needs: Needs = self.tasks[&run.item.job].spec.needs.unwrap_or_default();
            claim.free.iter_mut().for_each(|free| free.take(&needs));
            if let Some(Supply::Devices(free)) = claim.named_resources.0.get_mut(GPU) {
                run.gpus.iter().for_each(|share| free[share.device] -= share.milli);
            }
        }
        (claim.max > 0 && !worker.is_dead).then_some(claim)
    }

    fn run_until(&mut self, end: u64, is_done: impl Fn(&Self) -> bool) {
        self.serve_long_polls();
        while self.now() < end && !is_done(self) {
            let alive = self.workers.iter().filter(|worker| !worker.is_dead);
            let ends = alive.flat_map(|worker| &worker.runs).map(|run| run.ends_at);
            let next = ends.chain(self.replica.next_tick()).fold(end, u64::min);
            self.replica.advance(next - self.now());
            (0..self.workers.len()).for_each(|worker| self.finish_runs(worker));
            self.serve_long_polls();
        }
        // A restart must not change any later decision.
        self.replica.reload();
    }

    fn finish_runs(&mut self, worker: usize) {
        let (now, is_dead) = (self.now(), self.workers[worker].is_dead);
        let ended = self.workers[worker].runs.extract_if(.., |run| run.ends_at <= now && !is_dead);
        let items: Vec<LeaseItem> = ended.map(|run| run.item).collect();
        if !items.is_empty() {
            self.send(worker, items);
        }
    }

    fn serve_long_polls(&mut self) {
        for _ in 0..ATTEMPTS_MAX {
            for effect in std::mem::take(&mut self.replica.effects) {
                if let Effect::Ready { queue } = effect {
                    let serving = self.workers.iter_mut().filter(|it| it.claim.wanted.queues().contains(&queue));
                    serving.for_each(|worker| worker.has_news = true);
                }
            }
            let Some(worker) = self.workers.iter().position(|worker| worker.has_news) else { return };
            self.workers[worker].has_news = false;
            if self.offer(worker).is_some_and(|claim| self.replica.state.forecast().expect(&claim) > 0) {
                self.check_attempt(worker);
            }
        }
        panic!("the claims do not come to rest");
    }

    /// An attempt that the forecast requests must not be a wasted log entry.
    fn check_attempt(&mut self, worker: usize) {
        let reservations = |cluster: &Self| -> Vec<_> {
            cluster.replica.live_jobs().filter_map(|job| Some((job.id, job.reservation()?.clone()))).collect()
        };
        let clocks = self.replica.state.position().clocks;
        let is_exact = self.replica.state.rules().backfilling && clocks == self.replica.clocks;
        let before = (self.starts.len(), reservations(self));
        self.send(worker, Vec::new());
        assert!(!is_exact || before != (self.starts.len(), reservations(self)), "the claim changed nothing");
    }

    fn send(&mut self, worker: usize, items: Vec<LeaseItem>) {
        let mut claim = self.offer(worker).expect("the worker has a free slot");
        let ending: Vec<JobId> = items.iter().map(|item| item.job).collect();
        let contested = self.replica.state.contested_queues(&claim, &ending);
        let is_rival = |offer: &Claim| offer.wanted.queues().iter().any(|queue: &Arc<str>| contested.contains(queue));
        let others = (0..self.workers.len()).filter(|other| *other != worker).filter_map(|other| self.offer(other));
        claim.rivals = others.filter(is_rival).collect();
        let mut supplies = claim.named_resources.clone();
        let CommandResponse::Leases { results, claimed } =
            self.replica.run(Command::Leases { items, claim: Some(claim) })
        else {
            panic!("the lease calls were rejected");
        };
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        self.workers[worker].has_news |= !claimed.is_empty();
        claimed.into_iter().for_each(|grant| self.start(worker, &grant.expect("the claim is valid"), &mut supplies));
    }

    fn start(&mut self, worker: usize, grant: &ClaimGrant, supplies: &mut Supplies) {
        let (Task { spec, run_ms }, at) = (self.tasks[&grant.job].clone(), self.now());
        let named = &self.replica.job(grant.job).lease().expect("the job was granted").gpus;
        let is_named = |at: usize| named.is_empty() || named.contains(&self.workers[worker].claim.gpu_ids[at]);
        let mut devices = supplies.take_gpus_at(&spec.resources, is_named).expect("the job fits its worker");
        let item = LeaseItem { job: grant.job, lease: grant.lease, action: success(None) };
        self.workers[worker].runs.push(Run {
            item,
            ends_at: at + run_ms,
            gpus: devices.remove(GPU).unwrap_or_default(),
        });
        self.starts.push(Start { job: grant.job, at, worker, spec });
    }
}
