//! Read-only queries on the state.
//!
//! Counts are index lengths, and lists traverse indexes in bounded chunks. Finished jobs are stored as rows, which the
//! caller reads directly ([`crate::rows::RowReader`]).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, binary_heap::PeekMut},
    fmt,
    sync::Arc,
};

use raftq_types::{
    ids::{ClusterMs, JobId, Priority, WallMs},
    job::{Dependency, Hold, Job, JobShape, Status},
    needs::LearnedUsage,
    notice::PendingNotices,
    settings::PolicySource,
    settings::{ClusterPolicy, Drain},
};

use crate::{
    query::offers,
    rows::{Counters, WorkerRecord},
    state::{
        State, access::AccessState, indexes::QueueIndex, pauses, schedules::Schedules, totals::TotalsByQueue,
        workers::WorkerOffer,
    },
};

/// A reason why a live job is waiting (`held_by` in the API).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    Worker(Box<str>),
    /// The job is delayed until [`State::ready_at`].
    Delay,
    RunAt,
    Job(JobId),
    Group(Arc<str>),
    Buried,
    /// A user put the job on hold.
    Held,
    /// The job was buried because no worker satisfied its needs.
    Unschedulable,
    /// This worker failed to start the job.
    StartFailed(Box<str>),
    QueuePaused,
    AllPaused,
    Limit {
        name: Arc<str>,
        max: u32,
    },
    /// The next slot in this limit group is reserved for another job.
    LimitSlotReserved(Arc<str>),
    /// This worker is reserving capacity for the job.
    WorkerReserved(Box<str>),
    PoolInactive,
    /// The pool does not run this job. A suitable worker may still exist, because workers do not have to register.
    NoWorker,
    NoFittingWorker,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WaitReason::Worker(worker) => write!(f, "held by worker {worker}"),
            WaitReason::Delay => f.write_str("its delay or back-off is not over"),
            WaitReason::RunAt => f.write_str("its time has not come"),
            WaitReason::Job(id) => write!(f, "waits for job {id}"),
            WaitReason::Group(name) => write!(f, "waits for earlier jobs of group {name}"),
            WaitReason::Buried => f.write_str("buried; kick it to run it again"),
            WaitReason::Held => f.write_str("put aside until it is kicked by its id"),
            WaitReason::Unschedulable => f.write_str("buried until a worker has what it needs"),
            WaitReason::StartFailed(worker) => write!(f, "{worker} could not start it, so it waits for another worker"),
            WaitReason::QueuePaused => f.write_str("its queue is paused"),
            WaitReason::AllPaused => f.write_str("all queues are paused"),
            WaitReason::Limit { name, max } => write!(f, "limit group {name} is full ({max})"),
            WaitReason::LimitSlotReserved(name) => {
                write!(f, "the next place in limit group {name} is kept for a job that has waited longer")
            }
            WaitReason::WorkerReserved(worker) => {
                write!(f, "{worker} takes no other job until it has room for this one")
            }
            WaitReason::PoolInactive => f.write_str("the pool is inactive or of size 0"),
            WaitReason::NoWorker => {
                f.write_str("the pool takes no jobs of its queue and kind, and no worker is known that may")
            }
            WaitReason::NoFittingWorker => f.write_str("no known worker has what it needs"),
        }
    }
}

/// How many buried jobs to examine, and how many to report, for the groups that a job depends on.
const BURIED_EXAMINED_MAX: usize = 10_000;
const BURIED_REPORTED_MAX: usize = 10;

/// A filter for listing live jobs.
#[derive(Clone, Copy, Debug, Default)]
pub struct LiveJobFilter<'a> {
    pub queue: Option<&'a str>,
    pub status: Option<Status>,
}

/// Merges lists that are sorted by `rank`, and returns the first `limit` IDs. Reads one ID ahead in each list.
fn merge_sorted<L: Iterator<Item = JobId>, R: Ord>(
    lists: impl Iterator<Item = L>,
    rank: impl Fn(JobId) -> R,
    limit: usize,
) -> Vec<JobId> {
    let mut lists: Vec<L> = lists.collect();
    let entry = |(at, list): (usize, &mut L)| list.next().map(|id| Reverse((rank(id), id, at)));
    let mut heads: BinaryHeap<_> = lists.iter_mut().enumerate().filter_map(entry).collect();
    let mut ids = Vec::new();
    while ids.len() < limit
        && let Some(mut head) = heads.peek_mut()
    {
        let Reverse((_, id, at)) = *head;
        ids.push(id);
        match entry((at, &mut lists[at])) {
            Some(next) => *head = next,
            None => drop(PeekMut::pop(head)),
        }
    }
    ids
}

