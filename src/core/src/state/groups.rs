//! Group dependencies: the live members of each group and the jobs that wait for a group (docs/guides/pipelines.md,
//! Dependencies). Dependencies with a status are in [`super::batches`] instead since feature level 12, and the others
//! since feature level 13.
//!
//! A job that depends on a group waits for the live members with lower IDs. IDs increase, so cycles are impossible, and
//! the job can run once the lowest live member's ID is not below its own. Submitting or finishing a member inspects
//! only the first member and the first waiter, so the cost does not grow with the size of the group.
//!
//! Rejected alternatives: one dependency per member grows with the group. A counter of unfinished members per waiter
//! must be updated for all waiters whenever a member finishes. A marker job at the end of the group requires the user
//! to declare where the group is complete.
//!
//! Members are stored as bitmaps, so 64 consecutive IDs take one integer in memory and one row.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, Range},
    sync::Arc,
};

use raftq_types::{id_bitmap, ids::JobId, job::Job};

use crate::{
    rows::{RowChanges, RowReader, TypedRows, keys},
    state::group_counts::GroupCounts,
};

type GroupNames = BTreeSet<Arc<str>>;

#[derive(Clone, Debug, Default)]
pub struct GroupIndex {
    /// The live members by group and ID span. Empty bitmaps are removed.
    members: BTreeMap<(Arc<str>, u64), u64>,
    /// Spans that have changed since their row was written.
    changed: BTreeSet<(Arc<str>, u64)>,
    /// `members`, indexed by ID span. A finishing job finds its groups here without reading its spec or the groups of
    /// other spans.
    of_span: BTreeMap<u64, BTreeMap<Arc<str>, u64>>,
    /// The jobs that wait for each group.
    waiters: BTreeSet<(Arc<str>, JobId)>,
    /// `waiters`, indexed by job and by the position in the job's dependency list.
    waits: BTreeMap<(JobId, u32), Arc<str>>,
    /// Groups whose first waiter is no longer blocked by any member.
    ready: GroupNames,
    /// The live members by group and queue.
    counts: BTreeMap<Arc<str>, BTreeMap<Arc<str>, GroupCounts>>,
    /// The subset of `waiters` that waits for the group to fail.
    failure_callbacks: BTreeSet<(Arc<str>, JobId)>,
    /// Groups with failure callbacks whose counts have changed during the current request.
    changed_with_callbacks: GroupNames,
}

/// Ignores the fields that only track pending work.
impl PartialEq for GroupIndex {
    fn eq(&self, other: &Self) -> bool {
        (&self.members, &self.of_span) == (&other.members, &other.of_span)
            && (&self.waiters, &self.waits, &self.ready) == (&other.waiters, &other.waits, &other.ready)
            && (&self.counts, &self.failure_callbacks) == (&other.counts, &other.failure_callbacks)
    }
}

impl Eq for GroupIndex {}

