//! Estimates how much space the rows of deleted jobs still take in the store's files.
//!
//! RocksDB schedules compactions by the number of tombstones. It knows neither how large the deleted rows are, nor how
//! many a range tombstone covers, so it can leave gigabytes in place because of a few newer rows.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

use raftq_types::ids::JobId;

use crate::{
    state::{
        job_deletion::prefix,
        rows::{FAMILIES, KINDS, RowOwnership},
    },
    storage::{ColumnFamilySpec, KeyRange, StorageError, Store, WritePosition, key::KeyDecoder},
};

/// A run of at least this many jobs is always measured. Shorter runs are sampled.
const LONG_RUN_JOBS: u64 = 64;
const SAMPLES_MAX: usize = 512;
/// Less garbage of one kind is not worth rewriting a file.
const COMPACTION_BYTES_MIN: u64 = 256 << 10;

/// The IDs of deleted jobs, as runs of consecutive IDs.
#[derive(Debug, Default)]
pub struct DeletedJobs {
    runs: Vec<Range<u64>>,
    /// The position of the last deletion. A view that was pinned since then sees none of these jobs.
    pub written_at: WritePosition,
}

/// The deleted rows that are still in files, by family and kind.
#[derive(Debug, Default)]
pub struct Garbage(BTreeMap<(ColumnFamilySpec, u8), GarbageSpan>);

#[derive(Clone, Debug)]
struct GarbageSpan {
    /// Covers the deleted jobs, and any other jobs between them.
    ids: Range<u64>,
    bytes: u64,
}