impl State {
    /// Returns the tokens and the authentication mode.
    pub fn access(&self) -> &AccessState {
        &self.access
    }

    pub fn job(&self, id: JobId) -> Option<&Job> {
        self.live.get(&id).map(|job| &**job)
    }

    pub fn live_count(&self) -> usize {
        self.live.len()
    }

    /// Live jobs with IDs above `after`, in ascending order.
    pub fn jobs_after(&self, after: JobId) -> impl Iterator<Item = &Job> {
        self.live.range(JobId(after.0.saturating_add(1))..).map(|(_, job)| &**job)
    }

    /// Returns at most `limit` IDs above `after`, in ascending order. The cost is the page size plus one lookup for
    /// each merged queue and status.
    pub fn ids(&self, wanted: LiveJobFilter, after: JobId, limit: usize) -> Vec<JobId> {
        if let LiveJobFilter { queue: None, status: None } = wanted {
            return self.jobs_after(after).take(limit).map(|job| job.id).collect();
        }
        let from = JobId(after.0.saturating_add(1));
        merge_sorted(self.matching_indexes(wanted).map(|(status, index)| index.ids(status, from)), |id| id, limit)
    }

    /// Returns at most `limit` IDs below `end`, newest first. The cost is the same as for [`Self::ids`].
    pub fn ids_before(&self, wanted: LiveJobFilter, end: JobId, limit: usize) -> Vec<JobId> {
        if let LiveJobFilter { queue: None, status: None } = wanted {
            return self.live.range(..end).rev().take(limit).map(|(id, _)| *id).collect();
        }
        merge_sorted(self.matching_indexes(wanted).map(|(status, index)| index.ids_before(status, end)), Reverse, limit)
    }

    /// Returns the status and queue index of each list that the filter selects.
    fn matching_indexes(&self, wanted: LiveJobFilter) -> impl Iterator<Item = (Status, &QueueIndex)> {
        let queue_indexes: Vec<&QueueIndex> = match wanted.queue {
            Some(queue) => self.indexes.queue_index(queue).into_iter().collect(),
            None => self.indexes.queues().map(|(_, queue_index)| queue_index).collect(),
        };
        let statuses =
            Status::ALL.into_iter().filter(move |status| wanted.status.is_none_or(|wanted| wanted == *status));
        statuses.flat_map(move |status| queue_indexes.clone().into_iter().map(move |index| (status, index)))
    }

    /// Returns at most `limit` ready jobs of a queue that sort after `after`, highest priority first.
    pub fn ready_after(&self, queue: &str, after: Option<(Priority, JobId)>, limit: usize) -> Vec<(Priority, JobId)> {
        let mut ready: Vec<(Priority, JobId)> = Vec::new();
        for (_, jobs) in self.indexes.ready(queue) {
            match after {
                Some((priority, id)) => {
                    ready.extend(jobs.iter_from(priority, JobId(id.0.saturating_add(1))).take(limit));
                }
                None => ready.extend(jobs.iter().take(limit)),
            }
        }
        ready.sort_unstable();
        ready.truncate(limit);
        ready
    }

    /// Queues with live jobs, and their counts in the order of [`Status::ALL`].
    pub fn queues(&self) -> impl Iterator<Item = (&Arc<str>, [usize; Status::ALL.len()])> {
        self.indexes.queues().map(|(name, queue_index)| (name, Status::ALL.map(|status| queue_index.count(status))))
    }

    /// How many jobs of a queue are ready to be claimed.
    pub fn ready_count(&self, queue: &str) -> usize {
        self.indexes.queue_index(queue).map_or(0, |queue_index| queue_index.count(Status::Queued))
    }

    /// Returns whether this worker is throttled, or is excluded from some ready jobs of the queue
    /// ([`crate::commands::placement::start_failure`]).
    pub fn is_worker_restricted(&self, worker: &str, queue: &str) -> bool {
        let rests = self.workers.failure_streak(worker).is_some_and(|trouble| trouble.rests_until > ClusterMs(0));
        rests || self.indexes.ready(queue).any(|((.., unable), _)| unable.contains(worker))
    }

