//! An in-memory summary of the stored output, so that eviction, replication and metrics need no directory scan.
//!
//! A bounded index has entries for the attempts that it needs next: those of running commands, the oldest ones, and the
//! newest that are due for a check. It *unloads* the others into [`GroupSummaries`], and the store loads them from
//! their directories again. A database would be a second record to repair, on a disk that may be full.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeInclusive},
    time::{Duration, Instant},
};

use raftq_types::ids::{JobId, LeaseId};

use super::{
    AttemptId,
    layout::{ChangeTime, DiskUsage, JobGroup},
    summaries::{GroupAge, GroupSummaries, IndexEntry},
};

/// The memory of one entry in all collections, including the free space in their nodes.
pub const ENTRY_BYTES: usize = 448;
/// How long a comparison with the other members stays valid for an attempt that is being uploaded.
const COMPARISON_LIFETIME: Duration = Duration::from_secs(2);

/// A closed attempt whose second copy needs to be verified or created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueAttempt {
    pub attempt: AttemptId,
    pub usage: DiskUsage,
    /// The member that had a copy at the last check.
    pub holder: Option<u64>,
}

/// Orders attempts from oldest to newest.
pub type AgeKey = (u64, AttemptId);

#[derive(Debug, Default)]
pub struct OutputIndex {
    entries: BTreeMap<AttemptId, IndexEntry>,
    /// Attempts that can still grow. They are neither evicted nor replicated.
    open: BTreeMap<AttemptId, OpenAttempt>,
    by_age: BTreeSet<AgeKey>,
    due: BTreeSet<AgeKey>,
    /// Jobs with new output since [`Self::take_changed`].
    changed: BTreeSet<JobId>,
    disk_bytes: u64,
    /// The number of entries without a second copy, including open ones.
    unreplicated: usize,
    summaries: GroupSummaries,
    /// `None` never unloads an entry.
    entries_max: Option<usize>,
    /// The number of entries that the last unloading left.
    retained: usize,
    /// The group of each load in progress. Its entries are not unloaded.
    loading: Vec<JobGroup>,
    /// The group that was last loaded for a check. Unloading a part of it would restart its check.
    checking: Option<JobGroup>,
}

#[derive(Clone, Copy, Debug)]
struct OpenAttempt {
    written_at: Instant,
    /// The command runs on this machine.
    is_local: bool,
    /// When the other members last had nothing newer.
    compared_at: Option<Instant>,
}

/// Stored files.
impl OutputIndex {
    pub fn disk_bytes(&self) -> u64 {
        self.disk_bytes + self.summaries.totals().disk_bytes
    }

    pub fn attempt_count(&self) -> usize {
        self.entries.len() + self.summaries.totals().attempts
    }

    /// Each loaded attempt with files, and whether it is open.
    pub fn attempts(&self) -> Vec<(AttemptId, bool)> {
        self.entries.keys().map(|attempt| (*attempt, self.is_open(*attempt))).collect()
    }

    pub fn groups(&self) -> BTreeSet<JobGroup> {
        self.entries.keys().map(|attempt| JobGroup::of(attempt.job)).chain(self.summaries.groups()).collect()
    }

    /// The jobs with loaded attempts.
    pub fn jobs_in(&self, group: JobGroup) -> impl Iterator<Item = JobId> {
        self.entries.range(attempts_of(group.jobs())).map(|(attempt, _)| attempt.job)
    }

    /// The loaded attempts of a job.
    pub fn usage_of(&self, job: JobId) -> BTreeMap<LeaseId, DiskUsage> {
        self.entries.range(attempts_of(job..=job)).map(|(attempt, entry)| (attempt.lease, entry.usage)).collect()
    }