impl DeletedJobs {
    pub fn add(&mut self, job: JobId) {
        match self.runs.last_mut() {
            Some(run) if run.end == job.0 => run.end += 1,
            _ => self.runs.push(job.0..job.0 + 1),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Finds the runs without rows of a kind that begin with the first ID, or with one of `file_starts`.
    fn find(store: &Store, family: ColumnFamilySpec, kind: u8, file_starts: &[Vec<u8>]) -> Result<Self, StorageError> {
        let mut runs: Vec<Range<u64>> = Vec::new();
        for start in std::iter::once(0).chain(file_starts.iter().filter_map(|key| job_of(kind, key))) {
            if runs.last().is_some_and(|run| start <= run.end) {
                continue;
            }

            let mut end = u64::MAX;
            let rest = keys(kind, &(start..end));
            store.scan_to(family, &rest.start, &rest.end, &mut |key, _| {
                end = job_of(kind, key).unwrap_or(start);
                false
            })?;
            runs.extend(Some(start..end).filter(|run| !run.is_empty()));
        }
        Ok(Self { runs, ..Self::default() })
    }

    fn span(&self) -> Option<Range<u64>> {
        self.runs.iter().cloned().reduce(|span, run| union(&span, &run))
    }

    fn file_bytes(&self, store: &Store, family: ColumnFamilySpec, kind: u8) -> u64 {
        let (long, short): (Vec<_>, Vec<_>) = self.runs.iter().partition(|run| run.end - run.start >= LONG_RUN_JOBS);
        let stride = short.len().div_ceil(SAMPLES_MAX).max(1);
        let long: Vec<KeyRange> = long.into_iter().map(|run| keys(kind, run)).collect();
        let samples: Vec<KeyRange> = short.into_iter().step_by(stride).map(|run| keys(kind, run)).collect();
        store.file_bytes_in(family, &long) + store.file_bytes_in(family, &samples) * stride as u64
    }
}

impl Garbage {
    /// Adds the rows of newly deleted jobs. Rows that are not in a file yet don't count, because a flush drops them
    /// unless a pinned view needs them.
    pub fn add(&mut self, deleted: &DeletedJobs, store: &Store) {
        let Some(ids) = deleted.span() else { return };
        for &(family, kind, ownership) in KINDS {
            if matches!(ownership, RowOwnership::Independent) || store.file_bytes_in(family, &[keys(kind, &ids)]) == 0 {
                continue;
            }
            let span = self.0.entry((family, kind)).or_insert(GarbageSpan { ids: ids.clone(), bytes: 0 });
            span.ids = union(&span.ids, &ids);
            span.bytes += deleted.file_bytes(store, family, kind);
        }
    }

    /// Adds the rows of jobs that were deleted before the store was opened, by looking for a run of deleted jobs at the
    /// start of each file. That finds any run that is larger than a file, without reading the live rows.
    pub fn add_earlier(&mut self, store: &Store) -> Result<(), StorageError> {
        for &family in FAMILIES {
            let file_starts = store.file_starts(family)?;
            for &(kind_family, kind, ownership) in KINDS {
                if kind_family != family || matches!(ownership, RowOwnership::Independent) {
                    continue;
                }
                let deleted = DeletedJobs::find(store, family, kind, &file_starts)?;
                let Some(ids) = deleted.span() else { continue };

                // The deletions that the log has just repeated are already counted.
                let span = self.0.entry((family, kind)).or_insert(GarbageSpan { ids: ids.clone(), bytes: 0 });
                span.ids = union(&span.ids, &ids);
                span.bytes = span.bytes.max(deleted.file_bytes(store, family, kind));
            }
        }
        Ok(())
    }

    /// Forgets the garbage that RocksDB's own compactions have removed.
    pub fn refresh(&mut self, store: &Store) {
        self.0.retain(|&(family, kind), span| {
            span.bytes = span.bytes.min(store.file_bytes_in(family, &[keys(kind, &span.ids)]));
            span.bytes > 0
        });
    }

    /// The space that [`Self::compact`] would free.
    pub fn bytes(&self) -> u64 {
        self.0.values().map(|span| span.bytes).filter(|bytes| *bytes >= COMPACTION_BYTES_MIN).sum()
    }

    /// Rewrites the files that hold the garbage, as far as their remaining rows fit into `free_bytes`.
    pub fn compact(&mut self, store: &Store, free_bytes: impl Fn() -> u64) -> Result<(), StorageError> {
        // The largest span comes first, because it makes room for the others.
        let mut spans: Vec<_> = self.0.clone().into_iter().collect();
        spans.sort_by_key(|(_, span)| Reverse(span.bytes));

        for ((family, kind), span) in spans.into_iter().filter(|(_, span)| span.bytes >= COMPACTION_BYTES_MIN) {
            let of_family = self.0.iter().filter(|((other, _), _)| *other == family);
            let garbage_bytes = of_family.map(|(_, span)| span.bytes).sum();
            if store.space_to_compact(family, garbage_bytes)? <= free_bytes() {
                store.compact(family, &keys(kind, &span.ids));
                self.0.remove(&(family, kind));
                self.refresh(store);
            }
        }
        Ok(())
    }
}

/// The job that a key belongs to, if the key is of this kind.
fn job_of(kind: u8, key: &[u8]) -> Option<u64> {
    let mut key = KeyDecoder(key);
    key.byte().filter(|found| *found == kind)?;
    key.u64()
}

fn keys(kind: u8, ids: &Range<u64>) -> KeyRange {
    prefix(kind, JobId(ids.start))..prefix(kind, JobId(ids.end))
}

fn union(range: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    range.start.min(other.start)..range.end.max(other.end)
}

#[cfg(test)]
mod tests {
    use raftq_core::rows::RowKey;

    use super::*;
    use crate::{
        state::{job_deletion::delete_job_rows, rows::encode_key},
        storage::Batch,
    };

    const ROW_BYTES: u64 = 4_000;

    fn write_specs(store: &Store, ids: Range<u64>, bytes: u64) {
        let mut batch = Batch::new();
        for (family, key) in ids.map(|id| encode_key(&RowKey::Spec(JobId(id)))) {
            batch.put(family, key, vec![7; bytes as usize]);
        }
        store.write(batch).unwrap();
    }

    #[test]
    fn compact_frees_space_of_deleted_jobs_despite_newer_rows() {
        let consecutive: Vec<JobId> = (0..3_000).map(JobId).collect();
        // The estimate counts block boundaries, so the pattern must not repeat in step with the four rows of a block.
        let scattered = (0..3_000).filter(|id| id % 7 < 4).map(JobId).collect();
        for jobs in [consecutive, scattered] {
            let directory = tempfile::tempdir().unwrap();
            let store = Store::open(directory.path(), FAMILIES).unwrap();
            write_specs(&store, 0..3_000, ROW_BYTES);
            store.flush().unwrap();
            write_specs(&store, 3_000..6_000, 1);
            let mut batch = Batch::new();
            delete_job_rows(&jobs, &store, &mut batch).unwrap();
            store.write(batch).unwrap();

            let mut deleted = DeletedJobs::default();
            jobs.iter().for_each(|job| deleted.add(*job));
            let mut garbage = Garbage::default();
            garbage.add(&deleted, &store);
            let deleted_bytes = jobs.len() as u64 * ROW_BYTES;
            assert!(garbage.bytes().abs_diff(deleted_bytes) < deleted_bytes / 4, "{garbage:?}");

            let remaining_bytes = 3_000 * ROW_BYTES - deleted_bytes;
            if remaining_bytes > 0 {
                garbage.compact(&store, || remaining_bytes / 2).expect("lists the files");
                assert!(garbage.bytes() > 0, "the remaining rows don't fit");
            }
            garbage.compact(&store, || u64::MAX).expect("lists the files");
            assert!(store.stored_bytes() < remaining_bytes + 1_000_000, "{}", store.stored_bytes());
        }
    }

    #[test]
    fn add_earlier_after_restart_finds_deleted_jobs_behind_live_ones() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path(), FAMILIES).unwrap();
        for ids in [0..200, 200..1_200, 1_200..1_400] {
            write_specs(&store, ids, ROW_BYTES);
            store.flush().unwrap();
        }
        let mut batch = Batch::new();
        delete_job_rows(&(200..1_200).map(JobId).collect::<Vec<_>>(), &store, &mut batch).unwrap();
        store.write(batch).unwrap();

        let mut garbage = Garbage::default();
        garbage.add_earlier(&store).unwrap();
        assert!(garbage.bytes().abs_diff(1_000 * ROW_BYTES) < 100 * ROW_BYTES, "{garbage:?}");

        garbage.compact(&store, || u64::MAX).expect("lists the files");
        assert!(store.stored_bytes() < 500 * ROW_BYTES, "{}", store.stored_bytes());
    }
}
