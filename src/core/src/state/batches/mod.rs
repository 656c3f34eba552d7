//! The live jobs and the pending callbacks of each batch. Everything else about a batch is in rows
//! ([`crate::rows::batches`]).
//!
//! A callback waits for the jobs whose *rank* is below its own ID. A member's rank is its ID, and a descendant has the
//! rank of its ancestor. Jobs are ordered by rank, so a change inspects only the first job and the first callback.
//!
//! Rejected alternative: a counter of unfinished jobs per callback must be updated for all callbacks at each finish.

mod bitmaps;
mod work_list;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use raftq_types::{
    id_bitmap,
    ids::{JobId, WallMs},
    job::{FinalStatuses, Job, Status},
};

use self::{bitmaps::KeyedIdSets, work_list::WorkList};
use crate::{
    rows::{
        RowChanges, RowReader, TypedRows,
        batches::{BatchId, BatchRole, Membership, Standing},
        keys,
    },
    state::group_counts::GroupCounts,
};

const LAST_JOB: JobId = JobId(u64::MAX);

/// What a live job means to a callback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// Ready, running, or suspended by a step.
    Active,
    /// See [`Standing::Deferred`].
    Deferred,
    Delayed,
    Failed,
    /// Blocked, on hold or unschedulable.
    Stalled,
}

/// A pending dependency on the outcome of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchWait {
    pub group: Arc<str>,
    pub batches: Vec<BatchId>,
    pub accept: FinalStatuses,
}

/// Where a scan can begin in order to skip the tombstones of the rows that it has consumed. Any earlier start finds the
/// same rows at the same charge, so the value is not part of the replicated state, and a restart resets it.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScanStart<T>(pub T);

impl<T> PartialEq for ScanStart<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for ScanStart<T> {}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchIndex {
    pub last_id: BatchId,
    /// The memberships of live jobs, as bitmaps by ID span.
    spans: BTreeMap<u64, BTreeMap<Membership, u64>>,
    /// Spans that have changed since their row was written.
    changed: BTreeSet<u64>,
    /// The number of memberships in `spans`.
    sizes: BTreeMap<BatchId, u64>,
    /// The subset of `sizes` that has an inherited rank.
    descendants: BTreeMap<BatchId, u64>,
    /// The jobs that count, by their inherited rank.
    by_activity: KeyedIdSets<(BatchId, Activity, Option<JobId>)>,
    /// The members that count, by queue.
    counts: BTreeMap<(BatchId, Arc<str>), GroupCounts>,
    /// The waiting members that have a failure limit, by that limit.
    stoppable: KeyedIdSets<(BatchId, u32)>,
    /// By job and by the position in the job's dependency list.
    waits: BTreeMap<(JobId, u32), BatchWait>,
    /// `waits`, indexed by batch.
    callbacks: BTreeSet<(BatchId, JobId, u32)>,
    /// The subset of `callbacks` that waits for a failure, and whether the callback also waits for other batches.
    failure_callbacks: BTreeSet<(BatchId, bool, JobId, u32)>,
    /// The number of `callbacks` that can reject the outcome of a batch with canceled members.
    selective_callbacks: BTreeMap<BatchId, u64>,
    /// Batches that have changed since their callbacks were checked.
    pub due: WorkList,
    /// Batches that have had a failure since their failure limits were checked.
    pub halting: WorkList,
    /// The IDs of the callbacks that have ended, and whose inputs retention still spares.
    pub ended_readers: WorkList,
    /// The IDs of the jobs whose places have changed, and whose descendants have yet to follow.
    pub moving_parents: WorkList,
    /// No `BatchExpiry` row is earlier than this.
    pub expiries_from: ScanStart<WallMs>,
    /// The `BatchReader` rows, which only live jobs have. Retention asks whether there is any, and no bound keeps that
    /// scan from passing a tombstone for every reader that has ended.
    pub readers: BTreeSet<(BatchId, JobId)>,
    /// The lowest of the `RetainedInput` rows of each reader that has any.
    pub first_retained_inputs: BTreeMap<JobId, JobId>,
}

impl BatchWait {
    /// A dependency on a group that lists no status accepts every outcome.
    fn is_selective(&self) -> bool {
        !(self.accept.is_empty() || self.accept.error && self.accept.canceled)
    }
}

