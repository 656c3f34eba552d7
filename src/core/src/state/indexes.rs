//! Indexes over the live jobs: claim order, deadlines and lease holders. Only this file modifies the indexes.
//!
//! The indexes are a function of the live jobs, and [`crate::state::invariants`] recomputes them for comparison.
//! A job is removed before each change and reinserted afterward, so no change can miss an index.
//!
//! Ready jobs are grouped into classes, which [`crate::state::ready`] orders for claims.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use raftq_types::{
    id_bitmap::{JobIdSet, PriorityJobSet},
    ids::{ClusterMs, JobId, Priority, WallMs},
    job::{CapacityReservation, ExcludedWorkers, Job, JobShape, JobState, LeaseOwner, NotBefore, StateCounts, Status},
};

/// Jobs that no claim can distinguish. A worker that can claim one ready job of a class can claim all of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobClass {
    pub kind: Arc<str>,
    pub shape: Arc<JobShape>,
    pub excluded: ExcludedWorkers,
}

impl JobClass {
    pub fn of(job: &Job) -> Self {
        Self { kind: job.current_op().kind.clone(), shape: job.shape.clone(), excluded: job.excluded_workers().clone() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobIndexes {
    queues: BTreeMap<Arc<str>, QueueIndex>,
    /// Lease deadlines and delays.
    due: BTreeSet<(ClusterMs, JobId)>,
    run_at: BTreeSet<(WallMs, JobId)>,
    /// Leases without a deadline, which belong to the current pool.
    pool: BTreeSet<JobId>,
    /// Leased jobs by holder. A few holders have many jobs, so each holder is compared once instead of once per job.
    held: BTreeMap<Arc<LeaseOwner>, BTreeSet<JobId>>,
    limits: LimitUsageMap,
    /// Jobs by unique key. The newest job owns the key, and older jobs failed before it was submitted.
    unique: BTreeSet<(Arc<str>, JobId)>,
    /// Workers that reserve capacity for a job.
    reservations: BTreeSet<(Box<str>, JobId)>,
    /// Buried jobs that are requeued once a worker has the resources that they request.
    unserved: BTreeMap<JobClass, PriorityJobSet>,
    /// The number of live jobs that exclude a worker.
    with_exclusions: usize,
    /// The classes whose first job has changed, and the limit groups whose free slots may have changed, since the last
    /// call of [`Self::take_changed`].
    changed_classes: BTreeSet<JobClass>,
    changed_limits: BTreeSet<Arc<str>>,
}

/// One queue's live jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueIndex {
    by_status: BTreeMap<Status, JobIdSet>,
    ready: BTreeMap<JobClass, PriorityJobSet>,
    /// The failed jobs that wait for a retry, by the time of their last change.
    pub failed: BTreeSet<(WallMs, JobId)>,
    pub states: StateCounts,
}

/// The usage of a limit group. Each active lease occupies one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LimitUsage {
    held: PriorityJobSet,
    /// Ready jobs for which a slot is reserved.
    reserved_for: BTreeSet<JobId>,
    /// Queues with ready jobs in this group, and the number of their shapes. Claims on these queues are woken when the
    /// group has a free slot.
    waiting: BTreeMap<Arc<str>, u32>,
}

impl LimitUsage {
    fn running(&self) -> u32 {
        u32::try_from(self.held.len()).unwrap_or(u32::MAX)
    }

    fn is_empty(&self) -> bool {
        self.held.is_empty() && self.reserved_for.is_empty() && self.waiting.is_empty()
    }
}

impl JobIndexes {
    pub fn insert(&mut self, job: &Job) {
        let status = job.status();
        let queue_index = entry(&mut self.queues, &job.shape.queue);
        queue_index.by_status.entry(status).or_default().insert(job.id);
        self.with_exclusions += usize::from(!job.excluded_workers().is_empty());
        queue_index.states[job.state_with(status)] += 1;
        if job.awaits_retry() {
            queue_index.failed.insert((job.changed_at, job.id));
        }
        match status {
            Status::Queued => self.changed_classes.extend(queue_index.insert_ready(job, &mut self.limits)),
            Status::Reserved | Status::Running | Status::Canceling => self.insert_held(job),
            Status::Delayed | Status::Blocked | Status::Buried => {}
            Status::Success | Status::Error | Status::Canceled => panic!("job {} is final and not live", job.id),
        }
        if let Some(due) = job.due() {
            self.due.insert((due, job.id));
        }
        if let (Status::Delayed, Some(NotBefore::Wall(at))) = (status, &job.wait.not_before) {
            self.run_at.insert((*at, job.id));
        }
        if let Some(unique) = &job.extras().unique {
            self.unique.insert((unique.clone(), job.id));
        }
        if let Some(next) = job.reservation() {
            self.reservations.extend(next.worker.clone().map(|worker| (worker, job.id)));
            for limit in job.limits() {
                entry(&mut self.limits, limit).reserved_for.insert(job.id);
            }
        }
        if job.is_unschedulable() {
            self.unserved.entry(JobClass::of(job)).or_default().insert(job.priority(), job.id);
        }
    }

