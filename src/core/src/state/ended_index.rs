//! The index of finished jobs by finish time. Memory holds only counts and the oldest finish times, and the jobs are
//! rows.
//!
//! Archiving by age reports how many jobs remain to be archived. Jobs are counted per minute, so computing this number
//! visits the minutes before the cutoff and the jobs in the cutoff's minute, but never all jobs.

use std::collections::BTreeMap;

use raftq_types::{
    id_bitmap,
    ids::{JobId, WallMs},
    settings::ClusterPolicy,
};

use crate::rows::{FinishTimeEntry, FinishTimeKey, FinishedPlace, JobSpan, RowChanges, RowReader, TypedRows, keys};

const MINUTE_MS: u64 = 60_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinishedIndex {
    /// The number of finished, unarchived jobs per minute of finish time.
    minutes: BTreeMap<u64, u64>,
    /// The oldest finish times of the unarchived and the archived jobs.
    oldest_ended: Option<WallMs>,
    oldest_archived: Option<WallMs>,
    /// Set when the current command removed a job with the oldest finish time, which [`Self::refresh`] must then
    /// recompute.
    stale: bool,
}

impl FinishedIndex {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut minutes = BTreeMap::new();
        rows.scan_all().for_each(|keys::EndedMinute(minute), jobs| {
            minutes.insert(minute, jobs);
        });

        // The oldest times are not stored, so search both indexes from their start.
        let mut index = Self { minutes, oldest_ended: Some(WallMs(0)), oldest_archived: Some(WallMs(0)), stale: true };
        index.refresh(&RowChanges::default(), rows);
        index
    }

    pub fn add_finished(&mut self, changes: &mut RowChanges, rows: &dyn RowReader, end: WallMs, id: JobId) {
        add(changes, rows, FinishedPlace::Unarchived, end, id.into());
        self.oldest_ended = Some(self.oldest_ended.map_or(end, |oldest| oldest.min(end)));
        let minute = end.0 / MINUTE_MS;
        let jobs = self.minutes.entry(minute).or_default();
        *jobs += 1;
        changes.put(keys::EndedMinute(minute), *jobs);
    }

    pub fn remove_finished(
        &mut self,
        changes: &mut RowChanges,
        rows: &dyn RowReader,
        end: WallMs,
        ids: impl Into<JobSpan>,
    ) {
        let ids = ids.into();
        remove(changes, rows, FinishedPlace::Unarchived, end, ids);
        self.stale |= self.oldest_ended == Some(end);
        let minute = end.0 / MINUTE_MS;
        let jobs = self.minutes.get_mut(&minute).expect("an ended job was counted");
        *jobs -= ids.count();
        if *jobs > 0 {
            changes.put(keys::EndedMinute(minute), *jobs);
            return;
        }
        self.minutes.remove(&minute);
        changes.delete(keys::EndedMinute(minute));
    }

    pub fn add_archived(
        &mut self,
        changes: &mut RowChanges,
        rows: &dyn RowReader,
        end: WallMs,
        ids: impl Into<JobSpan>,
    ) {
        add(changes, rows, FinishedPlace::Archived, end, ids.into());
        self.oldest_archived = Some(self.oldest_archived.map_or(end, |oldest| oldest.min(end)));
    }

    pub fn remove_archived(
        &mut self,
        changes: &mut RowChanges,
        rows: &dyn RowReader,
        end: WallMs,
        ids: impl Into<JobSpan>,
    ) {
        remove(changes, rows, FinishedPlace::Archived, end, ids.into());
        self.stale |= self.oldest_archived == Some(end);
    }

    /// Recomputes the oldest finish times. This runs once per command, because a scan after each removal would step
    /// over all previously deleted rows. The scan starts at the previous oldest time, because no job is older and the
    /// rows that earlier commands deleted precede that time.
    pub fn refresh(&mut self, changes: &RowChanges, rows: &dyn RowReader) {
        if !self.stale {
            return;
        }
        self.stale = false;

        let first_end = |place, previous: Option<WallMs>| {
            let first = FinishTimeKey { place, end: previous?, span: 0 };
            changes.scan_from(rows, first).first_key().map(|key| key.end)
        };
        self.oldest_ended = first_end(FinishedPlace::Unarchived, self.oldest_ended);
        self.oldest_archived = first_end(FinishedPlace::Archived, self.oldest_archived);
    }

    /// Returns the number of unarchived jobs that finished before `cutoff`.
    pub fn count_finished_before(&self, changes: &RowChanges, rows: &dyn RowReader, cutoff: WallMs) -> u64 {
        let split = cutoff.0 / MINUTE_MS;
        let mut jobs: u64 = self.minutes.range(..split).map(|(_, jobs)| jobs).sum();
        if !self.minutes.contains_key(&split) {
            return jobs;
        }

        let first = FinishTimeKey { place: FinishedPlace::Unarchived, end: WallMs(split * MINUTE_MS), span: 0 };
        let partial_minute = changes.scan_from(rows, first).before(FinishTimeKey { end: cutoff, ..first });
        partial_minute.for_each(|key, entry| jobs += key.jobs(entry).count());
        jobs
    }

    /// Returns the number of finished, unarchived jobs.
    pub fn finished_count(&self) -> u64 {
        self.minutes.values().sum()
    }

    /// Returns the number of unarchived jobs that finished in this minute or the previous minute.
    pub fn recent_count(&self, now: WallMs) -> u64 {
        let minute = now.0 / MINUTE_MS;
        self.minutes.range(minute.saturating_sub(1)..=minute).map(|(_, jobs)| jobs).sum()
    }

    /// Returns the first `limit` jobs that finished before `cutoff` and sort after `after`, in order of finish time.
    pub fn oldest_jobs(
        &self,
        changes: &RowChanges,
        rows: &dyn RowReader,
        place: FinishedPlace,
        after: Option<(WallMs, JobId)>,
        cutoff: WallMs,
        limit: usize,
    ) -> Vec<(WallMs, JobId)> {
        let oldest = match place {
            FinishedPlace::Unarchived => self.oldest_ended,
            FinishedPlace::Archived => self.oldest_archived,
        };
        let Some(oldest) = oldest.filter(|oldest| *oldest < cutoff && limit > 0) else { return Vec::new() };
        let first = match after {
            Some((end, id)) => FinishTimeKey { place, end, span: JobSpan::from(id).span },
            // Only deleted rows precede the oldest time, and a scan would have to step over them.
            None => FinishTimeKey { place, end: oldest, span: 0 },
        };

        let mut chunk = Vec::new();
        changes.scan_from(rows, first).before(FinishTimeKey { place, end: cutoff, span: 0 }).visit_while(
            |key, entry| {
                let jobs = key.jobs(entry).ids().map(|id| (key.end, id));
                chunk.extend(jobs.filter(|job| after.is_none_or(|after| *job > after)).take(limit - chunk.len()));
                chunk.len() < limit
            },
        );
        chunk
    }

    /// Returns when the next job must be archived or deleted, which is 1 ms after it reaches the configured age.
    pub fn next_deadline(&self, settings: &ClusterPolicy) -> Option<WallMs> {
        let archive = due(self.oldest_ended, settings.archive_after_ms);
        let delete = due(self.oldest_archived, settings.delete_after_ms);
        [archive, delete].into_iter().flatten().min()
    }
}

