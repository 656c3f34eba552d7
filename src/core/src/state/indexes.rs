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
    job::{
        CapacityReservation, ExcludedWorkers, Job, JobShape, JobState, LeaseOwner, LossHistory, NotBefore, StateCounts,
        Status,
    },
};

#[cfg(test)]
thread_local! {
    /// The number of jobs that [`JobIndexes::held_by`] has returned.
    pub static HELD_VISITS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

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
    start_deadlines: BTreeSet<(WallMs, JobId)>,
    /// Leases without a deadline, which belong to the current pool.
    pool: BTreeSet<JobId>,
    /// Leased jobs by holder. A few holders have many jobs, so each holder is compared once instead of once per job.
    leased: BTreeMap<Arc<LeaseOwner>, BTreeSet<JobId>>,
    /// How many jobs each worker holds that were lost before, by their history.
    held_after_loss: BTreeMap<(Box<str>, LossHistory), usize>,
    limits: LimitUsageMap,
    /// How many jobs that have not failed name each limit group.
    pending_by_limit: BTreeMap<Arc<str>, usize>,
    /// Jobs by unique key. The newest job owns the key, and older jobs failed before it was submitted.
    unique: BTreeSet<(Arc<str>, JobId)>,
    /// Workers that reserve capacity for a job.
    reservations: BTreeSet<(Box<str>, JobId)>,
    /// Suspended jobs that are requeued once a worker has the resources that they request.
    unschedulable: BTreeMap<JobClass, PriorityJobSet>,
    /// The number of live jobs that exclude a worker.
    with_exclusions: usize,
    /// What has changed since the last call of [`Self::take_changed`].
    changed: IndexChanges,
}

/// What the ready index must update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexChanges {
    /// The classes whose first job has changed.
    pub classes: BTreeSet<JobClass>,
    /// The limit groups whose free slots may have changed.
    pub limits: BTreeSet<Arc<str>>,
}

/// One queue's live jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueIndex {
    by_status: BTreeMap<Status, JobIdSet>,
    ready: BTreeMap<JobClass, PriorityJobSet>,
    /// The jobs that wait for other jobs or for their steps.
    pub blocked: PriorityJobSet,
    /// The failed jobs that retention can finish, by the time of their last change.
    pub failed: BTreeSet<(WallMs, JobId)>,
    pub failed_undos: BTreeSet<JobId>,
    pub diverged: BTreeSet<JobId>,
    pub states: StateCounts,
}

/// The usage of a limit group. Each active lease occupies one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LimitUsage {
    leased: PriorityJobSet,
    /// Ready jobs for which a slot is reserved.
    reserved_for: BTreeSet<JobId>,
    /// Queues with ready jobs in this group, and the number of their classes. Claims on these queues are woken when the
    /// group has a free slot.
    waiting: BTreeMap<Arc<str>, u32>,
}

impl LimitUsage {
    fn running(&self) -> u32 {
        u32::try_from(self.leased.len()).unwrap_or(u32::MAX)
    }

    fn is_empty(&self) -> bool {
        self.leased.is_empty() && self.reserved_for.is_empty() && self.waiting.is_empty()
    }
}

impl JobIndexes {
    pub fn insert(&mut self, job: &Job) {
        let status = job.status();
        let queue_index = entry(&mut self.queues, &job.shape.queue);
        queue_index.insert(job, status);
        match status {
            Status::Queued => self.changed.classes.extend(queue_index.insert_ready(job, &mut self.limits)),
            Status::Reserved | Status::Running | Status::Canceling => self.insert_leased(job),
            Status::Delayed | Status::Blocked | Status::Suspended => {}
            Status::Success | Status::Error | Status::Canceled => panic!("job {} is final and not live", job.id),
        }

        if let Some(due) = job.due() {
            self.due.insert((due, job.id));
        }
        if let Some(start) = run_at(job, status) {
            self.run_at.insert((start, job.id));
        }
        if let Some(deadline) = job.expires_at() {
            self.start_deadlines.insert((deadline, job.id));
        }

        for limit in job.limits().iter().filter(|_| !job.awaits_retry()) {
            *entry(&mut self.pending_by_limit, limit) += 1;
        }

        self.with_exclusions += usize::from(!job.excluded_workers().is_empty());
        if let Some(unique) = &job.extras().unique {
            self.unique.insert((unique.clone(), job.id));
        }
        if let Some(reservation) = job.reservation() {
            self.insert_reservation(job, reservation);
        }
        if job.is_unschedulable() {
            self.unschedulable.entry(JobClass::of(job)).or_default().insert(job.priority(), job.id);
        }
    }