    pub fn remove(&mut self, job: &Job) {
        let status = job.status();
        let queue_index = self.queues.get_mut(&job.shape.queue).expect("the queue of a live job has an index");
        queue_index.remove(job, status);
        self.with_exclusions -= usize::from(!job.excluded_workers().is_empty());
        let queue_is_empty = queue_index.by_status.is_empty();
        match status {
            Status::Queued => self.changed_classes.extend(queue_index.remove_ready(job, &mut self.limits)),
            Status::Reserved | Status::Running | Status::Canceling => self.remove_held(job),
            Status::Delayed | Status::Blocked | Status::Buried => {}
            Status::Success | Status::Error | Status::Canceled => panic!("job {} is final and not live", job.id),
        }
        if queue_is_empty {
            self.queues.remove(&job.shape.queue);
        }
        if let Some(due) = job.due() {
            self.due.remove(&(due, job.id));
        }
        if let (Status::Delayed, Some(NotBefore::Wall(at))) = (status, &job.wait.not_before) {
            self.run_at.remove(&(*at, job.id));
        }
        if let Some(unique) = &job.extras().unique {
            self.unique.remove(&(unique.clone(), job.id));
        }
        if let Some(next) = job.reservation() {
            self.remove_reservation(job, next);
        }
        if job.is_unschedulable() {
            self.remove_unschedulable(job);
        }
    }

    fn remove_reservation(&mut self, job: &Job, next: &CapacityReservation) {
        if let Some(worker) = &next.worker {
            self.reservations.remove(&(worker.clone(), job.id));
        }
        for limit in job.limits() {
            let used = self.limits.get_mut(limit).expect("the limits of such a job know it");
            used.reserved_for.remove(&job.id);
            if used.is_empty() {
                self.limits.remove(limit);
            }
        }
    }

    fn remove_unschedulable(&mut self, job: &Job) {
        let key = JobClass::of(job);
        let jobs = self.unserved.get_mut(&key).expect("a job without a worker is in the set of its shape");
        jobs.remove(job.priority(), job.id);
        if jobs.is_empty() {
            self.unserved.remove(&key);
        }
    }

    fn insert_held(&mut self, job: &Job) {
        let lease = job.lease().expect("these statuses have a lease");
        self.held.entry(Arc::clone(&lease.holder)).or_default().insert(job.id);
        if lease.deadline.is_none() {
            self.pool.insert(job.id);
        }
        for limit in job.limits() {
            entry(&mut self.limits, limit).held.insert(job.priority(), job.id);
            self.mark_limit_changed(limit);
        }
    }

    fn remove_held(&mut self, job: &Job) {
        let lease = job.lease().expect("these statuses have a lease");
        let held = self.held.get_mut(&lease.holder).expect("the holder of a lease is in the index");
        held.remove(&job.id);
        if held.is_empty() {
            self.held.remove(&lease.holder);
        }
        if lease.deadline.is_none() {
            self.pool.remove(&job.id);
        }
        for limit in job.limits() {
            self.mark_limit_changed(limit);
            let used = self.limits.get_mut(limit).expect("the limits of a held job count it");
            used.held.remove(job.priority(), job.id);
            if used.is_empty() {
                self.limits.remove(limit);
            }
        }
    }

    pub fn mark_limit_changed(&mut self, limit: &Arc<str>) {
        self.changed_limits.insert(limit.clone());
    }

    /// Returns the classes and limit groups that the ready index must update.
    pub fn take_changed(&mut self) -> (BTreeSet<JobClass>, BTreeSet<Arc<str>>) {
        (std::mem::take(&mut self.changed_classes), std::mem::take(&mut self.changed_limits))
    }

    pub fn has_exclusions(&self) -> bool {
        self.with_exclusions > 0
    }

