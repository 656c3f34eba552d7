//! Estimates how much space the rows of deleted jobs still take in the store's files.
//!
//! RocksDB schedules compactions by the number of tombstones. It knows neither how large the deleted rows are, nor how
//! many a range tombstone covers, so it can leave gigabytes in place because of a few newer rows.

use std::{collections::BTreeMap, ops::Range};

use raftq_types::ids::JobId;

use crate::{
    state::{
        job_deletion::prefix,
        rows::{KINDS, RowOwnership},
    },
    storage::{ColumnFamilySpec, KeyRange, StorageError, Store},
};

/// A run of at least this many jobs is always measured. Shorter runs are sampled.
const LONG_RUN_JOBS: u64 = 64;
const SAMPLES_MAX: usize = 512;
/// Less garbage of one kind is not worth rewriting a file.
const COMPACTION_BYTES_MIN: u64 = 256 << 10;

/// The IDs of deleted jobs, as runs of consecutive IDs.
#[derive(Debug, Default)]
pub struct DeletedJobs(Vec<Range<u64>>);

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
        match self.0.last_mut() {
            Some(run) if run.end == job.0 => run.end += 1,
            _ => self.0.push(job.0..job.0 + 1),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn span(&self) -> Option<Range<u64>> {
        self.0.iter().cloned().reduce(|span, run| union(&span, &run))
    }

    fn file_bytes(&self, store: &Store, family: ColumnFamilySpec, kind: u8) -> u64 {
        let (long, short): (Vec<_>, Vec<_>) = self.0.iter().partition(|run| run.end - run.start >= LONG_RUN_JOBS);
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
        // RocksDB's own compactions may have removed some of the garbage in the meantime.
        self.0.retain(|&(family, kind), span| {
            span.bytes = span.bytes.min(store.file_bytes_in(family, &[keys(kind, &span.ids)]));
            span.bytes > 0
        });
    }

    /// The space that [`Self::compact`] would free.
    pub fn bytes(&self) -> u64 {
        self.0.values().map(|span| span.bytes).filter(|bytes| *bytes >= COMPACTION_BYTES_MIN).sum()
    }

    /// Rewrites the files that hold the garbage, as far as the remaining rows of those files fit into `free_bytes`.
    pub fn compact(&mut self, store: &Store, free_bytes: u64) -> Result<(), StorageError> {
        for ((family, kind), span) in self.0.clone() {
            let of_family = self.0.iter().filter(|((other, _), _)| *other == family);
            let family_bytes: u64 = of_family.map(|(_, span)| span.bytes).sum();
            let keys = keys(kind, &span.ids);
            let output_bytes = store.compaction_input_bytes(family, &keys)?.saturating_sub(family_bytes);
            if span.bytes >= COMPACTION_BYTES_MIN && output_bytes <= free_bytes {
                store.compact(family, &keys);
                self.0.remove(&(family, kind));
            }
        }
        Ok(())
    }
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
        state::{
            job_deletion::delete_job_rows,
            rows::{FAMILIES, encode_key},
        },
        storage::Batch,
    };

    const ROW_BYTES: u64 = 4_000;

    fn write_specs(store: &Store, ids: Range<u64>, bytes: u64) {
        let mut batch = Batch::new();
        for (family, key) in ids.map(|id| encode_key(&RowKey::Spec(JobId(id)))) {
            batch.put(family, key, vec![7; bytes as usize]);
        }
        store.write(batch).expect("writes");
    }

    #[test]
    fn compact_frees_space_of_deleted_jobs_despite_newer_rows() {
        let consecutive: Vec<JobId> = (0..3_000).map(JobId).collect();
        // The estimate counts block boundaries, so the pattern must not repeat in step with the four rows of a block.
        let scattered = (0..3_000).filter(|id| id % 7 < 4).map(JobId).collect();
        for jobs in [consecutive, scattered] {
            let directory = tempfile::tempdir().expect("a directory");
            let store = Store::open(directory.path(), FAMILIES).expect("opens");
            write_specs(&store, 0..3_000, ROW_BYTES);
            store.flush().expect("flushes");
            write_specs(&store, 3_000..6_000, 1);
            let mut batch = Batch::new();
            delete_job_rows(&jobs, &store, &mut batch).expect("reads");
            store.write(batch).expect("writes");

            let mut deleted = DeletedJobs::default();
            jobs.iter().for_each(|job| deleted.add(*job));
            let mut garbage = Garbage::default();
            garbage.add(&deleted, &store);
            let deleted_bytes = jobs.len() as u64 * ROW_BYTES;
            assert!(garbage.bytes().abs_diff(deleted_bytes) < deleted_bytes / 4, "{garbage:?}");

            let remaining_bytes = 3_000 * ROW_BYTES - deleted_bytes;
            if remaining_bytes > 0 {
                garbage.compact(&store, remaining_bytes / 2).expect("lists the files");
                assert!(garbage.bytes() > 0, "the remaining rows don't fit");
            }
            garbage.compact(&store, u64::MAX).expect("lists the files");
            assert!(store.stored_bytes() < remaining_bytes + 1_000_000, "{}", store.stored_bytes());
        }
    }
}
