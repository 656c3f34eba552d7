//! Read-only queries on the state.
//!
//! Counts are index lengths, and lists traverse indexes in bounded chunks. Finished jobs are stored as rows, which the
//! caller reads directly ([`crate::rows::RowReader`]).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, binary_heap::PeekMut},
    sync::Arc,
};

use raftq_types::{
    ids::{ClusterMs, JobId, Priority, WallMs},
    job::{Dependency, Job, NotBefore, Status},
    needs::LearnedUsage,
    notice::PendingNotices,
    settings::PolicySource,
    settings::{ClusterPolicy, Drain},
};

use crate::{
    migrate::replay,
    query::read_budget,
    rows::{Counters, StartFailureStreak, WorkerRecord},
    state::{State, access::AccessState, indexes::QueueIndex, pauses, schedules::Schedules, totals::TotalsByQueue},
};

/// How many suspended jobs to examine, and how many to report, for the groups that a job depends on.
const SUSPENDED_EXAMINED_MAX: usize = 10_000;
const SUSPENDED_REPORTED_MAX: usize = 10;

/// A filter for listing live jobs.
#[derive(Clone, Copy, Debug, Default)]
pub struct LiveJobFilter<'a> {
    pub queue: Option<&'a str>,
    pub status: Option<Status>,
}

/// Merges lists that are sorted by `rank`, and returns the first `limit` items. Reads one item ahead in each list.
fn merge_sorted<T: Copy + Ord, L: Iterator<Item = T>, R: Ord>(
    lists: impl Iterator<Item = L>,
    rank: impl Fn(T) -> R,
    limit: usize,
) -> Vec<T> {
    let mut lists: Vec<L> = lists.collect();
    let entry = |(at, list): (usize, &mut L)| list.next().map(|item| Reverse((rank(item), item, at)));
    let mut heads: BinaryHeap<_> = lists.iter_mut().enumerate().filter_map(entry).collect();

    let mut merged = Vec::new();
    while merged.len() < limit
        && let Some(mut head) = heads.peek_mut()
    {
        let Reverse((_, item, at)) = *head;
        merged.push(item);
        match entry((at, &mut lists[at])) {
            Some(next) => *head = next,
            None => drop(PeekMut::pop(head)),
        }
    }

    read_budget::charge(merged.len() as u64 * read_budget::EDGE);
    merged
}

impl State {
    /// Returns the tokens and the authentication mode.
    pub fn access(&self) -> &AccessState {
        &self.access
    }

    pub fn job(&self, id: JobId) -> Option<&Job> {
        read_budget::charge(read_budget::JOB);
        self.live.get(&id).map(|job| &**job)
    }

    pub fn live_count(&self) -> usize {
        self.live.len()
    }

    /// Live jobs with IDs above `after`, in ascending order.
    pub fn jobs_after(&self, after: JobId) -> impl Iterator<Item = &Job> {
        self.live
            .range(JobId(after.0.saturating_add(1))..)
            .map(|(_, job)| &**job)
            .inspect(|_| read_budget::charge(read_budget::EDGE))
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
        let queue_indexes = self.queue_indexes(wanted.queue);
        let statuses =
            Status::ALL.into_iter().filter(move |status| wanted.status.is_none_or(|wanted| wanted == *status));
        statuses.flat_map(move |status| queue_indexes.clone().into_iter().map(move |index| (status, index)))
    }

    /// Returns the index of one queue, or the indexes of all queues.
    fn queue_indexes(&self, queue: Option<&str>) -> Vec<&QueueIndex> {
        match queue {
            Some(queue) => self.indexes.queue_index(queue).into_iter().collect(),
            None => self.indexes.queues().map(|(_, queue_index)| queue_index).collect(),
        }
    }

    /// Returns at most `limit` ready jobs of one queue or all queues that sort after `after`, highest priority first.
    /// The cost is the page size plus one lookup for each merged class.
    pub fn ready_after(
        &self,
        queue: Option<&str>,
        after: Option<(Priority, JobId)>,
        limit: usize,
    ) -> Vec<(Priority, JobId)> {
        let (priority, from) =
            after.map_or((Priority(i64::MIN), JobId(0)), |(priority, id)| (priority, JobId(id.0.saturating_add(1))));
        let classes = self.queue_indexes(queue).into_iter().flat_map(|queue_index| queue_index.ready().values());
        merge_sorted(classes.map(|jobs| jobs.iter_from(priority, from)), |position| position, limit)
    }

    /// Queues with live jobs, and their counts in the order of [`Status::ALL`].
    pub fn queues(&self) -> impl Iterator<Item = (&Arc<str>, [usize; Status::ALL.len()])> {
        self.indexes.queues().map(|(name, queue_index)| (name, Status::ALL.map(|status| queue_index.count(status))))
    }

    /// How many jobs of a queue are ready to be claimed.
    pub fn ready_count(&self, queue: &str) -> usize {
        self.indexes.queue_index(queue).map_or(0, |queue_index| queue_index.count(Status::Queued))
    }

    /// Live jobs of each status, over all queues.
    pub fn status_counts(&self) -> [usize; Status::ALL.len()] {
        let mut counts = [0; Status::ALL.len()];
        for (_, of_queue) in self.queues() {
            counts.iter_mut().zip(of_queue).for_each(|(count, more)| *count += more);
        }
        counts
    }

    /// Returns the number of failed live jobs in all queues. Suspended jobs that are on hold or wait for a larger
    /// worker are not included.
    pub fn failed_count(&self) -> usize {
        self.indexes
            .queues()
            .map(|(_, queue_index)| queue_index.count(Status::Suspended) - queue_index.on_hold_count())
            .sum()
    }