    /// Returns the ready jobs in the class of this job.
    pub fn class_of(&self, job: &Job) -> Option<&PriorityJobSet> {
        self.queues.get(&job.shape.queue)?.ready.get(&JobClass::of(job))
    }

    /// The queue's ready classes.
    pub fn ready(&self, queue: &str) -> impl Iterator<Item = (&JobClass, &PriorityJobSet)> {
        self.queues.get(queue).into_iter().flat_map(|queue_index| &queue_index.ready)
    }

    /// Returns the highest-priority ready job with this key that satisfies `is_free`.
    pub fn first_ready(&self, key: &JobClass, is_free: impl Fn(JobId) -> bool) -> Option<(Priority, JobId)> {
        let ready = self.queues.get(&key.shape.queue)?.ready.get(key)?;
        ready.first().filter(|(_, id)| is_free(*id)).or_else(|| ready.iter().find(|(_, id)| is_free(*id)))
    }

    /// Returns the unschedulable jobs by kind and shape.
    pub fn unschedulable(&self) -> impl Iterator<Item = (&JobClass, &PriorityJobSet)> {
        self.unserved.iter()
    }

    pub fn running(&self, limit: &str) -> u32 {
        self.limits.get(limit).map_or(0, LimitUsage::running)
    }

    /// Returns the jobs that occupy a slot in this limit group.
    pub fn limit_holders(&self, limit: &str) -> impl Iterator<Item = JobId> {
        self.limits.get(limit).into_iter().flat_map(|used| used.held.iter()).map(|(_, id)| id)
    }

    /// Returns the jobs that occupy a slot in this limit group and follow the given position in claim order.
    pub fn lower_priority_holders(
        &self,
        limit: &str,
        (priority, id): (Priority, JobId),
    ) -> impl Iterator<Item = JobId> {
        let held = self.limits.get(limit).map(|used| &used.held);
        let behind = JobId(id.0.saturating_add(1));
        held.into_iter().flat_map(move |held| held.iter_from(priority, behind)).map(|(_, id)| id)
    }

    /// Returns the ready jobs for which a slot in this limit group is reserved.
    pub fn reserved_for(&self, limit: &str) -> impl Iterator<Item = JobId> {
        self.limits.get(limit).into_iter().flat_map(|used| &used.reserved_for).copied()
    }

    /// Returns the jobs for which this worker reserves capacity.
    pub fn reservations_on(&self, worker: &str) -> impl Iterator<Item = JobId> {
        let from = (!self.reservations.is_empty()).then(|| self.reservations.range((worker.into(), JobId(0))..));
        from.into_iter().flatten().take_while(move |(of, _)| **of == *worker).map(|(_, id)| *id)
    }

    /// Limit groups that live jobs use.
    pub fn limits_in_use(&self) -> impl Iterator<Item = &Arc<str>> {
        self.limits.keys()
    }

    pub fn limits_in_use_after(&self, after: &str) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        self.limits.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)).map(|(name, _)| name)
    }

    /// Returns the queues whose ready jobs wait for a slot in `limit`.
    pub fn waiting_for(&self, limit: &str) -> impl Iterator<Item = &Arc<str>> {
        self.limits.get(limit).into_iter().flat_map(|used| used.waiting.keys())
    }

    pub fn job_with_unique_key(&self, key: &str) -> Option<JobId> {
        let key: Arc<str> = key.into();
        self.unique.range((key.clone(), JobId(0))..=(key, JobId(u64::MAX))).next_back().map(|(_, id)| *id)
    }

    /// The earliest lease deadline or delay.
    pub fn first_due(&self) -> Option<(ClusterMs, JobId)> {
        self.due.first().copied()
    }

    pub fn first_run_at(&self) -> Option<(WallMs, JobId)> {
        self.run_at.first().copied()
    }

    /// Jobs with a lease deadline or delay, in order.
    pub fn due(&self) -> impl Iterator<Item = &(ClusterMs, JobId)> {
        self.due.iter()
    }

    pub fn run_at(&self) -> impl Iterator<Item = &(WallMs, JobId)> {
        self.run_at.iter()
    }

    /// Jobs under leases without a deadline.
    pub fn pool_jobs(&self) -> &BTreeSet<JobId> {
        &self.pool
    }

    /// Returns the copy of this holder that its other leases share, which makes comparisons cheap.
    pub fn shared_holder(&self, holder: LeaseOwner) -> Arc<LeaseOwner> {
        self.held.get_key_value(&holder).map_or_else(|| Arc::new(holder), |(shared, _)| Arc::clone(shared))
    }

    /// Returns the jobs that a worker holds, across all hosts and process IDs.
    pub fn held_by(&self, worker: &str) -> impl Iterator<Item = JobId> {
        let first = LeaseOwner { worker: worker.into(), ..LeaseOwner::default() };
        let held = self.held.range(Arc::new(first)..).take_while(move |(holder, _)| *holder.worker == *worker);
        held.flat_map(|(_, ids)| ids).copied()
    }

    /// Returns the sorted names of the workers that hold jobs and start with `prefix`.
    pub fn holders(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let first = LeaseOwner { worker: prefix.into(), ..LeaseOwner::default() };
        let holders = self.held.range(Arc::new(first)..).map(|(holder, _)| &*holder.worker);
        holders.take_while(move |worker| worker.starts_with(prefix))
    }

    pub fn queues(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &QueueIndex)> + Clone {
        self.queues.iter()
    }

    pub fn queue_index(&self, queue: &str) -> Option<&QueueIndex> {
        self.queues.get(queue)
    }
}

