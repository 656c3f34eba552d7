//! The rows of finished jobs, and their indexes by finish time.
//!
//! Archived and unarchived jobs have separate row kinds with the same format. The keys in this file cover both.

use raftq_types::{
    ids::{JobId, WallMs},
    job::{Attempt, Job},
};

use crate::rows::{JobSpan, Row, RowChanges, RowKey, RowReader, ScanKey, TypedKey, keys, typed::decode};

/// A finished job, with its attempt if there was exactly one. Most jobs need only one row for both.
pub struct FinishedJob {
    pub job: Box<Job>,
    pub attempt: Option<Box<Attempt>>,
}

/// Where the row of a finished job is stored.
#[derive(Clone, Copy, Debug)]
pub enum FinishedPlace {
    Unarchived,
    Archived,
}

/// Either [`keys::Ended`] or [`keys::Archived`].
#[derive(Clone, Copy, Debug)]
pub struct FinishedKey {
    place: FinishedPlace,
    job: JobId,
}

/// Either [`keys::EndedAt`] or [`keys::ArchivedAt`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct FinishTimeKey {
    pub place: FinishedPlace,
    pub end: WallMs,
    pub span: u64,
}

/// The jobs in one row of a finish-time index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FinishTimeEntry {
    Bitmap(u64),
    /// The oldest versions wrote one row per job, with the job's ID in place of the span.
    LegacyJob,
}

impl FinishedPlace {
    pub fn of(job: &Job) -> Self {
        if job.archived { Self::Archived } else { Self::Unarchived }
    }

    pub fn key_of(self, job: JobId) -> FinishedKey {
        FinishedKey { place: self, job }
    }
}

impl RowChanges {
    /// Reads a finished job, which may be archived.
    pub fn read_finished(&self, rows: &dyn RowReader, id: JobId) -> Option<FinishedJob> {
        self.read(rows, keys::Ended(id)).or_else(|| self.read(rows, keys::Archived(id)))
    }

    /// Adds jobs to a row of a finish-time index with one lookup. The entry pays for a read and a write.
    pub(crate) fn add_finish_times(&mut self, rows: &dyn RowReader, key: FinishTimeKey, bits: u64) {
        let row = self.rows.entry(key.into()).or_insert_with_key(|key| rows.get(key));
        self.meter.charge_row(row.as_ref());

        let old_bits = row.take().map_or(0, |row| decode::<FinishTimeKey>(row).bits());
        *row = Some(FinishTimeKey::encode(FinishTimeEntry::Bitmap(old_bits | bits)));
        self.meter.charge_row(row.as_ref());
    }
}

impl FinishTimeEntry {
    /// Returns the bitmap, which never includes the job of a legacy row.
    pub fn bits(self) -> u64 {
        match self {
            Self::Bitmap(bits) => bits,
            Self::LegacyJob => 0,
        }
    }
}

impl FinishTimeKey {
    pub fn jobs(self, entry: FinishTimeEntry) -> JobSpan {
        match entry {
            FinishTimeEntry::Bitmap(bits) => JobSpan { span: self.span, bits },
            FinishTimeEntry::LegacyJob => JobId(self.span).into(),
        }
    }
}

impl From<FinishedKey> for RowKey {
    fn from(key: FinishedKey) -> Self {
        match key.place {
            FinishedPlace::Unarchived => Self::Ended(key.job),
            FinishedPlace::Archived => Self::Archived(key.job),
        }
    }
}

impl Row {
    /// Returns the contents of a finished job's row.
    pub fn into_finished(self) -> Option<FinishedJob> {
        match self {
            Self::Job(job) => Some(FinishedJob { job, attempt: None }),
            Self::Done(job, attempt) => Some(FinishedJob { job, attempt: Some(attempt) }),
            _ => None,
        }
    }
}

impl From<FinishedJob> for Row {
    fn from(finished: FinishedJob) -> Self {
        match finished.attempt {
            Some(attempt) => Self::Done(finished.job, attempt),
            None => Self::Job(finished.job),
        }
    }
}

macro_rules! finished_jobs {
    ($($key:ty),+) => {$(
        impl TypedKey for $key {
            type Value = FinishedJob;

            fn encode(finished: FinishedJob) -> Row {
                finished.into()
            }

            fn decode(row: Row) -> Option<FinishedJob> {
                row.into_finished()
            }
        }
    )+};
}

finished_jobs!(keys::Ended, keys::Archived, FinishedKey);

impl From<FinishTimeKey> for RowKey {
    fn from(key: FinishTimeKey) -> Self {
        match key.place {
            FinishedPlace::Unarchived => Self::EndedAt(key.end, key.span),
            FinishedPlace::Archived => Self::ArchivedAt(key.end, key.span),
        }
    }
}

impl ScanKey for FinishTimeKey {
    fn from_row_key(key: RowKey) -> Option<Self> {
        match key {
            RowKey::EndedAt(end, span) => Some(Self { place: FinishedPlace::Unarchived, end, span }),
            RowKey::ArchivedAt(end, span) => Some(Self { place: FinishedPlace::Archived, end, span }),
            _ => None,
        }
    }
}

impl TypedKey for FinishTimeKey {
    type Value = FinishTimeEntry;

    fn encode(entry: FinishTimeEntry) -> Row {
        match entry {
            FinishTimeEntry::Bitmap(bits) => Row::Count(bits),
            FinishTimeEntry::LegacyJob => Row::Mark,
        }
    }

    fn decode(row: Row) -> Option<FinishTimeEntry> {
        match row {
            Row::Count(bits) => Some(FinishTimeEntry::Bitmap(bits)),
            Row::Mark => Some(FinishTimeEntry::LegacyJob),
            _ => None,
        }
    }
}
