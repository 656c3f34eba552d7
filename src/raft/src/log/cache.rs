//! The part of the log that is in memory: the vote, the first, last and committed index, and the newest entries.
//!
//! The entries serve followers that keep up, which are at most about one second behind.

use std::collections::VecDeque;

use crate::{
    cache_size,
    log::commit::CommitRecord,
    storage::MetadataKey,
    types::{LogEntry, LogId, Vote, entry_bytes, entry_disk_bytes},
};

pub(crate) const VOTE: MetadataKey = MetadataKey(1);
pub(crate) const PURGED: MetadataKey = MetadataKey(2);
pub(crate) const COMMITTED: MetadataKey = MetadataKey(3);

/// The log size is recorded at intervals of this many bytes, so that finding a purge point does not require reading
/// entries.
const SIZE_MARK_INTERVAL_BYTES: u64 = 1 << 20;

#[derive(Default)]
pub struct LogCache {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    pub last: Option<LogId>,
    /// The last entry that is known to be committed.
    pub committed: Option<LogId>,
    pub commit_record: CommitRecord,
    /// The index of the very first entry: 0 except in openraft's conformance tests.
    base: u64,
    /// The newest entries, up to `last`, without a gap.
    entries: VecDeque<LogEntry>,
    bytes: usize,
    /// Entries below this index are on disk.
    durable_below: u64,
    /// About one mark for each [`SIZE_MARK_INTERVAL_BYTES`], oldest first.
    marks: VecDeque<SizeMark>,
    /// The disk space of all entries that were loaded or appended. Purging does not reduce it.
    appended_bytes: u64,
}

/// How many bytes were appended before the entry at `index`.
struct SizeMark {
    index: u64,
    bytes_before: u64,
}

impl LogCache {
    /// Creates an empty log whose entries up to `purged` have been purged.
    pub fn new(vote: Option<Vote>, purged: Option<LogId>, commit_record: CommitRecord) -> Self {
        Self { vote, purged, last: purged, commit_record, ..Self::default() }
    }

    pub fn first_index(&self) -> u64 {
        self.purged.map_or(self.base, |id| id.index + 1)
    }

    pub fn next_index(&self) -> u64 {
        self.last.map_or(0, |id| id.index + 1)
    }

    /// Entries below this index are on disk.
    pub fn durable_below(&self) -> u64 {
        self.durable_below
    }

    /// Limits `[start, end)` to the entries that the log has.
    pub fn clamp(&self, start: u64, end: u64) -> (u64, u64) {
        (start.max(self.first_index()), end.min(self.next_index()))
    }

    /// The index of the oldest entry in memory.
    pub fn cached_from(&self) -> u64 {
        self.next_index() - self.entries.len() as u64
    }

    /// The entries of `[start, end)` that are in memory.
    pub fn cached(&self, start: u64, end: u64) -> Vec<LogEntry> {
        let base = self.cached_from();
        let from = usize::try_from(start.saturating_sub(base)).expect("the cache fits in memory");
        let to = usize::try_from(end.saturating_sub(base)).expect("the cache fits in memory");
        if from >= to {
            return Vec::new();
        }
        self.entries.range(from..to).cloned().collect()
    }

    pub fn append(&mut self, entries: &[LogEntry]) {
        for entry in entries {
            self.push(entry.clone());
        }
    }

    /// Adds an entry that was read from disk.
    pub fn load(&mut self, entry: LogEntry) {
        if self.commit_record.covers(entry.log_id) {
            self.committed = Some(entry.log_id);
        }
        self.push(entry);
        self.mark_durable(self.next_index());
    }

    /// Records that entries below `index` are durable, which allows evicting them from the cache.
    pub fn mark_durable(&mut self, index: u64) {
        // Exclude entries that were truncated during the write, because other entries will replace them.
        self.durable_below = index.min(self.next_index());

        // An entry that is not durable exists nowhere else on this node, so it stays.
        while self.bytes > cache_size::log_bytes()
            && let Some(front) = self.entries.front()
            && front.log_id.index < self.durable_below
        {
            self.bytes -= entry_bytes(front);
            self.entries.pop_front();
        }
    }

    pub fn truncate_after(&mut self, last: Option<LogId>) {
        let next = last.map_or(0, |id| id.index + 1);
        if next >= self.next_index() {
            return;
        }

        while self.entries.back().is_some_and(|entry| entry.log_id.index >= next) {
            let entry = self.entries.pop_back().expect("the loop has seen it");
            self.bytes -= entry_bytes(&entry);
        }
        while self.marks.back().is_some_and(|mark| mark.index >= next) {
            self.marks.pop_back();
        }

        self.durable_below = self.durable_below.min(next);
        // Purged entries are not truncated, so `last` never falls below them.
        self.last = last.max(self.purged);
    }

    /// Removes the entries up to and including `upto`.
    pub fn purge(&mut self, upto: LogId) {
        while self.entries.front().is_some_and(|entry| entry.log_id.index <= upto.index) {
            let entry = self.entries.pop_front().expect("the loop has seen it");
            self.bytes -= entry_bytes(&entry);
        }
        while self.marks.front().is_some_and(|mark| mark.index <= upto.index) {
            self.marks.pop_front();
        }

        self.purged = self.purged.max(Some(upto));
        // An installed snapshot can be ahead of the whole log.
        self.last = self.last.max(Some(upto));
    }

    /// The approximate size of the entries on disk, in bytes.
    pub fn disk_bytes(&self) -> u64 {
        self.marks.front().map_or(0, |mark| self.appended_bytes - mark.bytes_before)
    }

    /// The last index that can be purged while retaining about `keep_bytes` of entries. `None` if there is nothing to
    /// purge.
    pub fn purge_point(&self, keep_bytes: u64) -> Option<u64> {
        let purgeable_bytes = self.appended_bytes.checked_sub(keep_bytes)?;
        let purgeable_marks = self.marks.partition_point(|mark| mark.bytes_before <= purgeable_bytes);
        let first_retained = self.marks.get(purgeable_marks.checked_sub(1)?)?;
        first_retained.index.checked_sub(1)
    }

    fn push(&mut self, entry: LogEntry) {
        if self.last.is_none() {
            self.base = entry.log_id.index;
        }

        let last_mark = self.marks.back();
        if last_mark.is_none_or(|mark| self.appended_bytes >= mark.bytes_before + SIZE_MARK_INTERVAL_BYTES) {
            self.marks.push_back(SizeMark { index: entry.log_id.index, bytes_before: self.appended_bytes });
        }

        self.appended_bytes += entry_disk_bytes(&entry);
        self.bytes += entry_bytes(&entry);
        self.last = Some(entry.log_id);
        self.entries.push_back(entry);
    }
}