    /// Undoes [`Self::insert`]. The job must not have changed since then, because its fields are the keys.
    ///
    /// Entries that become empty are removed, so that the indexes equal those of a replica that has just loaded.
    pub fn remove(&mut self, job: &Job) {
        let status = job.status();
        let queue_index = self.queues.get_mut(&job.shape.queue).expect("the queue of a live job has an index");
        queue_index.remove(job, status);
        let queue_is_empty = queue_index.by_status.is_empty();
        match status {
            Status::Queued => self.changed.classes.extend(queue_index.remove_ready(job, &mut self.limits)),
            Status::Reserved | Status::Running | Status::Canceling => self.remove_leased(job),
            Status::Delayed | Status::Blocked | Status::Suspended => {}
            Status::Success | Status::Error | Status::Canceled => panic!("job {} is final and not live", job.id),
        }
        if queue_is_empty {
            self.queues.remove(&job.shape.queue);
        }

        if let Some(due) = job.due() {
            self.due.remove(&(due, job.id));
        }
        if let Some(start) = run_at(job, status) {
            self.run_at.remove(&(start, job.id));
        }
        if let Some(deadline) = job.expires_at() {
            self.start_deadlines.remove(&(deadline, job.id));
        }

        for limit in job.limits().iter().filter(|_| !job.awaits_retry()) {
            let count = self.pending_by_limit.get_mut(limit).expect("a job is counted in its limit groups");
            *count -= 1;
            if *count == 0 {
                self.pending_by_limit.remove(limit);
            }
        }

        self.with_exclusions -= usize::from(!job.excluded_workers().is_empty());
        if let Some(unique) = &job.extras().unique {
            self.unique.remove(&(unique.clone(), job.id));
        }
        if let Some(reservation) = job.reservation() {
            self.remove_reservation(job, reservation);
        }
        if job.is_unschedulable() {
            self.remove_unschedulable(job);
        }
    }

    fn insert_reservation(&mut self, job: &Job, reservation: &CapacityReservation) {
        if let Some(worker) = &reservation.worker {
            self.reservations.insert((worker.clone(), job.id));
        }
        for limit in job.limits() {
            entry(&mut self.limits, limit).reserved_for.insert(job.id);
        }
    }

    fn remove_reservation(&mut self, job: &Job, reservation: &CapacityReservation) {
        if let Some(worker) = &reservation.worker {
            self.reservations.remove(&(worker.clone(), job.id));
        }
        for limit in job.limits() {
            let usage = self.limits.get_mut(limit).expect("a reservation is indexed by its limit groups");
            usage.reserved_for.remove(&job.id);
            if usage.is_empty() {
                self.limits.remove(limit);
            }
        }
    }

    fn remove_unschedulable(&mut self, job: &Job) {
        let class = JobClass::of(job);
        let jobs = self.unschedulable.get_mut(&class).expect("an unschedulable job is in its class");
        jobs.remove(job.priority(), job.id);
        if jobs.is_empty() {
            self.unschedulable.remove(&class);
        }
    }

    fn insert_leased(&mut self, job: &Job) {
        let lease = job.lease().expect("these statuses have a lease");
        self.leased.entry(Arc::clone(&lease.holder)).or_default().insert(job.id);
        if job.shape.loss_history != LossHistory::Clean {
            *self.held_after_loss.entry((lease.holder.worker.clone(), job.shape.loss_history)).or_default() += 1;
        }
        if lease.deadline.is_none() {
            self.pool.insert(job.id);
        }

        for limit in job.limits() {
            entry(&mut self.limits, limit).leased.insert(job.priority(), job.id);
            self.mark_limit_changed(limit);
        }
    }

    fn remove_leased(&mut self, job: &Job) {
        let lease = job.lease().expect("these statuses have a lease");
        let leased = self.leased.get_mut(&lease.holder).expect("the holder of a lease is in the index");
        leased.remove(&job.id);
        if leased.is_empty() {
            self.leased.remove(&lease.holder);
        }
        if job.shape.loss_history != LossHistory::Clean {
            let key = (lease.holder.worker.clone(), job.shape.loss_history);
            let count = self.held_after_loss.get_mut(&key).expect("a lease of a lost job is counted");
            *count -= 1;
            if *count == 0 {
                self.held_after_loss.remove(&key);
            }
        }
        if lease.deadline.is_none() {
            self.pool.remove(&job.id);
        }

        for limit in job.limits() {
            self.mark_limit_changed(limit);
            let usage = self.limits.get_mut(limit).expect("a lease is indexed by its limit groups");
            usage.leased.remove(job.priority(), job.id);
            if usage.is_empty() {
                self.limits.remove(limit);
            }
        }
    }

    pub fn mark_limit_changed(&mut self, limit: &Arc<str>) {
        self.changed.limits.insert(limit.clone());
    }