type LimitUsageMap = BTreeMap<Arc<str>, LimitUsage>;

impl QueueIndex {
    fn remove(&mut self, job: &Job, status: Status) {
        let ids = self.by_status.get_mut(&status).expect("a live job is indexed by its status");
        ids.remove(job.id);
        if ids.is_empty() {
            self.by_status.remove(&status);
        }
        self.states[job.state_with(status)] -= 1;
        if job.awaits_retry() {
            self.failed.remove(&(job.changed_at, job.id));
        }
    }

    /// Returns the number of buried jobs that have not failed, because they are on hold or unschedulable.
    pub fn on_hold_count(&self) -> usize {
        self.states[JobState::OnHold] as usize
    }

    /// Returns the job's class if the job is now its first job.
    fn insert_ready(&mut self, job: &Job, limits: &mut LimitUsageMap) -> Option<JobClass> {
        let key = JobClass::of(job);
        if let Some(ready) = self.ready.get_mut(&key) {
            ready.insert(job.priority(), job.id);
            return (ready.first() == Some((job.priority(), job.id))).then_some(key);
        }
        self.ready.entry(key.clone()).or_default().insert(job.priority(), job.id);
        for limit in job.limits() {
            let used = entry(limits, limit);
            *entry(&mut used.waiting, &job.shape.queue) += 1;
        }
        Some(key)
    }

    /// Returns the job's class if the job was its first job.
    fn remove_ready(&mut self, job: &Job, limits: &mut LimitUsageMap) -> Option<JobClass> {
        let key = JobClass::of(job);
        let ready = self.ready.get_mut(&key).expect("a queued job is in the set of its shape");
        let was_first = ready.first() == Some((job.priority(), job.id));
        ready.remove(job.priority(), job.id);
        if !ready.is_empty() {
            return was_first.then_some(key);
        }
        self.ready.remove(&key);
        for limit in job.limits() {
            let used = limits.get_mut(limit).expect("the limits of a ready shape know its queue");
            let shapes = used.waiting.get_mut(&job.shape.queue).expect("the limits of a ready shape know its queue");
            *shapes -= 1;
            if *shapes == 0 {
                used.waiting.remove(&job.shape.queue);
            }
            if used.is_empty() {
                limits.remove(limit);
            }
        }
        Some(key)
    }

    pub fn count(&self, status: Status) -> usize {
        self.by_status.get(&status).map_or(0, JobIdSet::len)
    }

    /// Returns the jobs with this status in ascending ID order, starting at `from`.
    pub fn ids(&self, status: Status, from: JobId) -> impl Iterator<Item = JobId> {
        self.by_status.get(&status).into_iter().flat_map(move |ids| ids.iter_from(from))
    }

    /// Returns the jobs with this status below `end`, in descending ID order.
    pub fn ids_before(&self, status: Status, end: JobId) -> impl Iterator<Item = JobId> {
        self.by_status.get(&status).into_iter().flat_map(move |ids| ids.iter_before(end))
    }

    pub fn ready(&self) -> &BTreeMap<JobClass, PriorityJobSet> {
        &self.ready
    }
}

/// `map.entry(key).or_default()` that clones the key only when it is new.
fn entry<'a, K: ?Sized + Ord, V: Default>(map: &'a mut BTreeMap<Arc<K>, V>, key: &Arc<K>) -> &'a mut V {
    if !map.contains_key(key) {
        map.insert(key.clone(), V::default());
    }
    map.get_mut(key).expect("the key was inserted above")
}