impl GroupIndex {
    /// Reads the members. [`Self::add_waiter`] adds the waiters.
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut groups = Self::default();
        rows.scan_all().for_each(|keys::Members(group, span), bits| {
            groups.of_span.entry(span).or_default().insert(group.clone(), bits);
            groups.members.insert((group, span), bits);
        });
        groups
    }

    pub fn store(&mut self, changes: &mut RowChanges) {
        for place in std::mem::take(&mut self.changed) {
            let bits = self.members.get(&place).copied();
            let key = keys::Members(place.0, place.1);
            match bits {
                Some(bits) => changes.put(key, bits),
                None => changes.delete(key),
            }
        }
    }

    /// Adds a live job to these groups.
    pub fn join<'n>(&mut self, id: JobId, groups: impl IntoIterator<Item = &'n Arc<str>>) {
        let (span, bit) = id_bitmap::span_and_bit(id);
        for group in groups {
            let place = (group.clone(), span);
            *self.members.entry(place.clone()).or_default() |= bit;
            self.changed.insert(place);
            *self.of_span.entry(span).or_default().entry(group.clone()).or_default() |= bit;
            self.update_ready(group);
        }
    }

    /// Removes a job from all its groups, because the job finished, was deleted or is changing groups.
    pub fn leave(&mut self, id: JobId) {
        if !self.may_contain(id) {
            return;
        }

        let (span, bit) = id_bitmap::span_and_bit(id);
        let own: Vec<_> = self.groups_of(id).map(|group| (group.clone(), span)).collect();
        for place in own {
            self.clear(&place, bit);
            self.update_ready(&place.0);
            self.changed.insert(place);
        }
    }

    /// Returns whether any job in this job's span is in a group.
    pub(super) fn may_contain(&self, id: JobId) -> bool {
        self.of_span.contains_key(&id_bitmap::span_and_bit(id).0)
    }

    /// Returns the groups of a live job.
    pub fn groups_of(&self, id: JobId) -> impl Iterator<Item = &Arc<str>> {
        let (span, bit) = id_bitmap::span_and_bit(id);
        self.of_span.get(&span).into_iter().flatten().filter(move |(_, bits)| **bits & bit != 0).map(|(group, _)| group)
    }

    /// Adds a live job to the counts of its groups. Like the job indexes, the counts exclude a job while it changes.
    pub fn count(&mut self, job: &Job) {
        self.update_counts(job, |count| *count += 1);
    }

    pub fn uncount(&mut self, job: &Job) {
        self.update_counts(job, |count| *count -= 1);
    }

    fn update_counts(&mut self, job: &Job, update: impl Fn(&mut u64)) {
        for group in self.groups_of(job.id).cloned().collect::<Vec<_>>() {
            let queues = self.counts.entry(group.clone()).or_default();
            let counts = queues.entry(job.shape.queue.clone()).or_default();
            counts.update(job, &update);
            if counts.total() == 0 {
                queues.remove(&job.shape.queue);
            }
            if queues.is_empty() {
                self.counts.remove(&group);
            }
            if self.failure_callbacks_of(&group).next().is_some() {
                self.changed_with_callbacks.insert(group);
            }
        }
    }

    /// Returns the counts of the group's live members, by queue.
    pub fn live_counts(&self, group: &str) -> impl Iterator<Item = (&Arc<str>, &GroupCounts)> {
        self.counts.get(group).into_iter().flatten()
    }

    /// Returns the number of pairs of a group and an ID span that have live members.
    pub(super) fn span_count(&self) -> usize {
        self.members.len()
    }

    /// Returns whether the group has live members.
    pub fn is_active(&self, group: &str) -> bool {
        self.counts.contains_key(group)
    }

    pub fn active_after(&self, after: &str) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        self.counts.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)).map(|(group, _)| group)
    }

    /// Records that a waiter also accepts the group's failure before all members have finished.
    pub fn add_failure_callback(&mut self, id: JobId, group: Arc<str>) {
        self.changed_with_callbacks.insert(group.clone());
        self.failure_callbacks.insert((group, id));
    }

    pub fn failure_callbacks_of(&self, group: &Arc<str>) -> impl Iterator<Item = JobId> + use<'_> {
        self.failure_callbacks.range((group.clone(), JobId(0))..=(group.clone(), JobId(u64::MAX))).map(|(_, id)| *id)
    }

    pub fn pop_changed_with_callbacks(&mut self) -> Option<Arc<str>> {
        self.changed_with_callbacks.pop_first()
    }

    /// Returns the waiters of a group that wait for the member with this ID.
    pub fn waiters_after(&self, group: &Arc<str>, id: JobId) -> impl Iterator<Item = JobId> + use<'_> {
        let later = (group.clone(), JobId(id.0 + 1))..=(group.clone(), JobId(u64::MAX));
        self.waiters.range(later).map(|(_, waiter)| *waiter)
    }

    pub fn all_waiters(&self) -> BTreeSet<JobId> {
        self.waits.keys().map(|(id, _)| *id).collect()
    }

    pub fn is_awaited_by(&self, group: &Arc<str>, id: JobId) -> bool {
        self.waiters.contains(&(group.clone(), id))
    }

    fn clear(&mut self, place: &(Arc<str>, u64), bit: u64) {
        let bits = self.members.get_mut(place).expect("the caller has found the member");
        *bits &= !bit;
        let groups = self.of_span.get_mut(&place.1).expect("the span of a member knows its groups");
        if *bits > 0 {
            groups.insert(place.0.clone(), *bits);
            return;
        }
        self.members.remove(place);
        groups.remove(&place.0);
        if groups.is_empty() {
            self.of_span.remove(&place.1);
        }
    }

    /// Returns whether a job with this ID would wait for the group.
    pub fn blocks(&self, group: &Arc<str>, id: JobId) -> bool {
        let first =
            self.members.range((group.clone(), 0)..).next().filter(|((entry_group, _), _)| entry_group == group);
        first.and_then(|((_, span), bits)| id_bitmap::ids(*span, *bits).next()).is_some_and(|member| member < id)
    }

    /// Returns the first live member with an ID above `id`.
    pub fn next_member(&self, group: &Arc<str>, id: JobId) -> Option<JobId> {
        let spans = self.members.range((group.clone(), id_bitmap::span_and_bit(id).0)..=(group.clone(), u64::MAX));
        spans.flat_map(|((_, span), bits)| id_bitmap::ids(*span, *bits)).find(|member| *member > id)
    }

    pub fn members_in(&self, group: &Arc<str>, ids: Range<JobId>) -> impl DoubleEndedIterator<Item = JobId> {
        let first_span = id_bitmap::span_and_bit(ids.start).0;
        let last_span = id_bitmap::span_and_bit(ids.end).0.max(first_span);

        let spans = self.members.range((group.clone(), first_span)..=(group.clone(), last_span));
        let members = spans.flat_map(|((_, span), bits)| id_bitmap::ids(*span, *bits).collect::<Vec<_>>());
        members.filter(move |id| ids.contains(id))
    }

    /// Returns whether this live job is in the group.
    pub fn contains(&self, group: &Arc<str>, id: JobId) -> bool {
        let (span, bit) = id_bitmap::span_and_bit(id);
        self.members.get(&(group.clone(), span)).is_some_and(|bits| bits & bit != 0)
    }

    /// Makes a job wait until no live member of the group has a lower ID.
    pub fn add_waiter(&mut self, id: JobId, position: u32, group: Arc<str>) {
        self.waiters.insert((group.clone(), id));
        self.update_ready(&group);
        self.waits.insert((id, position), group);
    }

    /// The groups that a job still waits for.
    fn awaited_by(&self, id: JobId) -> impl Iterator<Item = &Arc<str>> {
        self.waits.range((id, 0)..=(id, u32::MAX)).map(|(_, group)| group)
    }

    /// Returns the group of a pending dependency.
    pub fn awaited_group(&self, id: JobId, position: u32) -> Option<&Arc<str>> {
        self.waits.get(&(id, position))
    }

    /// Removes a job from the waiters of all groups.
    pub fn remove_waiter(&mut self, id: JobId) {
        let groups: GroupNames = self.awaited_by(id).cloned().collect();
        groups.iter().for_each(|group| drop(self.stop_waiting(id, group)));
    }

    /// Removes a job from the waiters of one group. Returns the positions of its dependencies on that group.
    pub fn stop_waiting(&mut self, id: JobId, group: &Arc<str>) -> Vec<u32> {
        let of_job = self.waits.range((id, 0)..=(id, u32::MAX)).filter(|(_, entry_group)| *entry_group == group);
        let positions: Vec<u32> = of_job.map(|((_, position), _)| *position).collect();
        positions.iter().for_each(|position| drop(self.waits.remove(&(id, *position))));
        self.waiters.remove(&(group.clone(), id));
        self.failure_callbacks.remove(&(group.clone(), id));
        self.update_ready(group);
        positions
    }

    /// Returns the next group that no longer blocks its first waiter, and that waiter.
    pub fn first_ready(&self) -> Option<(Arc<str>, JobId)> {
        let group = self.ready.first()?;
        Some((group.clone(), self.first_waiter(group).expect("a ready group has a waiter")))
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    fn first_waiter(&self, group: &Arc<str>) -> Option<JobId> {
        let first = self.waiters.range((group.clone(), JobId(0))..).next()?;
        (first.0 == *group).then_some(first.1)
    }

    fn update_ready(&mut self, group: &Arc<str>) {
        if self.waiters.is_empty() && self.ready.is_empty() {
            return;
        }
        if self.first_waiter(group).is_some_and(|id| !self.blocks(group, id)) {
            self.ready.insert(group.clone());
        } else {
            self.ready.remove(group);
        }
    }
}
