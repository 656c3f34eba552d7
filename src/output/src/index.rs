//! An in-memory summary of the stored output, so that eviction, replication and metrics need no directory scan.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::{Duration, Instant},
};

use raftq_types::ids::{JobId, LeaseId};
use serde::{Deserialize, Serialize};

use super::AttemptId;

/// How long a comparison with the other members stays valid for an attempt that is being uploaded.
const COMPARISON_LIFETIME: Duration = Duration::from_secs(2);

/// The size and age of a segment, or of all segments of an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DiskUsage {
    /// The allocated blocks, in bytes.
    pub disk_bytes: u64,
    pub length: u64,
    /// When the last byte was written, in milliseconds since the Unix epoch.
    pub written_ms: u64,
}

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

    /// Each attempt with files, and whether it is open.
    pub fn attempts(&self) -> Vec<(AttemptId, bool)> {
        self.entries.keys().map(|attempt| (*attempt, self.is_open(*attempt))).collect()
    }

    pub fn jobs(&self) -> BTreeSet<JobId> {
        self.entries.keys().map(|attempt| attempt.job).collect()
    }

    pub fn usage_of(&self, job: JobId) -> BTreeMap<LeaseId, DiskUsage> {
        let attempts =
            self.entries.range(AttemptId { job, lease: LeaseId(0) }..=AttemptId { job, lease: LeaseId(u64::MAX) });
        attempts.map(|(attempt, entry)| (attempt.lease, entry.usage)).collect()
    }

    /// Replaces the entries of a job with the result of a listing.
    pub fn set_usage(&mut self, job: JobId, attempts: &BTreeMap<LeaseId, DiskUsage>) {
        for lease in self.usage_of(job).into_keys().filter(|lease| !attempts.contains_key(lease)) {
            self.remove(AttemptId { job, lease });
        }

        for (&lease, &usage) in attempts {
            let attempt = AttemptId { job, lease };
            let (entry, is_due) = self.remove(attempt).unwrap_or_default();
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

    /// The oldest closed attempt that is newer than `after`.
    pub fn oldest(&self, after: Option<AgeKey>) -> Option<(AttemptId, DiskUsage)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (_, attempt) = self.by_age.range((start, Bound::Unbounded)).find(|(_, attempt)| !self.is_open(*attempt))?;
        Some((*attempt, self.entries.get(attempt)?.usage))
    }

    pub fn take_changed(&mut self) -> BTreeSet<JobId> {
        std::mem::take(&mut self.changed)
    }

    pub fn clear(&mut self) {
        *self = Self::default();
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
        self.unreplicated - open.filter(|entry| entry.is_unreplicated()).count()
    }

    /// The closed attempts that need a check, newest first.
    pub fn due(&self) -> impl Iterator<Item = DueAttempt> {
        let closed = self.due.iter().rev().map(|(_, attempt)| *attempt).filter(move |attempt| !self.is_open(*attempt));
        closed.filter_map(move |attempt| {
            let entry = self.entries.get(&attempt)?;
            Some(DueAttempt { attempt, usage: entry.usage, holder: entry.holder })
        })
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
    }

    /// Schedules a check of every attempt that has no copy on one of `members`.
    pub fn recheck_unreplicated(&mut self, members: &BTreeSet<u64>) {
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
        if let Some((entry, _)) = self.remove(attempt) {
            self.insert(attempt, IndexEntry { fingerprint: None, ..entry }, true);
        }
    }

    pub fn fingerprint(&self, attempt: AttemptId) -> Option<u64> {
        self.entries.get(&attempt)?.fingerprint
    }

    pub fn set_fingerprint(&mut self, attempt: AttemptId, fingerprint: u64) {
        if let Some(entry) = self.entries.get_mut(&attempt) {
            entry.fingerprint = Some(fingerprint);
        }
    }
}