    /// Live jobs of each status, over all queues.
    pub fn status_counts(&self) -> [usize; Status::ALL.len()] {
        let mut counts = [0; Status::ALL.len()];
        for (_, of_queue) in self.queues() {
            counts.iter_mut().zip(of_queue).for_each(|(count, more)| *count += more);
        }
        counts
    }

    /// Returns the number of failed live jobs in all queues. Buried jobs that are on hold or wait for a larger worker
    /// are not included.
    pub fn failed_count(&self) -> usize {
        self.indexes
            .queues()
            .map(|(_, queue_index)| queue_index.count(Status::Buried) - queue_index.on_hold_count())
            .sum()
    }

    /// How many live jobs of a queue are buried and have not failed.
    pub fn on_hold_count(&self, queue: &str) -> usize {
        self.indexes.queue_index(queue).map_or(0, |queue_index| queue_index.on_hold_count())
    }

    /// Returns one buried job for each kind and shape that no worker is large enough to run.
    pub fn unschedulable_examples(&self) -> impl Iterator<Item = JobId> {
        self.indexes.unschedulable().filter_map(|(_, jobs)| jobs.first()).map(|(_, id)| id)
    }

    /// Returns the jobs that currently block this job.
    pub fn blocked_by(&self, id: JobId) -> Vec<JobId> {
        let Some(job) = self.job(id).filter(|job| job.status() == Status::Blocked) else { return Vec::new() };
        let current = job.current();
        let open = self.dependencies.for_job(id).iter().filter(|dep| dep.op as usize == current && dep.is_pending());
        open.filter(|dep| dep.group_position().is_none()).map(|dep| dep.on).collect()
    }

    /// Returns the groups that currently block this job.
    fn awaited_groups(&self, job: &Job) -> impl Iterator<Item = WaitReason> {
        let current = job.current() as u32;
        let open = self.dependencies.for_job(job.id).iter().filter(move |dep| dep.op == current && dep.is_pending());
        let group = move |dep: &Dependency| {
            self.dependencies.groups.awaited_group(job.id, dep.group_position()?).cloned().map(WaitReason::Group)
        };
        open.filter_map(group)
    }

    /// Returns the first few buried jobs in the groups that this job depends on. The job stays blocked while they are
    /// buried.
    pub fn buried_in_awaited_groups(&self, id: JobId) -> Vec<JobId> {
        let Some(job) = self.job(id).filter(|job| job.status() == Status::Blocked) else { return Vec::new() };
        let groups = self
            .awaited_groups(job)
            .filter_map(|held| if let WaitReason::Group(name) = held { Some(name) } else { None });
        let groups: Vec<Arc<str>> = groups.collect();
        if groups.is_empty() {
            return Vec::new();
        }
        let buried =
            self.ids(LiveJobFilter { queue: None, status: Some(Status::Buried) }, JobId(0), BURIED_EXAMINED_MAX);
        let is_awaited = |other: &JobId| groups.iter().any(|group| self.dependencies.groups.contains(group, *other));
        buried.into_iter().take_while(|other| *other < id).filter(is_awaited).take(BURIED_REPORTED_MAX).collect()
    }

    /// Every dependency of a live job, with the outcomes known so far.
    pub fn dependencies(&self, id: JobId) -> &[Dependency] {
        self.dependencies.for_job(id)
    }

    /// Returns the lowest ID among the live jobs that depend on this job.
    pub fn oldest_dependent(&self, id: JobId) -> Option<JobId> {
        self.dependencies.dependents_of(id).next()
    }

    /// Returns whether a live job depends on this job.
    pub fn has_dependents(&self, id: JobId) -> bool {
        self.dependencies.dependents_of(id).next().is_some()
    }

