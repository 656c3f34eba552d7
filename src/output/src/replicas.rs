//! Describes the stored output to other members, and tracks which attempts have a second copy.
//!
//! Nothing about second copies is written to disk, because the other member can lose its files at any time.

use std::{
    collections::BTreeSet,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use super::{
    AttemptId, DiskUsage, DueAttempt, IoClass, OutputStore, Stream,
    layout::{self, Segment},
    reader::ranges,
    writer::SEGMENTS_MAX,
};

/// An inventory covers as many attempts as can be verified in this time, and at least one.
const INVENTORY_TIME_LIMIT: Duration = Duration::from_millis(250);
/// A removal that is retried within this time continues its audit. Starting over might never finish on a large store.
const AUDIT_LIFETIME: Duration = Duration::from_secs(300);
/// How long other members are preferred after a copy to one member has failed.
const FAILURE_LIFETIME: Duration = Duration::from_secs(60);

/// What a member stores of the requested attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// One item for each attempt, in the order of the request. It can be shorter than the request.
    pub holdings: Vec<AttemptInventory>,
    pub capacity: ReplicaCapacity,
}

/// The intact parts of one attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptInventory {
    pub stdout: StreamInventory,
    pub stderr: StreamInventory,
    pub has_corrupt_segments: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamInventory {
    /// The start and end of each contiguous range.
    pub ranges: Vec<(u64, u64)>,
    /// The only gap is the middle that the stream limit dropped.
    pub is_trimmed: bool,
}

/// Which copies a member would retain. Without this, members would resend what the others have just evicted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCapacity {
    /// What fits without an eviction.
    pub free_bytes: u64,
    /// When the output that would be evicted next was written.
    pub oldest_ms: Option<u64>,
    /// A member of 0.15.0 deletes output from before this time. Newer members send 0.
    pub expired_ms: u64,
}

impl AttemptInventory {
    pub fn stream(&self, stream: Stream) -> &StreamInventory {
        match stream {
            Stream::Stdout => &self.stdout,
            Stream::Stderr => &self.stderr,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.stdout.ranges.is_empty() && self.stderr.ranges.is_empty()
    }

    /// Whether this is a complete copy of `original`.
    pub fn covers(&self, original: &Self) -> bool {
        self.stdout.covers(&original.stdout) && self.stderr.covers(&original.stderr)
    }
}

impl StreamInventory {
    fn covers(&self, original: &Self) -> bool {
        let end = |holding: &Self| holding.ranges.last().map_or(0, |(_, end)| *end);
        let contains = |(start, end): &(u64, u64)| self.ranges.iter().any(|(from, to)| from <= start && end <= to);
        // A member with a lower stream limit can never store more.
        (self.is_trimmed && end(self) >= end(original)) || original.ranges.iter().all(contains)
    }
}

impl ReplicaCapacity {
    /// Whether a copy fits without an eviction.
    pub fn fits(&self, copy: DiskUsage) -> bool {
        copy.written_ms >= self.expired_ms && copy.disk_bytes.max(copy.length) <= self.free_bytes
    }

    /// Whether the member has output that a copy may replace. [`OutputStore::has_space_for`] checks the amount.
    pub fn has_older_than(&self, copy: DiskUsage) -> bool {
        copy.written_ms >= self.expired_ms && self.oldest_ms.is_some_and(|oldest_ms| oldest_ms < copy.written_ms)
    }
}

impl OutputStore {
    /// Lists and verifies the files of `attempts`. An unreadable attempt is reported as missing.
    pub fn inventory(&self, attempts: &[AttemptId]) -> Inventory {
        let started = Instant::now();
        let mut holdings = Vec::new();
        for &attempt in attempts {
            holdings.push(self.attempt_inventory(attempt).unwrap_or_default());
            if started.elapsed() > INVENTORY_TIME_LIMIT {
                break;
            }
        }
        Inventory { holdings, capacity: self.capacity() }
    }

    /// The number of closed attempts without a verified second copy.
    pub fn unreplicated_count(&self) -> usize {
        self.index().unreplicated_count()
    }

    /// Whether attempts that [`Self::due_attempts`] does not return yet need a check.
    pub fn has_unloaded_due_attempts(&self) -> bool {
        self.index().due_groups().next().is_some()
    }

    /// Loads more attempts for [`Self::due_attempts`], once those of the previous call have been checked.
    pub fn load_due_attempts(&self) -> io::Result<()> {
        let Some(group) = self.index().begin_group_check() else { return Ok(()) };
        self.load_group(group, |job| self.synchronize(job).map(drop))
    }

    /// At most `count` loaded attempts whose second copy needs a check, newest first.
    pub fn due_attempts(&self, count: usize) -> Vec<DueAttempt> {
        self.index().due().take(count).collect()
    }