impl Activity {
    fn of(job: &Job) -> Self {
        match job.status() {
            Status::Delayed => Self::Delayed,
            Status::Suspended if job.awaits_retry() => Self::Failed,
            Status::Blocked if job.awaits_steps() => Self::Active,
            Status::Suspended | Status::Blocked => Self::Stalled,
            _ => Self::Active,
        }
    }
}

impl BatchIndex {
    /// Reads the memberships. The caller adds the waits and counts the jobs, and then calls [`Self::load_work`].
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut index = Self::default();
        if let Some(id) = rows.read(keys::LastBatch) {
            index.last_id = id;
        }
        rows.scan_all().for_each(|keys::BatchSpan(span), memberships| {
            for (membership, bits) in memberships {
                id_bitmap::ids(span, bits).for_each(|id| index.add(id, membership));
            }
        });
        index.changed.clear();

        index.readers.extend(rows.scan_all().map_all(|keys::BatchReader(batch, reader), ()| (batch, reader)));
        rows.scan_all().for_each(|keys::RetainedInput(reader, id), ()| index.add_retained_input(reader, id));
        index
    }

    pub fn add_retained_input(&mut self, reader: JobId, input: JobId) {
        let first = self.first_retained_inputs.entry(reader).or_insert(input);
        *first = input.min(*first);
    }

    pub fn load_work(&mut self, rows: &dyn RowReader) {
        self.due = WorkList::load(rows, keys::DueBatches);
        self.halting = WorkList::load(rows, keys::HaltingBatches);
        self.ended_readers = WorkList::load(rows, keys::EndedReaders);
        self.moving_parents = WorkList::load(rows, keys::MovingParents);
    }

    pub fn store(&mut self, changes: &mut RowChanges) {
        for span in std::mem::take(&mut self.changed) {
            let memberships = self.spans.get(&span).map(|bitmaps| bitmaps.clone().into_iter().collect());
            changes.set(keys::BatchSpan(span), memberships);
        }
    }

    pub fn store_work(&mut self, changes: &mut RowChanges) {
        self.due.store(changes, keys::DueBatches);
        self.halting.store(changes, keys::HaltingBatches);
        self.ended_readers.store(changes, keys::EndedReaders);
        self.moving_parents.store(changes, keys::MovingParents);
    }

    pub fn has_work(&self) -> bool {
        [&self.due, &self.halting, &self.ended_readers, &self.moving_parents]
            .iter()
            .any(|list| !list.pending.is_empty())
    }

    /// No callback receives an outcome meanwhile, because its batch may have too many or too few members.
    pub fn has_moving_descendants(&self) -> bool {
        !self.moving_parents.pending.is_empty()
    }

    /// Adds a membership of a job that is currently not counted.
    pub fn add(&mut self, id: JobId, membership: Membership) {
        let (span, bit) = id_bitmap::span_and_bit(id);
        let bits = self.spans.entry(span).or_default().entry(membership).or_default();
        if *bits & bit != 0 {
            return;
        }

        *bits |= bit;
        self.changed.insert(span);
        *self.sizes.entry(membership.batch).or_default() += 1;
        if membership.inherited_rank.is_some() {
            *self.descendants.entry(membership.batch).or_default() += 1;
        }
        if membership.standing == Standing::Deferred {
            self.by_activity.insert((membership.batch, Activity::Deferred, membership.inherited_rank), id);
        }
    }

    /// Removes a membership of a job that is currently not counted.
    pub fn remove(&mut self, id: JobId, membership: Membership) {
        let (span, bit) = id_bitmap::span_and_bit(id);
        let all = self.spans.get_mut(&span).expect("the job has this membership");
        let bits = all.get_mut(&membership).expect("the job has this membership");
        *bits &= !bit;
        if *bits == 0 {
            all.remove(&membership);
        }
        if all.is_empty() {
            self.spans.remove(&span);
        }
        self.changed.insert(span);

        decrement(&mut self.sizes, membership.batch);
        if membership.inherited_rank.is_some() {
            decrement(&mut self.descendants, membership.batch);
        }
        if membership.standing == Standing::Deferred {
            self.by_activity.remove((membership.batch, Activity::Deferred, membership.inherited_rank), id);
            self.mark_due(membership.batch);
        }
    }

    pub fn memberships(&self, id: JobId) -> Vec<Membership> {
        self.memberships_where(id, |membership| membership.standing != Standing::Deferred)
    }

    pub fn deferred_memberships(&self, parent: JobId) -> Vec<Membership> {
        self.memberships_where(parent, |membership| membership.standing == Standing::Deferred)
    }

    pub fn counted_memberships(&self, id: JobId) -> Vec<Membership> {
        self.memberships_where(id, Membership::is_counted)
    }

    fn memberships_where(&self, id: JobId, is_wanted: impl Fn(Membership) -> bool) -> Vec<Membership> {
        if !self.may_contain(id) {
            return Vec::new();
        }
        self.all_memberships(id).filter(|membership| is_wanted(*membership)).collect()
    }

    /// Returns whether any job in this job's span has a membership.
    pub(super) fn may_contain(&self, id: JobId) -> bool {
        self.spans.contains_key(&id_bitmap::span_and_bit(id).0)
    }

    fn all_memberships(&self, id: JobId) -> impl Iterator<Item = Membership> {
        let (span, bit) = id_bitmap::span_and_bit(id);
        let all = self.spans.get(&span).into_iter().flatten();
        all.filter(move |(_, bits)| **bits & bit != 0).map(|(membership, _)| *membership)
    }

    /// Adds a live job to the indexes of its batches. Like the job indexes, they exclude a job while it changes.
    pub fn count(&mut self, job: &Job) {
        for membership in self.counted_memberships(job.id) {
            let batch = membership.batch;
            self.by_activity.insert((batch, Activity::of(job), membership.inherited_rank), job.id);
            if let Some(limit) = failure_limit(job, membership) {
                self.stoppable.insert((batch, limit), job.id);
            }
            if membership.is_in_group() {
                self.counts.entry((batch, job.shape.queue.clone())).or_default().update(job, |count| *count += 1);
            }
            self.mark_due(batch);
        }
    }

    pub fn uncount(&mut self, job: &Job) {
        for membership in self.counted_memberships(job.id) {
            let batch = membership.batch;
            self.by_activity.remove((batch, Activity::of(job), membership.inherited_rank), job.id);
            if let Some(limit) = failure_limit(job, membership) {
                self.stoppable.remove((batch, limit), job.id);
            }

            if membership.is_in_group() {
                let key = (batch, job.shape.queue.clone());
                let counts = self.counts.get_mut(&key).expect("the job was counted");
                counts.update(job, |count| *count -= 1);
                if counts.total() == 0 {
                    self.counts.remove(&key);
                }
            }
            self.mark_due(batch);
        }
    }

    /// Returns whether any live job refers to the batch, even a job that does not count.
    pub fn is_referenced(&self, batch: BatchId) -> bool {
        self.sizes.contains_key(&batch)
    }

    /// Returns whether a job that counts is live.
    pub fn is_live(&self, batch: BatchId) -> bool {
        let all = (batch, Activity::Active, None)..=(batch, Activity::Stalled, Some(LAST_JOB));
        self.by_activity.range(all).next().is_some()
    }

    /// Returns the jobs with this activity whose rank is below the callback's ID.
    pub fn ranked_before(&self, batch: BatchId, activity: Activity, callback: JobId) -> impl Iterator<Item = JobId> {
        let own = self.by_activity.range((batch, activity, None)..=(batch, activity, None));
        let ranks = (batch, activity, Some(JobId(0)))..=(batch, activity, Some(JobId(callback.0 - 1)));
        own.take_while(move |id| *id < callback).chain(self.by_activity.range(ranks))
    }

    /// Returns the lowest rank among the jobs with this activity.
    pub fn first_rank(&self, batch: BatchId, activity: Activity) -> Option<JobId> {
        let own = self.by_activity.range((batch, activity, None)..=(batch, activity, None)).next();
        let ranks = (batch, activity, Some(JobId(0)))..=(batch, activity, Some(LAST_JOB));
        own.into_iter().chain(self.by_activity.first_key(ranks).and_then(|(_, _, rank)| rank)).min()
    }

    /// Returns the counts of the batch's live members, by queue.
    pub fn live_counts(&self, batch: BatchId) -> impl Iterator<Item = (&Arc<str>, &GroupCounts)> {
        let from = self.counts.range((batch, Arc::default())..);
        from.take_while(move |((entry_batch, _), _)| *entry_batch == batch).map(|((_, queue), counts)| (queue, counts))
    }

    /// Returns a waiting member whose failure limit is at most `failures`.
    pub fn first_stoppable(&self, batch: BatchId, failures: u64) -> Option<JobId> {
        self.stoppable.range((batch, 0)..=(batch, u32::try_from(failures).unwrap_or(u32::MAX))).next()
    }

    /// Schedules a check of the failure limits in the batches of a live job that has just failed.
    pub fn on_failure(&mut self, id: JobId) {
        for membership in self.counted_memberships(id).into_iter().filter(|membership| membership.is_in_group()) {
            if self.first_stoppable(membership.batch, u64::MAX).is_some() {
                self.halting.pending.insert(membership.batch);
            }
        }
    }

    pub fn add_wait(&mut self, id: JobId, position: u32, wait: BatchWait) {
        for batch in &wait.batches {
            if self.callbacks.insert((*batch, id, position)) && wait.is_selective() {
                *self.selective_callbacks.entry(*batch).or_default() += 1;
            }
            if wait.accept.wants_failure() {
                self.failure_callbacks.insert((*batch, wait.batches.len() > 1, id, position));
            }
            self.due.pending.insert(*batch);
        }
        self.waits.insert((id, position), wait);
    }

    pub fn remove_wait(&mut self, id: JobId, position: u32) -> BatchWait {
        let wait = self.waits.remove(&(id, position)).expect("the caller has found the wait");
        for batch in &wait.batches {
            if self.callbacks.remove(&(*batch, id, position)) && wait.is_selective() {
                decrement(&mut self.selective_callbacks, *batch);
            }
            self.failure_callbacks.remove(&(*batch, wait.batches.len() > 1, id, position));
        }
        wait
    }

    pub fn remove_waits(&mut self, id: JobId) {
        let positions: Vec<u32> = self.waits.range((id, 0)..=(id, u32::MAX)).map(|((_, at), _)| *at).collect();
        positions.into_iter().for_each(|position| drop(self.remove_wait(id, position)));
    }

    pub fn wait(&self, id: JobId, position: u32) -> Option<&BatchWait> {
        self.waits.get(&(id, position))
    }

    /// Returns the batch's callbacks whose IDs are in the range, with the positions of their dependencies.
    pub fn callbacks(&self, batch: BatchId, ids: RangeInclusive<JobId>) -> impl Iterator<Item = (JobId, u32)> {
        let from = self.callbacks.range((batch, *ids.start(), 0)..);
        from.take_while(move |(entry_batch, id, _)| *entry_batch == batch && id <= ids.end())
            .map(|(_, id, position)| (*id, *position))
    }

    /// Like [`Self::callbacks`], for the failure callbacks that wait for only this batch or for several batches.
    pub fn failure_callbacks(
        &self,
        batch: BatchId,
        has_several_batches: bool,
        ids: RangeInclusive<JobId>,
    ) -> impl Iterator<Item = (JobId, u32)> {
        let from = self.failure_callbacks.range((batch, has_several_batches, *ids.start(), 0)..);
        from.take_while(move |(entry_batch, several, id, _)| {
            (*entry_batch, *several) == (batch, has_several_batches) && id <= ids.end()
        })
        .map(|(_, _, id, position)| (*id, *position))
    }

    pub fn has_selective_callbacks(&self, batch: BatchId) -> bool {
        self.selective_callbacks.contains_key(&batch)
    }

    pub fn mark_due(&mut self, batch: BatchId) {
        if self.callbacks(batch, JobId(0)..=LAST_JOB).next().is_some() {
            self.due.pending.insert(batch);
        }
    }

    pub fn has_callbacks(&self) -> bool {
        !self.callbacks.is_empty()
    }

    pub fn has_descendants(&self) -> bool {
        !self.descendants.is_empty()
    }

    /// Rechecks all callbacks that can wait for later jobs, as feature level 12 does.
    pub fn recheck_descendants(&mut self) {
        self.descendants.keys().copied().collect::<Vec<_>>().into_iter().for_each(|batch| self.mark_due(batch));
    }
}

/// Returns the number of failures that puts this job on hold. Each job opts in, and callbacks and undos
/// must still run.
pub fn failure_limit(job: &Job, membership: Membership) -> Option<u32> {
    let would_run = || job.lease().is_none() && (job.wait.suspension.is_none() || job.is_unschedulable());
    job.policy.max_fails.filter(|_| membership.role == BatchRole::Member && would_run() && !job.is_winding_down())
}

fn decrement(counts: &mut BTreeMap<BatchId, u64>, batch: BatchId) {
    let count = counts.get_mut(&batch).expect("the batch was counted");
    *count -= 1;
    if *count == 0 {
        counts.remove(&batch);
    }
}