    /// Returns the reasons why a live job is waiting.
    pub fn wait_reasons(&self, id: JobId) -> Vec<WaitReason> {
        let Some(job) = self.job(id) else { return Vec::new() };
        if let Some(lease) = job.lease() {
            return vec![WaitReason::Worker(lease.holder.worker.clone())];
        }
        match &job.hold {
            Hold::None => self.obstacles(job),
            Hold::Elsewhere(elsewhere) => {
                let unable = elsewhere.unable.iter().cloned().map(WaitReason::StartFailed);
                unable.chain(self.obstacles(job)).collect()
            }
            Hold::Next(next) => {
                next.worker.clone().map(WaitReason::WorkerReserved).into_iter().chain(self.obstacles(job)).collect()
            }
            Hold::Delayed(_) => vec![WaitReason::Delay],
            Hold::RunAt(_) => vec![WaitReason::RunAt],
            Hold::Blocked => {
                self.blocked_by(id).into_iter().map(WaitReason::Job).chain(self.awaited_groups(job)).collect()
            }
            Hold::Buried => vec![WaitReason::Buried],
            Hold::Aside => vec![WaitReason::Held],
            Hold::Unserved => vec![WaitReason::Unschedulable],
        }
    }

    /// Returns when a delayed job will be queued, relative to the last entry's wall clock. Delays use the cluster
    /// clock, so this time slips while there is no leader.
    pub fn ready_at(&self, id: JobId) -> Option<WallMs> {
        match self.job(id)?.hold {
            Hold::Delayed(until) => Some(self.to_wall_time(until)),
            Hold::RunAt(at) => Some(at),
            Hold::None
            | Hold::Elsewhere(_)
            | Hold::Next(_)
            | Hold::Blocked
            | Hold::Buried
            | Hold::Aside
            | Hold::Unserved => None,
        }
    }

    /// Returns the wall-clock time at which the worker last claimed the job or renewed its lease. Returns `None` for
    /// the pool, whose leases do not expire while its node is the leader.
    pub fn last_heartbeat_at(&self, job: &Job) -> Option<WallMs> {
        let lease = job.lease().filter(|lease| lease.holder.leader_term.is_none())?;
        let now = self.position().clocks;
        let silent_ms = (now.cluster.0 + lease.length_ms).saturating_sub(lease.deadline?.0);
        Some(WallMs(now.wall.0.saturating_sub(silent_ms)))
    }

    fn obstacles(&self, job: &Job) -> Vec<WaitReason> {
        let mut obstacles = Vec::new();
        if self.is_paused_all() {
            obstacles.push(WaitReason::AllPaused);
        } else if self.is_paused(&job.shape.queue) {
            obstacles.push(WaitReason::QueuePaused);
        }
        for name in job.limits().iter().filter(|name| self.is_limit_full(name, job.id)) {
            let (name, max) = (name.clone(), self.limits[name]);
            obstacles.push(if self.free_limit_slots(&name) == Some(0) {
                WaitReason::Limit { name, max }
            } else {
                WaitReason::LimitSlotReserved(name)
            });
        }
        obstacles.extend(self.worker_wait_reason(job));
        obstacles
    }

