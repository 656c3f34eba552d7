//! An in-memory summary of the stored output, so that eviction, replication and metrics need no directory scan.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::{Duration, Instant},
};

use raftq_types::ids::{JobId, LeaseId};
use serde::{Deserialize, Serialize};

use super::AttemptId;

/// How long a comparison with the other members stays valid for a run that is being uploaded.
const COMPARISON_LIFETIME: Duration = Duration::from_secs(2);

/// The size and age of a segment, or of all segments of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DiskUsage {
    /// The allocated blocks, in bytes.
    pub disk_bytes: u64,
    pub length: u64,
    /// When the last byte was written, in milliseconds since the Unix epoch.
    pub written_ms: u64,
}

/// A closed run whose second copy needs to be verified or created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueAttempt {
    pub run: AttemptId,
    pub usage: DiskUsage,
    /// The member that had a copy at the last check.
    pub holder: Option<u64>,
}

/// Orders runs from oldest to newest.
pub type AgeKey = (u64, AttemptId);

#[derive(Debug, Default)]
pub struct OutputIndex {
    entries: BTreeMap<AttemptId, IndexEntry>,
    /// Runs that can still grow. They are neither evicted nor replicated.
    open: BTreeMap<AttemptId, OpenAttempt>,
    by_age: BTreeSet<AgeKey>,
    due: BTreeSet<AgeKey>,
    /// Jobs with new output since [`Self::take_changed`].
    changed: BTreeSet<JobId>,
    disk_bytes: u64,
    /// The number of entries without a second copy, including open ones.
    unreplicated: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct IndexEntry {
    usage: DiskUsage,
    holder: Option<u64>,
    /// A hash of the file metadata at the time when all checksums last matched.
    fingerprint: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct OpenAttempt {
    written_at: Instant,
    /// The command runs on this machine.
    is_local: bool,
    /// When the other members last had nothing newer.
    compared_at: Option<Instant>,
}

impl IndexEntry {
    fn is_unreplicated(&self) -> bool {
        self.holder.is_none() && self.usage.length > 0
    }
}

/// Stored files.
impl OutputIndex {
    pub fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    pub fn attempt_count(&self) -> usize {
        self.entries.len()
    }

    /// Each run with files, and whether it is open.
    pub fn attempts(&self) -> Vec<(AttemptId, bool)> {
        self.entries.keys().map(|run| (*run, self.is_open(*run))).collect()
    }

    pub fn jobs(&self) -> BTreeSet<JobId> {
        self.entries.keys().map(|run| run.job).collect()
    }

    pub fn usage_of(&self, job: JobId) -> BTreeMap<LeaseId, DiskUsage> {
        let runs =
            self.entries.range(AttemptId { job, lease: LeaseId(0) }..=AttemptId { job, lease: LeaseId(u64::MAX) });
        runs.map(|(run, entry)| (run.lease, entry.usage)).collect()
    }

    /// Replaces the entries of a job with the result of a listing.
    pub fn set_usage(&mut self, job: JobId, attempts: &BTreeMap<LeaseId, DiskUsage>) {
        for lease in self.usage_of(job).into_keys().filter(|lease| !attempts.contains_key(lease)) {
            self.remove(AttemptId { job, lease });
        }

        for (&lease, &usage) in attempts {
            let run = AttemptId { job, lease };
            let (entry, is_due) = self.remove(run).unwrap_or_default();
            if entry.usage.length == usage.length {
                self.insert(run, IndexEntry { usage, ..entry }, is_due);
            } else {
                self.insert(run, IndexEntry { usage, ..IndexEntry::default() }, true);
                self.changed.insert(job);
            }
        }

        if attempts.is_empty() {
            self.changed.remove(&job);
        }
    }

    /// Accounts for a write that changed the size of a stream from `before` to `after`.
    pub fn resize(&mut self, run: AttemptId, before: u64, after: u64) {
        if before != after {
            let (mut entry, is_due) = self.remove(run).unwrap_or_default();
            entry.usage.disk_bytes = (entry.usage.disk_bytes + after).saturating_sub(before);
            self.insert(run, entry, is_due);
        }
    }

    /// The oldest closed run that is newer than `after`.
    pub fn oldest(&self, after: Option<AgeKey>) -> Option<(AttemptId, DiskUsage)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (_, run) = self.by_age.range((start, Bound::Unbounded)).find(|(_, run)| !self.is_open(*run))?;
        Some((*run, self.entries.get(run)?.usage))
    }

    pub fn take_changed(&mut self) -> BTreeSet<JobId> {
        std::mem::take(&mut self.changed)
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the entry, and whether it was due for a check.
    fn remove(&mut self, run: AttemptId) -> Option<(IndexEntry, bool)> {
        let entry = self.entries.remove(&run)?;
        let key = (entry.usage.written_ms, run);
        self.by_age.remove(&key);
        self.disk_bytes -= entry.usage.disk_bytes;
        self.unreplicated -= usize::from(entry.is_unreplicated());
        Some((entry, self.due.remove(&key)))
    }

    fn insert(&mut self, run: AttemptId, entry: IndexEntry, is_due: bool) {
        let key = (entry.usage.written_ms, run);
        self.by_age.insert(key);
        if is_due {
            self.due.insert(key);
        }
        self.disk_bytes += entry.usage.disk_bytes;
        self.unreplicated += usize::from(entry.is_unreplicated());
        self.entries.insert(run, entry);
    }
}

/// Open runs.
impl OutputIndex {
    pub fn is_open(&self, run: AttemptId) -> bool {
        self.open.contains_key(&run)
    }

    pub fn open(&mut self, run: AttemptId) {
        self.open.entry(run).or_insert(OpenAttempt { written_at: Instant::now(), is_local: false, compared_at: None });
    }

    /// Records that a piece was accepted. Rejected pieces must not count, or their retries would keep the run open.
    pub fn touch(&mut self, run: AttemptId) {
        if let Some(activity) = self.open.get_mut(&run) {
            activity.written_at = Instant::now();
        }
    }

    pub fn close(&mut self, run: AttemptId) {
        self.open.remove(&run);
        if self.entries.contains_key(&run) {
            self.changed.insert(run.job);
        }
    }

    /// Each open run, and the time since its last write.
    pub fn open_attempts(&self) -> Vec<(AttemptId, Duration)> {
        self.open.iter().map(|(run, activity)| (*run, activity.written_at.elapsed())).collect()
    }

    pub fn mark_local(&mut self, run: AttemptId) {
        if let Some(activity) = self.open.get_mut(&run) {
            activity.is_local = true;
        }
    }

    pub fn mark_compared(&mut self, run: AttemptId) {
        if let Some(activity) = self.open.get_mut(&run) {
            activity.compared_at = Some(Instant::now());
        }
    }

    pub fn is_local(&self, run: AttemptId) -> bool {
        self.open.get(&run).is_some_and(|activity| activity.is_local)
    }

    pub fn was_just_compared(&self, run: AttemptId) -> bool {
        let compared_at = self.open.get(&run).and_then(|activity| activity.compared_at);
        compared_at.is_some_and(|at| at.elapsed() < COMPARISON_LIFETIME)
    }
}

/// Second copies.
impl OutputIndex {
    /// The number of closed runs without a verified second copy.
    pub fn unreplicated_count(&self) -> usize {
        let open = self.open.keys().filter_map(|run| self.entries.get(run));
        self.unreplicated - open.filter(|entry| entry.is_unreplicated()).count()
    }

    /// The closed runs that need a check, newest first.
    pub fn due(&self) -> impl Iterator<Item = DueAttempt> {
        let closed = self.due.iter().rev().map(|(_, run)| *run).filter(move |run| !self.is_open(*run));
        closed.filter_map(move |run| {
            let entry = self.entries.get(&run)?;
            Some(DueAttempt { run, usage: entry.usage, holder: entry.holder })
        })
    }

    /// Records the result of a check. Returns false, and leaves the run due, if its length has changed since the check.
    pub fn record_holder(&mut self, checked: &DueAttempt, holder: Option<u64>) -> bool {
        let Some((entry, is_due)) = self.remove(checked.run) else { return true };
        let is_current = entry.usage.length == checked.usage.length;
        if is_current {
            self.insert(checked.run, IndexEntry { holder, ..entry }, false);
        } else {
            self.insert(checked.run, entry, is_due);
        }
        is_current
    }

    pub fn recheck_all(&mut self) {
        self.due = self.by_age.clone();
    }

    /// Schedules a check of every run that has no copy on one of `members`.
    pub fn recheck_unreplicated(&mut self, members: &BTreeSet<u64>) {
        self.unreplicated = 0;
        for (run, entry) in &mut self.entries {
            entry.holder = entry.holder.filter(|holder| members.contains(holder));
            if entry.is_unreplicated() {
                self.unreplicated += 1;
                self.due.insert((entry.usage.written_ms, *run));
            }
        }
    }

    /// Schedules a check, which repairs the run.
    pub fn mark_corrupt(&mut self, run: AttemptId) {
        if let Some((entry, _)) = self.remove(run) {
            self.insert(run, IndexEntry { fingerprint: None, ..entry }, true);
        }
    }

    pub fn fingerprint(&self, run: AttemptId) -> Option<u64> {
        self.entries.get(&run)?.fingerprint
    }

    pub fn set_fingerprint(&mut self, run: AttemptId, fingerprint: u64) {
        if let Some(entry) = self.entries.get_mut(&run) {
            entry.fingerprint = Some(fingerprint);
        }
    }
}
