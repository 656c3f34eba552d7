//! Explains why a live job is not running.

use std::sync::Arc;

use raftq_types::{
    ids::{JobId, WallMs},
    job::{Job, NotBefore, Suspension, WaitState},
    rate::Rate,
};

use crate::{
    rows::{WorkerRecord, workflow::OpenWait},
    scheduler::placement::{Availability, Fit, Placement},
    state::State,
};

/// A reason why a live job is waiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    Worker(Box<str>),
    /// The job is delayed until [`State::ready_at`].
    Delay,
    RunAt,
    Job(JobId),
    Group(Arc<str>),
    Failed,
    /// A user put the job on hold.
    Held,
    /// The job was suspended because no worker satisfied its needs.
    Unschedulable,
    /// This worker failed to start the job.
    StartFailed(Box<str>),
    QueuePaused,
    AllPaused,
    Limit {
        name: Arc<str>,
        max: u32,
    },
    /// The limit group has reached its rate or is delayed.
    RateLimited {
        name: Arc<str>,
        rate: Option<Rate>,
        until: WallMs,
    },
    /// The next slot in this limit group is reserved for another job.
    LimitSlotReserved(Arc<str>),
    /// This worker is reserving capacity for the job.
    WorkerReserved(Box<str>),
    /// All workers that could run the job are paused.
    WorkerPaused,
    PoolInactive,
    /// The pool does not run this job. A suitable worker may still exist, because workers do not have to register.
    NoWorker,
    NoFittingWorker,
    /// The job has suspended itself, and this wait can resume it.
    Step(OpenWait),
}

/// The maximum number of waits that are listed as reasons.
const WAITS_LISTED_MAX: usize = 10;

impl State {
    /// Returns the reasons why a live job is waiting.
    pub fn wait_reasons(&self, id: JobId) -> Vec<WaitReason> {
        let Some(job) = self.job(id) else { return Vec::new() };
        if let Some(lease) = job.lease() {
            return vec![WaitReason::Worker(lease.holder.worker.clone())];
        }
        match job.wait {
            WaitState { suspension: Some(Suspension::Failed), .. } => vec![WaitReason::Failed],
            WaitState { suspension: Some(Suspension::OnHold), .. } => vec![WaitReason::Held],
            WaitState { suspension: Some(Suspension::Unschedulable), .. } => vec![WaitReason::Unschedulable],
            WaitState { not_before: Some(NotBefore::Cluster(_)), .. } => vec![WaitReason::Delay],
            WaitState { not_before: Some(NotBefore::Wall(_)), .. } => vec![WaitReason::RunAt],
            _ if job.awaits_steps() => {
                self.waits.of_job(id).take(WAITS_LISTED_MAX).map(|(_, wait)| WaitReason::Step(wait.clone())).collect()
            }
            WaitState { blocked: true, .. } => {
                let jobs = self.blocked_by(id).into_iter().map(WaitReason::Job);
                jobs.chain(self.awaited_groups(job).map(WaitReason::Group)).collect()
            }
            _ => self.ready_job_reasons(job),
        }
    }

    fn ready_job_reasons(&self, job: &Job) -> Vec<WaitReason> {
        let is_pool = |worker: &str| self.workers().get(worker).is_some_and(WorkerRecord::is_pool);
        let excluded = job.excluded_workers();
        let excluded = excluded.keys().filter(|worker| self.is_excluded(excluded, worker, is_pool(worker)));
        let mut reasons: Vec<WaitReason> = excluded.cloned().map(WaitReason::StartFailed).collect();
        reasons.extend(self.reserving_worker(job).map(|worker| WaitReason::WorkerReserved(worker.into())));

        if self.is_paused_all() {
            reasons.push(WaitReason::AllPaused);
        } else if self.is_paused(&job.shape.queue) {
            reasons.push(WaitReason::QueuePaused);
        }
        let full = job.limits().iter().filter(|name| self.is_limit_full(name, job));
        reasons.extend(full.map(|name| self.limit_reason(name.clone())));
        reasons.extend(self.worker_reason(job));
        reasons
    }

    fn limit_reason(&self, name: Arc<str>) -> WaitReason {
        let limit = self.limit(&name);
        match (limit.max.filter(|max| limit.running >= *max), limit.blocked_until) {
            (Some(max), _) => WaitReason::Limit { name, max },
            (None, Some(until)) => WaitReason::RateLimited { name, rate: limit.rate, until },
            (None, None) => WaitReason::LimitSlotReserved(name),
        }
    }

    /// Returns why no worker claims the job. An excluded worker is not a reason here, because it is listed separately.
    fn worker_reason(&self, job: &Job) -> Option<WaitReason> {
        let present = || self.placements(job).filter(|placement| placement.availability <= Availability::Paused);
        let has_worker = |fit, availability| {
            present().any(|placement: Placement| (placement.fit, placement.availability) == (fit, availability))
        };
        if has_worker(Fit::Fits, Availability::Active) {
            None
        } else if has_worker(Fit::Fits, Availability::Paused) {
            Some(WaitReason::WorkerPaused)
        } else if self.placements(job).any(|placement| placement.fit == Fit::Excluded)
            || job.wait.placement().awaits_peer
        {
            None
        } else if self.pool_accepts(&job.current_op().kind, &job.shape) && !self.is_pool_on() {
            Some(WaitReason::PoolInactive)
        } else if present().next().is_some() {
            Some(WaitReason::NoFittingWorker)
        } else {
            Some(WaitReason::NoWorker)
        }
    }
}