    /// Returns the shape's first limit group that has no slot for this job.
    pub fn first_full_limit<'a>(&self, shape: &'a JobShape, id: JobId) -> Option<&'a Arc<str>> {
        shape.limits.iter().find(|limit| self.is_limit_full(limit, id))
    }

    /// Returns how many more jobs of a limit group can run, or `None` if the group has no limit.
    pub(super) fn free_limit_slots(&self, limit: &str) -> Option<u32> {
        Some(self.limits.get(limit)?.saturating_sub(self.indexes.running(limit)))
    }

    /// Returns whether a limit group has no slot for this job. A slot that is reserved for another job is unavailable,
    /// unless that job's queue is paused.
    pub fn is_limit_full(&self, limit: &str, id: JobId) -> bool {
        let Some(places) = self.free_limit_slots(limit) else { return false };
        let others = self.indexes.reserved_for(limit).filter(|other| *other != id);
        let kept = others.filter(|other| !self.is_paused(&self.live[other].shape.queue)).count();
        kept as u64 >= u64::from(places)
    }

    fn worker_wait_reason(&self, job: &Job) -> Option<WaitReason> {
        let is_for_pool = offers::pool_accepts(self, &job.current_op().kind, &job.shape);
        let pool_works = self.pool.active && self.pool.size > 0;
        let pool_is_known = self.workers.offers().any(|offer| offer.is_pool);
        let needs = self.needs(&job.shape);
        let fits = |offer: &WorkerOffer| offer.resources.is_none_or(|free| free.fits(&needs));
        let by_pool = is_for_pool && pool_works;
        let offers = || offers::for_shape(self, &job.current_op().kind, &job.shape, by_pool);
        if by_pool && !pool_is_known || offers().any(fits) {
            return None;
        }
        let is_anybody_known = offers().next().is_some();
        Some(match is_for_pool && !pool_works {
            true => WaitReason::PoolInactive,
            false if is_anybody_known => WaitReason::NoFittingWorker,
            false => WaitReason::NoWorker,
        })
    }

    /// Jobs that a worker holds.
    pub fn jobs_leased_by(&self, worker: &str) -> impl Iterator<Item = JobId> {
        self.indexes.held_by(worker)
    }

    /// The live job with this unique key.
    pub fn job_with_unique_key(&self, key: &str) -> Option<JobId> {
        self.indexes.job_with_unique_key(key)
    }

    /// How many jobs the pool holds. Only its leases have no deadline.
    pub fn pool_running(&self) -> usize {
        self.indexes.pool_jobs().len()
    }

    pub fn drain(&self) -> &Drain {
        &self.drain
    }

    pub fn settings(&self) -> &ClusterPolicy {
        &self.settings
    }

    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns the number of finished jobs that are not archived.
    pub fn ended_count(&self) -> u64 {
        self.ended_index.finished_count()
    }

    /// Returns whether this queue is paused, either individually or by a global pause.
    pub fn is_paused(&self, queue: &str) -> bool {
        !self.paused.all().is_empty() && (self.paused.contains(pauses::ALL_QUEUES_KEY) || self.paused.contains(queue))
    }

    /// Whether all queues are paused together.
    pub fn is_paused_all(&self) -> bool {
        self.paused.contains(pauses::ALL_QUEUES_KEY)
    }

    /// Queues that are paused by name.
    pub fn paused_queues(&self) -> impl Iterator<Item = &Arc<str>> {
        self.paused.all().keys().filter(|name| !name.is_empty())
    }

    /// Returns when the queue's timed pause expires, relative to the last entry's wall clock as in [`Self::ready_at`].
    /// The empty name selects the global pause.
    pub fn pause_end(&self, queue: &str) -> Option<WallMs> {
        self.paused.expires_at(queue).map(|end| self.to_wall_time(end))
    }

    /// Converts a future cluster time to wall-clock time, assuming that the cluster has a leader until then.
    fn to_wall_time(&self, at: ClusterMs) -> WallMs {
        let now = self.position().clocks;
        WallMs(now.wall.0.saturating_add(at.0.saturating_sub(now.cluster.0)))
    }

    /// Limit groups that exist or are in use: the limit, and how many jobs run.
    pub fn limits(&self) -> BTreeMap<&Arc<str>, (Option<u32>, u32)> {
        let in_use = self.indexes.limits_in_use().map(|(name, running)| (name, (None, running)));
        let mut limits: BTreeMap<_, _> = in_use.collect();
        for (name, max) in &self.limits {
            limits.entry(name).or_default().0 = Some(*max);
        }
        limits
    }

    pub fn workers(&self) -> &BTreeMap<Arc<str>, WorkerRecord> {
        self.workers.all()
    }

    /// The user whose token has registered this worker.
    pub fn worker_owner(&self, worker: &str) -> Option<&str> {
        self.workers.owner(worker)
    }

    pub fn totals(&self) -> &TotalsByQueue {
        &self.totals
    }

    /// Returns the default command that runs when a job fails. A job can override the command.
    pub fn failure_command(&self) -> Option<&Arc<str>> {
        self.failure_command.as_ref()
    }

    /// Returns the failures whose command has not been submitted yet, oldest first.
    pub fn notices(&self) -> &PendingNotices {
        &self.notices
    }

    pub fn schedules(&self) -> &Schedules {
        &self.schedules
    }

    /// Returns the learned needs of each resource group, including groups without runs.
    pub fn learned(&self) -> &BTreeMap<Arc<str>, LearnedUsage> {
        &self.learned
    }

    /// Returns the number of idempotency names in use.
    pub fn idempotency_name_count(&self) -> usize {
        self.keys.name_count() + self.single_keys.name_count()
    }
}

impl PolicySource for State {
    fn settings(&self) -> &ClusterPolicy {
        State::settings(self)
    }

    fn pool_timeout_ms(&self) -> u64 {
        self.pool().timeout_ms
    }

    fn failure_command(&self) -> Option<&Arc<str>> {
        State::failure_command(self)
    }
}