    /// How many live jobs of a queue are suspended and have not failed.
    pub fn on_hold_count(&self, queue: &str) -> usize {
        self.indexes.queue_index(queue).map_or(0, |queue_index| queue_index.on_hold_count())
    }

    /// Returns one suspended job for each kind and shape that no worker is large enough to run.
    pub fn unschedulable_examples(&self) -> impl Iterator<Item = JobId> {
        self.indexes.unschedulable().filter_map(|(_, jobs)| jobs.first()).map(|(_, id)| id)
    }

    /// Returns one ready job for each kind and shape that requests a GPU.
    pub fn ready_gpu_examples(&self) -> impl Iterator<Item = JobId> {
        let classes = self.indexes.queues().flat_map(|(_, queue)| queue.ready());
        let with_gpus = classes.filter(|(class, _)| class.shape.resources.contains_key(raftq_types::resources::GPU));
        with_gpus.filter_map(|(_, jobs)| jobs.first()).map(|(_, id)| id)
    }

    /// Returns the jobs that currently block this job.
    pub fn blocked_by(&self, id: JobId) -> Vec<JobId> {
        let Some(job) = self.job(id).filter(|job| job.status() == Status::Blocked) else { return Vec::new() };
        let current = job.current();
        let open = self.dependencies.for_job(id).iter().filter(|dep| dep.op as usize == current && dep.is_pending());
        open.filter(|dep| dep.group_position().is_none()).map(|dep| dep.on).collect()
    }

    /// Returns the groups that currently block this job.
    pub(super) fn awaited_groups(&self, job: &Job) -> impl Iterator<Item = Arc<str>> {
        let current = job.current() as u32;
        let open = self.dependencies.for_job(job.id).iter().filter(move |dep| dep.op == current && dep.is_pending());
        let group = move |dep: &Dependency| self.dependencies.awaited_group(job.id, dep.group_position()?).cloned();
        open.filter_map(group)
    }

    /// Returns the first few suspended jobs in the groups that this job depends on. The job stays blocked while they
    /// are suspended.
    pub fn suspended_in_awaited_groups(&self, id: JobId) -> Vec<JobId> {
        let Some(job) = self.job(id).filter(|job| job.status() == Status::Blocked) else { return Vec::new() };
        if self.awaited_groups(job).next().is_none() {
            return Vec::new();
        }
        let suspended =
            self.ids(LiveJobFilter { queue: None, status: Some(Status::Suspended) }, JobId(0), SUSPENDED_EXAMINED_MAX);
        let current = self.dependencies.for_job(id).iter().filter(|dep| dep.op as usize == job.current());
        let positions: Vec<u32> = current.filter_map(Dependency::group_position).collect();
        let is_awaited = |other: &JobId| positions.iter().any(|at| self.awaits_member(id, *at, *other));
        suspended.into_iter().filter(is_awaited).take(SUSPENDED_REPORTED_MAX).collect()
    }

    /// Returns whether there are more suspended jobs than [`Self::suspended_in_awaited_groups`] examines.
    pub fn is_suspended_search_partial(&self) -> bool {
        let suspended = LiveJobFilter { queue: None, status: Some(Status::Suspended) };
        self.ids(suspended, JobId(0), SUSPENDED_EXAMINED_MAX + 1).len() > SUSPENDED_EXAMINED_MAX
    }

    /// Every dependency of a live job, with the outcomes known so far.
    pub fn dependencies(&self, id: JobId) -> &[Dependency] {
        self.dependencies.for_job(id)
    }

    /// Returns the lowest ID among the live jobs that depend on this job.
    pub fn oldest_dependent(&self, id: JobId) -> Option<JobId> {
        self.dependencies.dependents_of(id).next()
    }

    /// Returns the live jobs that still wait for this job by ID.
    pub fn dependents(&self, id: JobId) -> impl Iterator<Item = JobId> {
        self.dependencies.dependents_of(id).inspect(|_| read_budget::charge(read_budget::EDGE))
    }

    /// Returns whether a live job depends on this job.
    pub fn has_dependents(&self, id: JobId) -> bool {
        self.dependencies.dependents_of(id).next().is_some()
    }

    /// Returns when a delayed job will be queued, relative to the last entry's wall clock. Delays use the cluster
    /// clock, so this time slips while there is no leader.
    pub fn ready_at(&self, id: JobId) -> Option<WallMs> {
        match self.job(id)?.wait.not_before? {
            NotBefore::Cluster(until) => Some(self.to_wall_time(until)),
            NotBefore::Wall(at) => Some(at),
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

    /// Returns whether the search index ([`crate::rows::search`]) includes every job.
    pub fn is_search_index_complete(&self) -> bool {
        self.upgrade.is_some_and(|progress| progress.next_to_index.is_none())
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
    pub fn to_wall_time(&self, at: ClusterMs) -> WallMs {
        let now = self.position().clocks;
        WallMs(now.wall.0.saturating_add(at.0.saturating_sub(now.cluster.0)))
    }

    pub fn is_fair(&self, queue: &str) -> bool {
        self.turns.is_fair(queue)
    }

    pub fn fair_queues(&self) -> impl Iterator<Item = &Arc<str>> {
        self.turns.fair_queues().iter()
    }

    pub fn paused_workers(&self) -> impl Iterator<Item = &Arc<str>> {
        self.paused_workers.iter()
    }

    /// Returns the start failures that make a worker unhealthy.
    pub fn unhealthy<'a>(&self, worker: &'a WorkerRecord) -> Option<&'a StartFailureStreak> {
        let min = if self.rules().lasting_exclusions { 1 } else { replay::placement::UNHEALTHY_STREAK_MIN };
        worker.more.failure_streak.as_deref().filter(|streak| streak.jobs >= min)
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