    /// Replaces the entries of a job with the result of a listing, which loads all of its attempts.
    pub fn set_usage(&mut self, job: JobId, attempts: &BTreeMap<LeaseId, DiskUsage>) {
        self.unload_excess(job);

        for lease in self.usage_of(job).into_keys().filter(|lease| !attempts.contains_key(lease)) {
            self.remove(AttemptId { job, lease });
        }

        for (&lease, &usage) in attempts {
            let attempt = AttemptId { job, lease };
            let (entry, is_due) = self.remove(attempt).or_else(|| self.load(attempt, usage)).unwrap_or_default();
            if entry.usage.length == usage.length {
                self.insert(attempt, IndexEntry { usage, ..entry }, is_due);
            } else {
                self.insert(attempt, IndexEntry { usage, ..IndexEntry::default() }, true);
                self.changed.insert(job);
            }
        }

        if attempts.is_empty() {
            self.changed.remove(&job);
        }
    }

    /// Accounts for a write that changed the size of a stream from `before` to `after`.
    pub fn resize(&mut self, attempt: AttemptId, before: u64, after: u64) {
        if before != after {
            let (mut entry, is_due) = self.remove(attempt).unwrap_or_default();
            entry.usage.disk_bytes = (entry.usage.disk_bytes + after).saturating_sub(before);
            self.insert(attempt, entry, is_due);
        }
    }

    /// The oldest loaded and closed attempt that is newer than `after`.
    pub fn oldest(&self, after: Option<AgeKey>) -> Option<(AttemptId, DiskUsage)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (_, attempt) = self.by_age.range((start, Bound::Unbounded)).find(|(_, attempt)| !self.is_open(*attempt))?;
        Some((*attempt, self.entries.get(attempt)?.usage))
    }

    /// No closed attempt was written before this time.
    pub fn oldest_ms(&self) -> Option<u64> {
        let loaded = self.oldest(None).map(|(_, usage)| usage.written_ms);
        loaded.into_iter().chain(self.summaries.oldest(None).map(|(oldest_ms, _)| oldest_ms)).min()
    }

    /// The sizes of closed output that was written before `written_ms`, other than `excluded`.
    pub fn disk_bytes_before(&self, written_ms: u64, excluded: AttemptId) -> impl Iterator<Item = u64> {
        let older = self.by_age.iter().take_while(move |(at, _)| *at < written_ms).map(|(_, attempt)| attempt);
        let evictable = older.filter(move |attempt| **attempt != excluded && !self.is_open(**attempt));
        let loaded = evictable.map(|attempt| self.entries[attempt].usage.disk_bytes);
        loaded.chain(self.summaries.disk_bytes_before(written_ms))
    }

    pub fn take_changed(&mut self) -> BTreeSet<JobId> {
        std::mem::take(&mut self.changed)
    }

    pub fn clear(&mut self) {
        *self = Self { entries_max: self.entries_max, ..Self::default() };
    }

    /// Returns the entry, and whether it was due for a check.
    fn remove(&mut self, attempt: AttemptId) -> Option<(IndexEntry, bool)> {
        let entry = self.entries.remove(&attempt)?;
        let key = (entry.usage.written_ms, attempt);
        self.by_age.remove(&key);
        self.disk_bytes -= entry.usage.disk_bytes;
        self.unreplicated -= usize::from(entry.is_unreplicated());
        Some((entry, self.due.remove(&key)))
    }

    fn insert(&mut self, attempt: AttemptId, entry: IndexEntry, is_due: bool) {
        let key = (entry.usage.written_ms, attempt);
        self.by_age.insert(key);
        if is_due {
            self.due.insert(key);
        }
        self.disk_bytes += entry.usage.disk_bytes;
        self.unreplicated += usize::from(entry.is_unreplicated());
        self.entries.insert(attempt, entry);
    }
}

/// Loading and unloading.
impl OutputIndex {
    pub fn entries_max(&self) -> Option<usize> {
        self.entries_max
    }

    pub fn set_entries_max(&mut self, entries_max: usize) {
        self.entries_max = Some(entries_max);
    }

    /// Whether the job can have attempts that are not loaded.
    pub fn is_summarized(&self, job: JobId) -> bool {
        self.summaries.contains(JobGroup::of(job))
    }