fn add(changes: &mut RowChanges, rows: &dyn RowReader, place: FinishedPlace, end: WallMs, ids: JobSpan) {
    changes.add_finish_times(rows, FinishTimeKey { place, end, span: ids.span }, ids.bits);
}

fn remove(changes: &mut RowChanges, rows: &dyn RowReader, place: FinishedPlace, end: WallMs, ids: JobSpan) {
    let key = FinishTimeKey { place, end, span: ids.span };
    let stored = changes.read(rows, key).map_or(0, FinishTimeEntry::bits);

    // The jobs that the bitmap lacks have legacy rows, or no row while a callback or their queue retains them.
    for id in id_bitmap::ids(ids.span, ids.bits & !stored) {
        let legacy_key = FinishTimeKey { span: id.0, ..key };
        if changes.read(rows, legacy_key) == Some(FinishTimeEntry::LegacyJob) {
            changes.delete(legacy_key);
        }
    }

    match stored & !ids.bits {
        remaining if remaining == stored => {}
        0 => changes.delete(key),
        remaining => changes.put(key, FinishTimeEntry::Bitmap(remaining)),
    }
}

fn due(oldest: Option<WallMs>, after_ms: Option<u64>) -> Option<WallMs> {
    let oldest = oldest?;
    let after_ms = after_ms?;
    Some(WallMs(oldest.0.saturating_add(after_ms).saturating_add(1)))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::{
        rows::{Row, RowKey},
        testing::MemoryRows,
    };

    /// Counts the rows that are read.
    #[derive(Default)]
    struct CountingRows {
        rows: MemoryRows,
        read: Cell<u64>,
    }

    impl RowReader for CountingRows {
        fn get(&self, key: &RowKey) -> Option<Row> {
            self.rows.get(key)
        }

        fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
            self.rows.scan(from, end, &mut |key, row| {
                self.read.set(self.read.get() + 1);
                each(key, row)
            });
        }
    }

    const JOBS: u64 = 1000;

    /// Stores jobs 1 to [`JOBS`], which finished one millisecond apart.
    fn ended() -> (FinishedIndex, CountingRows) {
        let mut ended_index = FinishedIndex::default();
        let mut rows = CountingRows::default();
        let mut changes = RowChanges::default();
        (1..=JOBS).for_each(|at| ended_index.add_finished(&mut changes, &rows, WallMs(at), JobId(at)));
        rows.rows.store(changes);
        (ended_index, rows)
    }

    #[test]
    fn oldest_finish_lookup_skips_deleted_rows() {
        const CHUNK: u64 = 10;
        let (mut ended_index, rows) = ended();

        // One batch may hold all the chunks, as when a log is replayed.
        let mut changes = RowChanges::default();
        for first in (1..=JOBS).step_by(CHUNK as usize) {
            (first..first + CHUNK)
                .for_each(|at| ended_index.remove_finished(&mut changes, &rows, WallMs(at), JobId(at)));
            ended_index.refresh(&changes, &rows);
            assert_eq!(ended_index.oldest_ended, (first + CHUNK <= JOBS).then_some(WallMs(first + CHUNK)));
        }

        let chunks = JOBS / CHUNK;
        assert!(rows.read.get() <= JOBS + chunks, "{} rows read for {JOBS} jobs", rows.read.get());
    }

    #[test]
    fn loaded_history_matches_stored_history() {
        let (mut ended_index, mut rows) = ended();
        let mut changes = RowChanges::default();

        ended_index.remove_finished(&mut changes, &rows, WallMs(1), JobId(1));
        ended_index.add_archived(&mut changes, &rows, WallMs(1), JobId(1));
        ended_index.refresh(&changes, &rows);
        rows.rows.store(changes);

        assert_eq!(FinishedIndex::load(&rows), ended_index);
        assert_eq!(ended_index.oldest_ended, Some(WallMs(2)));
        assert_eq!(ended_index.oldest_archived, Some(WallMs(1)));
        assert_eq!(FinishedIndex::load(&MemoryRows::default()), FinishedIndex::default());
    }

    #[test]
    fn cutoff_count_reads_only_boundary_minute() {
        let (mut ended_index, mut rows) = ended();
        let mut changes = RowChanges::default();
        let late = 2 * MINUTE_MS;
        for (at, id) in [(late, 2001), (late + 5, 2002), (late + 9, 2003)] {
            ended_index.add_finished(&mut changes, &rows, WallMs(at), JobId(id));
        }
        rows.rows.store(changes);

        let before = |cutoff| ended_index.count_finished_before(&RowChanges::default(), &rows, WallMs(cutoff));
        assert_eq!(before(0), 0);
        assert_eq!(before(MINUTE_MS), JOBS);
        assert_eq!(before(late), JOBS);
        assert_eq!(before(late + 1), JOBS + 1);

        rows.read.set(0);
        assert_eq!(before(late + 9), JOBS + 2);
        assert_eq!(before(late + 10), JOBS + 3);
        assert!(rows.read.get() <= 6, "{} rows read", rows.read.get());
    }

    /// Older versions wrote one index row per job.
    #[test]
    fn legacy_per_job_index_rows_are_read_and_removed() {
        let mut ended_index = FinishedIndex::default();
        let mut rows = CountingRows::default();
        let mut changes = RowChanges::default();
        ended_index.add_finished(&mut changes, &rows, WallMs(5), JobId(700));
        changes.delete(RowKey::EndedAt(WallMs(5), id_bitmap::span_and_bit(JobId(700)).0));
        changes.rows.insert(RowKey::EndedAt(WallMs(5), 700), Some(Row::Mark));
        rows.rows.store(changes);

        let mut changes = RowChanges::default();
        ended_index.add_finished(&mut changes, &rows, WallMs(6), JobId(701));
        let mut indexed = Vec::new();
        let first = FinishTimeKey { place: FinishedPlace::Unarchived, end: WallMs(0), span: 0 };
        changes.scan_from(&rows, first).for_each(|key, entry| {
            indexed.extend(key.jobs(entry).ids().map(|id| (key.end.0, id.0)));
        });
        assert_eq!(indexed, [(5, 700), (6, 701)]);
        assert_eq!(ended_index.count_finished_before(&changes, &rows, WallMs(6)), 1);

        ended_index.remove_finished(&mut changes, &rows, WallMs(5), JobId(700));
        ended_index.refresh(&changes, &rows);
        assert_eq!(ended_index.oldest_ended, Some(WallMs(6)));
    }
}