    /// Removes and returns the changed class if there is exactly one. The set keeps its memory for the next grant.
    pub(super) fn pop_only_changed_class(&mut self) -> Option<JobClass> {
        if self.changed.classes.len() == 1 { self.changed.classes.pop_first() } else { None }
    }

    pub(super) fn mark_class_changed(&mut self, class: JobClass) {
        self.changed.classes.insert(class);
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changed.classes.is_empty() || !self.changed.limits.is_empty()
    }

    pub fn take_changed(&mut self) -> IndexChanges {
        std::mem::take(&mut self.changed)
    }

    pub(super) fn unique_key_count(&self) -> usize {
        self.unique.len()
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

    /// Returns the highest-priority ready job of this class that satisfies `is_free`.
    pub fn first_ready(&self, class: &JobClass, is_free: impl Fn(JobId) -> bool) -> Option<(Priority, JobId)> {
        let ready = self.queues.get(&class.shape.queue)?.ready.get(class)?;
        ready.first().filter(|(_, id)| is_free(*id)).or_else(|| ready.iter().find(|(_, id)| is_free(*id)))
    }

    /// Returns the unschedulable jobs by kind and shape.
    pub fn unschedulable(&self) -> impl Iterator<Item = (&JobClass, &PriorityJobSet)> {
        self.unschedulable.iter()
    }

    pub fn running(&self, limit: &str) -> u32 {
        self.limits.get(limit).map_or(0, LimitUsage::running)
    }

    /// Returns whether a live job that has not failed names this limit group.
    pub fn has_pending_jobs(&self, limit: &str) -> bool {
        self.pending_by_limit.contains_key(limit)
    }

    /// Returns the jobs that occupy a slot in this limit group.
    pub fn limit_holders(&self, limit: &str) -> impl Iterator<Item = JobId> {
        self.limits.get(limit).into_iter().flat_map(|usage| usage.leased.iter()).map(|(_, id)| id)
    }

    /// Returns the jobs that occupy a slot in this limit group and follow the given position in claim order.
    pub fn lower_priority_holders(
        &self,
        limit: &str,
        (priority, id): (Priority, JobId),
    ) -> impl Iterator<Item = JobId> {
        let leased = self.limits.get(limit).map(|usage| &usage.leased);
        let behind = JobId(id.0.saturating_add(1));
        leased.into_iter().flat_map(move |leased| leased.iter_from(priority, behind)).map(|(_, id)| id)
    }

    /// Returns the ready jobs for which a slot in this limit group is reserved.
    pub fn reserved_for(&self, limit: &str) -> impl Iterator<Item = JobId> {
        self.limits.get(limit).into_iter().flat_map(|usage| &usage.reserved_for).copied()
    }

    /// Returns the jobs for which this worker reserves capacity.
    pub fn reservations_on(&self, worker: &str) -> impl Iterator<Item = JobId> {
        let from = (!self.reservations.is_empty()).then(|| self.reservations.range((worker.into(), JobId(0))..));
        from.into_iter()
            .flatten()
            .take_while(move |(reserving_worker, _)| **reserving_worker == *worker)
            .map(|(_, id)| *id)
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
        self.limits.get(limit).into_iter().flat_map(|usage| usage.waiting.keys())
    }

    pub fn job_with_unique_key(&self, key: &str) -> Option<JobId> {
        let key: Arc<str> = key.into();
        self.unique.range((key.clone(), JobId(0))..=(key, JobId(u64::MAX))).next_back().map(|(_, id)| *id)
    }

    /// Returns all live jobs with the key, including those that no longer own it.
    pub fn jobs_with_unique_key(&self, key: &Arc<str>) -> impl DoubleEndedIterator<Item = JobId> {
        self.unique.range((key.clone(), JobId(0))..=(key.clone(), JobId(u64::MAX))).map(|(_, id)| *id)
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

    /// The waiting jobs that can expire, in order.
    pub fn start_deadlines(&self) -> impl Iterator<Item = &(WallMs, JobId)> {
        self.start_deadlines.iter()
    }

    /// Jobs under leases without a deadline.
    pub fn pool_jobs(&self) -> &BTreeSet<JobId> {
        &self.pool
    }

    /// Returns the copy of this holder that its other leases share, which makes comparisons cheap.
    pub fn shared_holder(&self, holder: LeaseOwner) -> Arc<LeaseOwner> {
        self.leased.get_key_value(&holder).map_or_else(|| Arc::new(holder), |(shared, _)| Arc::clone(shared))
    }

    /// Returns the jobs that a worker holds, across all hosts and process IDs.
    pub fn held_by(&self, worker: &str) -> impl Iterator<Item = JobId> {
        let first = LeaseOwner { worker: worker.into(), ..LeaseOwner::default() };
        let leased = self.leased.range(Arc::new(first)..).take_while(move |(holder, _)| *holder.worker == *worker);
        let ids = leased.flat_map(|(_, ids)| ids).copied();
        #[cfg(test)]
        let ids = ids.inspect(|_| HELD_VISITS.set(HELD_VISITS.get() + 1));
        ids
    }

    /// Returns the histories of the jobs that a worker holds and that were lost before.
    pub fn loss_histories_on(&self, worker: &str) -> impl Iterator<Item = LossHistory> {
        let histories = (worker.into(), LossHistory::Lost)..=(worker.into(), LossHistory::LastChance);
        self.held_after_loss.range(histories).map(|((_, history), _)| *history)
    }

    /// Returns the sorted names of the workers that hold jobs and start with `prefix`.
    pub fn holders(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let first = LeaseOwner { worker: prefix.into(), ..LeaseOwner::default() };
        let holders = self.leased.range(Arc::new(first)..).map(|(holder, _)| &*holder.worker);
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
    fn insert(&mut self, job: &Job, status: Status) {
        self.by_status.entry(status).or_default().insert(job.id);
        self.states[job.state_with(status)] += 1;
        if status == Status::Blocked {
            self.blocked.insert(job.priority(), job.id);
        }
        let is_strict = job.step_state().is_some_and(|state| state.replay.is_strict);
        if job.awaits_retry() && !job.is_compensating() && !(is_strict && job.outlasts_failure_limits()) {
            self.failed.insert((job.changed_at, job.id));
        }
        if job.awaits_retry() && job.is_winding_down() {
            self.failed_undos.insert(job.id);
        }
        if job.divergence().is_some() {
            self.diverged.insert(job.id);
        }
    }

    fn remove(&mut self, job: &Job, status: Status) {
        let ids = self.by_status.get_mut(&status).expect("a live job is indexed by its status");
        ids.remove(job.id);
        if ids.is_empty() {
            self.by_status.remove(&status);
        }
        self.states[job.state_with(status)] -= 1;
        if status == Status::Blocked {
            self.blocked.remove(job.priority(), job.id);
        }
        if job.awaits_retry() {
            self.failed.remove(&(job.changed_at, job.id));
            self.failed_undos.remove(&job.id);
        }
        if job.divergence().is_some() {
            self.diverged.remove(&job.id);
        }
    }

    /// Returns the number of suspended jobs that have not failed, because they are on hold or unschedulable.
    pub fn on_hold_count(&self) -> usize {
        self.states[JobState::OnHold] as usize
    }

    /// Returns the job's class if the job is now its first job.
    fn insert_ready(&mut self, job: &Job, limits: &mut LimitUsageMap) -> Option<JobClass> {
        let class = JobClass::of(job);
        if let Some(ready) = self.ready.get_mut(&class) {
            ready.insert(job.priority(), job.id);
            return (ready.first() == Some((job.priority(), job.id))).then_some(class);
        }

        // Limit groups count their waiting classes instead of jobs, so only a new class concerns them.
        self.ready.entry(class.clone()).or_default().insert(job.priority(), job.id);
        for limit in job.limits() {
            let usage = entry(limits, limit);
            *entry(&mut usage.waiting, &job.shape.queue) += 1;
        }
        Some(class)
    }

    /// Returns the job's class if the job was its first job.
    fn remove_ready(&mut self, job: &Job, limits: &mut LimitUsageMap) -> Option<JobClass> {
        let class = JobClass::of(job);
        let ready = self.ready.get_mut(&class).expect("a queued job is in its class");
        let was_first = ready.first() == Some((job.priority(), job.id));
        ready.remove(job.priority(), job.id);
        if !ready.is_empty() {
            return was_first.then_some(class);
        }

        self.ready.remove(&class);
        for limit in job.limits() {
            let usage = limits.get_mut(limit).expect("a ready class is indexed by its limit groups");
            let classes =
                usage.waiting.get_mut(&job.shape.queue).expect("a ready class is indexed by its limit groups");
            *classes -= 1;
            if *classes == 0 {
                usage.waiting.remove(&job.shape.queue);
            }
            if usage.is_empty() {
                limits.remove(limit);
            }
        }
        Some(class)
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

/// Returns the wall time for which a delayed job waits. Delays on the cluster clock are part of [`Job::due`].
fn run_at(job: &Job, status: Status) -> Option<WallMs> {
    match job.wait.not_before {
        Some(NotBefore::Wall(start)) if status == Status::Delayed => Some(start),
        _ => None,
    }
}

/// `map.entry(key).or_default()` that clones the key only when it is new.
fn entry<'a, K: ?Sized + Ord, V: Default>(map: &'a mut BTreeMap<Arc<K>, V>, key: &Arc<K>) -> &'a mut V {
    if !map.contains_key(key) {
        map.insert(key.clone(), V::default());
    }
    map.get_mut(key).expect("the key was inserted above")
}