    /// The next group after `after` that can have an unloaded attempt from before `written_ms`, or from any time.
    pub fn older_group(&self, after: Option<GroupAge>, written_ms: Option<u64>) -> Option<GroupAge> {
        self.summaries.oldest(after).filter(|(oldest_ms, _)| written_ms.is_none_or(|at| *oldest_ms < at))
    }

    /// The caller then updates every job of the group, and calls [`Self::end_load`].
    pub fn begin_load(&mut self, group: JobGroup) {
        self.loading.push(group);
    }

    pub fn end_load(&mut self, group: JobGroup) {
        if let Some(position) = self.loading.iter().position(|loading| *loading == group) {
            self.loading.swap_remove(position);
            self.summaries.discard(group);
        }
    }

    fn load(&mut self, attempt: AttemptId, usage: DiskUsage) -> Option<(IndexEntry, bool)> {
        // An attempt is loaded before it is opened, so an open one without an entry is new.
        if self.is_open(attempt) { None } else { self.summaries.take(JobGroup::of(attempt.job), usage) }
    }

    /// Unloads half of the entries at a time, so that the pass over all of them is rare. Spares the job `in_use`.
    fn unload_excess(&mut self, in_use: JobId) {
        let Some(half) = self.entries_max.map(|entries_max| entries_max / 2) else { return };
        if self.entries.len() <= self.retained.max(half) + half {
            return;
        }

        let unpinned =
            self.by_age.iter().copied().filter(|(_, attempt)| attempt.job != in_use && !self.is_pinned(attempt.job));
        let (due, checked): (Vec<_>, Vec<_>) = unpinned.skip(half / 2).partition(|key| self.due.contains(key));
        for (_, attempt) in due.into_iter().rev().skip(half / 2).chain(checked) {
            let (entry, is_due) = self.remove(attempt).expect("every age belongs to an entry");
            self.summaries.add(JobGroup::of(attempt.job), &entry, is_due);
            // The next sweep visits every job.
            self.changed.remove(&attempt.job);
        }
        self.retained = self.entries.len();
    }

    fn is_pinned(&self, job: JobId) -> bool {
        let group = JobGroup::of(job);
        self.checking == Some(group)
            || self.loading.contains(&group)
            || self.open.range(attempts_of(job..=job)).next().is_some()
    }
}

/// Open attempts.
impl OutputIndex {
    pub fn is_open(&self, attempt: AttemptId) -> bool {
        self.open.contains_key(&attempt)
    }

    pub fn open(&mut self, attempt: AttemptId) {
        self.open.entry(attempt).or_insert(OpenAttempt {
            written_at: Instant::now(),
            is_local: false,
            compared_at: None,
        });
    }

    /// Records that a piece was accepted. Rejected pieces must not count, or their retries would keep the attempt open.
    pub fn touch(&mut self, attempt: AttemptId) {
        if let Some(activity) = self.open.get_mut(&attempt) {
            activity.written_at = Instant::now();
        }
    }

    pub fn close(&mut self, attempt: AttemptId) {
        self.open.remove(&attempt);
        if self.entries.contains_key(&attempt) {
            self.changed.insert(attempt.job);
        }
    }

    /// Each open attempt, and the time since its last write.
    pub fn open_attempts(&self) -> Vec<(AttemptId, Duration)> {
        self.open.iter().map(|(attempt, activity)| (*attempt, activity.written_at.elapsed())).collect()
    }

    pub fn mark_local(&mut self, attempt: AttemptId) {
        if let Some(activity) = self.open.get_mut(&attempt) {
            activity.is_local = true;
        }
    }

    pub fn mark_compared(&mut self, attempt: AttemptId) {
        if let Some(activity) = self.open.get_mut(&attempt) {
            activity.compared_at = Some(Instant::now());
        }
    }

