//! Deletes the stored rows of jobs, with the cheapest kind of tombstone for the number and spacing of their IDs.

use raftq_types::ids::JobId;

use crate::{
    state::rows::{KINDS, RowOwnership},
    storage::{Batch, ColumnFamilySpec, StorageError, Store, key::KeyEncoder},
};

/// Jobs whose IDs are at most this far apart are deleted with a single scan.
const SCAN_ID_GAP_MAX: u64 = 64;
/// When at least this many jobs are deleted, a scan finds their rows and only existing rows are deleted.
const SCAN_JOBS_MIN: usize = 4;
/// This many consecutive jobs are deleted as a range, unless their rows are too large for one tombstone. Reads slow
/// down if there are many short ranges.
const RANGE_JOBS_MIN: usize = 128;

/// Deletes all rows that belong to the jobs, which must be sorted.
pub(super) fn delete_job_rows(jobs: &[JobId], store: &Store, batch: &mut Batch) -> Result<(), StorageError> {
    let mut remaining = Vec::new();
    for run in jobs.chunk_by(|job, next| next.0 - job.0 == 1) {
        if run.len() >= RANGE_JOBS_MIN {
            delete_run(run, store, batch)?;
        } else {
            remaining.extend_from_slice(run);
        }
    }

    let mut neighbors = remaining.chunk_by(|job, next| next.0 - job.0 <= SCAN_ID_GAP_MAX);
    neighbors.try_for_each(|jobs| delete_individually(jobs, store, batch))
}

/// Deletes the rows of jobs with consecutive IDs.
fn delete_run(jobs: &[JobId], store: &Store, batch: &mut Batch) -> Result<(), StorageError> {
    let end = JobId(jobs[0].0 + jobs.len() as u64);
    for &(family, kind, ownership) in KINDS {
        let keys = prefix(kind, jobs[0])..prefix(kind, end);
        if matches!(ownership, RowOwnership::Independent) || !store.has_keys(family, &keys.start, &keys.end)? {
            continue;
        }

        if store.fits_range_tombstone(family, &keys) {
            batch.delete_range(family, &keys.start, &keys.end);
        } else {
            delete_prefixes(family, &prefixes(kind, jobs), store, batch)?;
        }
    }
    Ok(())
}

/// Deleting a missing row still takes space in the memtable and in files. For fewer than [`SCAN_JOBS_MIN`] jobs,
/// however, scanning for the existing rows costs more than it saves.
fn delete_individually(jobs: &[JobId], store: &Store, batch: &mut Batch) -> Result<(), StorageError> {
    for &(family, kind, ownership) in KINDS {
        match ownership {
            RowOwnership::Independent => {}
            RowOwnership::One if jobs.len() < SCAN_JOBS_MIN => {
                prefixes(kind, jobs).iter().for_each(|key| batch.delete(family, key));
            }
            RowOwnership::One | RowOwnership::Several => delete_prefixes(family, &prefixes(kind, jobs), store, batch)?,
        }
    }
    Ok(())
}

pub(super) fn delete_prefixes(
    family: ColumnFamilySpec,
    prefixes: &[Vec<u8>],
    store: &Store,
    batch: &mut Batch,
) -> Result<(), StorageError> {
    store.scan_prefix_keys(family, prefixes, &mut |key| batch.delete(family, key))
}

/// The start of the keys of a job's rows of one kind.
pub(super) fn prefix(kind: u8, job: JobId) -> Vec<u8> {
    KeyEncoder::new().byte(kind).u64(job.0).finish()
}

fn prefixes(kind: u8, jobs: &[JobId]) -> Vec<Vec<u8>> {
    jobs.iter().map(|job| prefix(kind, *job)).collect()
}

#[cfg(test)]
mod tests {
    use raftq_core::rows::{RowChanges, RowKey};

    use super::*;
    use crate::state::rows::{FAMILIES, encode_key, put_changes};

    /// All keys of a job's own rows, with several of each kind that allows it.
    fn of_one_job(job: JobId) -> Vec<RowKey> {
        let per_job = [RowKey::Live, RowKey::Ended, RowKey::Archived, RowKey::Spec];
        let rare = [RowKey::Checkpoint, RowKey::Progress, RowKey::Dependencies, RowKey::Counts];
        let numbered = (0..3).flat_map(|n| {
            let result = RowKey::Result(job, n);
            let attempt = RowKey::Attempt(job, n, n);
            [result, attempt, RowKey::Log(job, n.into()), RowKey::Reason(job, n), RowKey::WasHeldBy(job, n.into())]
        });
        per_job.into_iter().chain(rare).map(|kind| kind(job)).chain(numbered).collect()
    }

    #[test]
    fn put_changes_deletes_only_rows_of_removed_jobs() {
        let alone = vec![3];
        let few = vec![3, 5, 67];
        let many = vec![1, 2, 4, 5, 6, 70, 135, 136, 1_000, 1_001, 1_003, 1_004];
        let ranges = (4..=1_001).filter(|job| ![6, 133].contains(job)).collect();
        for removed in [alone, few, many, ranges, (67..=1_020).collect(), (1..=1_100).collect()] {
            let directory = tempfile::tempdir().unwrap();
            let store = Store::open(directory.path(), FAMILIES).unwrap();
            let mut batch = Batch::new();
            let mut retained = std::collections::BTreeSet::new();
            for job in (1..=7).chain(66..=71).chain(130..=140).chain(998..=1_005) {
                // Some jobs have only the row that every job has.
                let keys = of_one_job(JobId(job));
                for key in keys.iter().filter(|key| job % 5 > 0 || matches!(key, RowKey::Spec(_))) {
                    let (family, bytes) = encode_key(key);
                    batch.put(family, &bytes, b"row");
                    if !removed.contains(&job) {
                        retained.insert((family, bytes));
                    }
                }
            }
            store.write(batch).unwrap();

            let mut changes = RowChanges::default();
            removed.iter().for_each(|&job| changes.drop_jobs(&[JobId(job)]));
            let mut batch = Batch::new();
            put_changes(&changes, &store, &mut batch).unwrap();
            store.write(batch).unwrap();

            let mut remaining = std::collections::BTreeSet::new();
            for &family in FAMILIES {
                let mut each = |key: &[u8], _: &[u8]| remaining.insert((family, key.to_vec()));
                store.scan(family, &[], &[], &mut each).unwrap();
            }
            assert_eq!(remaining, retained, "{} jobs dropped", removed.len());
        }
    }

    #[test]
    fn delete_job_rows_uses_range_tombstone_only_for_small_rows() {
        let jobs: Vec<_> = (1..=200).map(JobId).collect();
        for (row_bytes, point_tombstones) in [(1_000, 0), (200_000, 200)] {
            let directory = tempfile::tempdir().unwrap();
            let store = Store::open(directory.path(), FAMILIES).unwrap();
            let (family, _) = encode_key(&RowKey::Spec(jobs[0]));
            let mut batch = Batch::new();
            for job in &jobs {
                batch.put(family, encode_key(&RowKey::Spec(*job)).1, vec![7; row_bytes]);
            }
            store.write(batch).unwrap();
            store.flush().unwrap();

            let mut batch = Batch::new();
            delete_job_rows(&jobs, &store, &mut batch).unwrap();

            assert_eq!(batch.count_deleted_keys(FAMILIES), point_tombstones, "rows of {row_bytes} bytes");
            store.write(batch).unwrap();
            assert!(!store.has_keys(family, &[], &[u8::MAX]).unwrap(), "rows of {row_bytes} bytes");
        }
    }
}
