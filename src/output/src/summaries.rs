//! Totals of the attempts that the index has unloaded, with one summary for each group of job directories.
//!
//! A summary does not know its attempts, so an attempt that is loaded again assumes the worst state among them. That
//! causes a needless check at most.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use super::layout::{ChangeTime, DiskUsage, JobGroup};

/// Orders groups by their oldest attempt.
pub type GroupAge = (u64, JobGroup);

/// What the index knows about one attempt, and what a summary adds up.
#[derive(Clone, Copy, Debug, Default)]
pub struct IndexEntry {
    pub usage: DiskUsage,
    pub holder: Option<u64>,
    /// The checksums of the files that have not changed after this time are known to match.
    pub verified: Option<ChangeTime>,
}

impl IndexEntry {
    pub fn is_unreplicated(&self) -> bool {
        self.holder.is_none() && self.usage.length > 0
    }
}

#[derive(Debug, Default)]
pub struct GroupSummaries {
    by_group: BTreeMap<JobGroup, Summary>,
    by_age: BTreeSet<GroupAge>,
    totals: Totals,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub attempts: usize,
    pub disk_bytes: u64,
    /// At least the number of attempts without a second copy.
    pub unreplicated: usize,
}

#[derive(Clone, Copy, Debug)]
struct Summary {
    totals: Totals,
    length: u64,
    /// No attempt was written outside these times.
    oldest_ms: u64,
    newest_ms: u64,
    /// One of the members that have the copies. Removing any member checks all attempts, so one is enough.
    holder: Option<u64>,
    /// `None` if any attempt is unverified.
    verified: Option<ChangeTime>,
    is_due: bool,
}

impl GroupSummaries {
    pub fn totals(&self) -> Totals {
        self.totals
    }

    pub fn contains(&self, group: JobGroup) -> bool {
        self.by_group.contains_key(&group)
    }

    pub fn groups(&self) -> impl Iterator<Item = JobGroup> {
        self.by_group.keys().copied()
    }

    pub fn add(&mut self, group: JobGroup, entry: &IndexEntry, is_due: bool) {
        let DiskUsage { disk_bytes, length, written_ms } = entry.usage;
        let mut summary = self.remove(group).unwrap_or(Summary {
            totals: Totals::default(),
            length: 0,
            oldest_ms: written_ms,
            newest_ms: written_ms,
            holder: None,
            verified: entry.verified,
            is_due,
        });

        summary.totals.attempts += 1;
        summary.totals.disk_bytes += disk_bytes;
        summary.totals.unreplicated += usize::from(entry.is_unreplicated());
        summary.length = summary.length.saturating_add(length);
        summary.oldest_ms = summary.oldest_ms.min(written_ms);
        summary.newest_ms = summary.newest_ms.max(written_ms);
        summary.holder = summary.holder.or(entry.holder);
        summary.verified = summary.verified.zip(entry.verified).map(|(known, added)| known.max(added));
        summary.is_due |= is_due;
        self.insert(group, summary);
    }

    /// Takes an attempt out of its group's summary. Returns its entry, and whether it is due for a check.
    pub fn take(&mut self, group: JobGroup, usage: DiskUsage) -> Option<(IndexEntry, bool)> {
        let mut summary = self.remove(group)?;
        let holder = summary.holder.filter(|_| summary.totals.unreplicated == 0);

        // An operator may have changed the files, in which case the next scan corrects the totals.
        summary.totals.attempts -= 1;
        summary.totals.disk_bytes = summary.totals.disk_bytes.saturating_sub(usage.disk_bytes);
        summary.totals.unreplicated = summary.totals.unreplicated.min(summary.totals.attempts);
        summary.length = summary.length.saturating_sub(usage.length);
        if summary.totals.attempts > 0 {
            self.insert(group, summary);
        }
        Some((IndexEntry { usage, holder, verified: summary.verified }, summary.is_due))
    }

    /// Drops what remains of a summary once all files of its group are loaded.
    pub fn discard(&mut self, group: JobGroup) {
        self.remove(group);
    }

    /// The group that may have the oldest attempt, among those that follow `after`.
    pub fn oldest(&self, after: Option<GroupAge>) -> Option<GroupAge> {
        self.by_age.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)).next().copied()
    }

    /// The disk space of each group that was entirely written before `written_ms`.
    pub fn disk_bytes_before(&self, written_ms: u64) -> impl Iterator<Item = u64> {
        let older = self.by_group.values().filter(move |summary| summary.newest_ms < written_ms);
        older.map(|summary| summary.totals.disk_bytes)
    }

    /// The groups that need a check, newest first, each with the length of its output.
    pub fn due(&self) -> impl Iterator<Item = (JobGroup, u64)> {
        let due = self.by_group.iter().rev().filter(|(_, summary)| summary.is_due);
        due.map(|(group, summary)| (*group, summary.length))
    }

    pub fn recheck(&mut self, group: JobGroup) {
        self.by_group.entry(group).and_modify(|summary| summary.is_due = true);
    }

    pub fn recheck_all(&mut self) {
        self.by_group.values_mut().for_each(|summary| summary.is_due = true);
    }

    /// Schedules a check of every group that lacks a copy on one of `members`.
    pub fn recheck_unreplicated(&mut self, members: &BTreeSet<u64>) {
        self.totals.unreplicated = 0;
        for summary in self.by_group.values_mut() {
            if summary.holder.take_if(|holder| !members.contains(holder)).is_some() {
                summary.totals.unreplicated = summary.totals.attempts;
            }
            summary.is_due |= summary.totals.unreplicated > 0;
            self.totals.unreplicated += summary.totals.unreplicated;
        }
    }

    fn remove(&mut self, group: JobGroup) -> Option<Summary> {
        let summary = self.by_group.remove(&group)?;
        self.by_age.remove(&(summary.oldest_ms, group));
        self.totals.attempts -= summary.totals.attempts;
        self.totals.disk_bytes -= summary.totals.disk_bytes;
        self.totals.unreplicated -= summary.totals.unreplicated;
        Some(summary)
    }

    fn insert(&mut self, group: JobGroup, summary: Summary) {
        self.by_age.insert((summary.oldest_ms, group));
        self.totals.attempts += summary.totals.attempts;
        self.totals.disk_bytes += summary.totals.disk_bytes;
        self.totals.unreplicated += summary.totals.unreplicated;
        self.by_group.insert(group, summary);
    }
}