    pub fn is_local(&self, attempt: AttemptId) -> bool {
        self.open.get(&attempt).is_some_and(|activity| activity.is_local)
    }

    pub fn was_just_compared(&self, attempt: AttemptId) -> bool {
        let compared_at = self.open.get(&attempt).and_then(|activity| activity.compared_at);
        compared_at.is_some_and(|at| at.elapsed() < COMPARISON_LIFETIME)
    }
}

/// Second copies.
impl OutputIndex {
    /// The number of closed attempts without a verified second copy.
    pub fn unreplicated_count(&self) -> usize {
        let open = self.open.keys().filter_map(|attempt| self.entries.get(attempt));
        self.summaries.totals().unreplicated + self.unreplicated - open.filter(|entry| entry.is_unreplicated()).count()
    }

    /// The loaded and closed attempts that need a check, newest first.
    pub fn due(&self) -> impl Iterator<Item = DueAttempt> {
        let closed = self.due.iter().rev().map(|(_, attempt)| *attempt).filter(move |attempt| !self.is_open(*attempt));
        closed.filter_map(move |attempt| {
            let entry = self.entries.get(&attempt)?;
            Some(DueAttempt { attempt, usage: entry.usage, holder: entry.holder })
        })
    }

    /// The groups whose unloaded attempts need a check, newest first, each with the length of their output.
    pub fn due_groups(&self) -> impl Iterator<Item = (JobGroup, u64)> {
        self.summaries.due()
    }

    /// Chooses the next group to load for a check, once the previous one is done.
    pub fn begin_group_check(&mut self) -> Option<JobGroup> {
        if self.due().any(|due| self.checking == Some(JobGroup::of(due.attempt.job))) {
            return None;
        }
        self.checking = self.summaries.due().next().map(|(group, _)| group);
        self.checking
    }

    /// Records the result of a check. Returns false, and leaves the attempt due, if its length has changed since the
    /// check.
    pub fn record_holder(&mut self, checked: &DueAttempt, holder: Option<u64>) -> bool {
        let Some((entry, is_due)) = self.remove(checked.attempt) else { return true };
        let is_current = entry.usage.length == checked.usage.length;
        if is_current {
            self.insert(checked.attempt, IndexEntry { holder, ..entry }, false);
        } else {
            self.insert(checked.attempt, entry, is_due);
        }
        is_current
    }

    pub fn recheck_all(&mut self) {
        self.due = self.by_age.clone();
        self.summaries.recheck_all();
    }

    /// Schedules a check of every attempt that has no copy on one of `members`.
    pub fn recheck_unreplicated(&mut self, members: &BTreeSet<u64>) {
        self.summaries.recheck_unreplicated(members);
        self.unreplicated = 0;
        for (attempt, entry) in &mut self.entries {
            entry.holder = entry.holder.filter(|holder| members.contains(holder));
            if entry.is_unreplicated() {
                self.unreplicated += 1;
                self.due.insert((entry.usage.written_ms, *attempt));
            }
        }
    }

    /// Schedules a check, which repairs the attempt.
    pub fn mark_corrupt(&mut self, attempt: AttemptId) {
        match self.remove(attempt) {
            Some((entry, _)) => self.insert(attempt, IndexEntry { verified: None, ..entry }, true),
            None => self.summaries.recheck(JobGroup::of(attempt.job)),
        }
    }

    pub fn verified(&self, attempt: AttemptId) -> Option<ChangeTime> {
        self.entries.get(&attempt)?.verified
    }

    pub fn set_verified(&mut self, attempt: AttemptId, changed: ChangeTime) {
        if let Some(entry) = self.entries.get_mut(&attempt) {
            entry.verified = Some(changed);
        }
    }
}

fn attempts_of(jobs: RangeInclusive<JobId>) -> RangeInclusive<AttemptId> {
    let (first, last) = jobs.into_inner();
    AttemptId { job: first, lease: LeaseId(0) }..=AttemptId { job: last, lease: LeaseId(u64::MAX) }
}