    /// The total length of the attempts that need a check.
    pub fn due_bytes(&self) -> u64 {
        let index = self.index();
        let unloaded = index.due_groups().map(|(_, length)| length);
        index.due().map(|due| due.usage.length).chain(unloaded).fold(0, u64::saturating_add)
    }

    /// Records which member has a second copy. Returns false if the attempt has changed since the check and is still
    /// due.
    pub fn record_holder(&self, checked: &DueAttempt, holder: Option<u64>) -> bool {
        self.index().record_holder(checked, holder)
    }

    /// Records that a member could not list or store copies. Further failures do not extend the record, so a slow
    /// member regularly gets the normal timeouts again.
    pub fn record_failed_target(&self, member: u64) {
        if !self.has_target_failed(member) {
            self.failed_targets.lock().insert(member, Instant::now());
        }
    }

    /// Whether a member has failed recently.
    pub fn has_target_failed(&self, member: u64) -> bool {
        self.failed_targets.lock().get(&member).is_some_and(|at| at.elapsed() < FAILURE_LIFETIME)
    }

    /// Schedules a check of every attempt.
    pub fn recheck_all(&self) {
        self.index().recheck_all();
    }

    /// Schedules a check of every attempt that has no copy on one of `members`.
    pub fn recheck_unreplicated(&self, members: &BTreeSet<u64>) {
        self.index().recheck_unreplicated(members);
    }

    /// Held by the task that works through the due attempts, so that it sees the result of every check.
    pub fn replication_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.replication
    }

    /// Scans the disk and schedules a check of every attempt, unless an audit for member `leaving` is already in
    /// progress.
    ///
    /// A scan that has started continues if the caller times out. A retry waits for it without occupying a thread.
    pub async fn begin_audit(self: &Arc<Self>, leaving: u64, now_ms: u64) -> io::Result<()> {
        let mut audit = Arc::clone(&self.audit).lock_owned().await;
        if audit.is_some_and(|(member, at)| member == leaving && at.elapsed() < AUDIT_LIFETIME) {
            *audit = Some((leaving, Instant::now()));
            return Ok(());
        }
        let scanning = self.run_blocking(IoClass::Background, move |outputs| {
            let scanned = outputs.scan(now_ms);
            outputs.recheck_all();
            *audit = Some((leaving, Instant::now()));
            scanned
        });
        scanning.await
    }

    pub fn end_audit(&self) {
        // If the lock is busy, another audit has begun and replaces this one.
        if let Ok(mut audit) = self.audit.try_lock() {
            *audit = None;
        }
    }

    /// Gives a copy the age of its original, so that it is evicted in the same order.
    pub fn set_written_time(&self, attempt: AttemptId, written_ms: u64) -> io::Result<()> {
        let _writers = self.write_lock();
        for segment in self.segments(attempt)? {
            layout::set_modified_time(&segment.path, written_ms)?;
        }
        self.refresh(attempt.job)
    }

    fn attempt_inventory(&self, attempt: AttemptId) -> io::Result<AttemptInventory> {
        let mut segments = self.synchronize(attempt.job)?.segments;
        segments.retain(|segment| segment.name.lease == attempt.lease);

        // Unchanged files are read once per process. Reading all output at every check would saturate the disk.
        let Some(changed) = segments.iter().map(|segment| segment.changed).max() else {
            return Ok(AttemptInventory::default());
        };
        let verified = self.index().verified(attempt);
        if verified.is_none_or(|verified| verified < changed) {
            segments.iter().try_for_each(|segment| self.verifier.verify(segment))?;
        }

        let has_corrupt_segments = segments.iter().any(|segment| self.verifier.is_corrupt(segment));
        if !has_corrupt_segments {
            self.index().set_verified(attempt, changed);
        } else if verified.is_some() {
            // Only the first detection schedules a repair. Two members with corrupt copies would otherwise keep
            // triggering each other's checks.
            self.index().mark_corrupt(attempt);
        }

        segments.retain(|segment| self.is_usable(segment));
        let (stdout, stderr): (Vec<_>, Vec<_>) =
            segments.into_iter().partition(|segment| segment.name.stream == Stream::Stdout);
        Ok(AttemptInventory {
            stdout: stream_inventory(&stdout),
            stderr: stream_inventory(&stderr),
            has_corrupt_segments,
        })
    }
}

fn stream_inventory(segments: &[Segment]) -> StreamInventory {
    let ranges = ranges(segments);
    let is_trimmed = segments.len() >= SEGMENTS_MAX
        && matches!(ranges[..], [(0, _), (resumes, _)] if resumes == segments[SEGMENTS_MAX / 2].name.offset);
    StreamInventory { ranges, is_trimmed }
}
