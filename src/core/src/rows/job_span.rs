//! The unit in which the bitmap indexes are updated.

use raftq_types::{id_bitmap, ids::JobId, job::Job};

/// Some jobs of one span of 64 IDs.
#[derive(Clone, Copy, Debug)]
pub struct JobSpan {
    pub span: u64,
    pub bits: u64,
}

impl From<JobId> for JobSpan {
    fn from(id: JobId) -> Self {
        let (span, bits) = id_bitmap::span_and_bit(id);
        Self { span, bits }
    }
}

impl JobSpan {
    /// Groups consecutive finished jobs that share their index rows. Also returns the first job of each group.
    pub fn of_finished<'a>(jobs: &'a [&'a Job]) -> impl Iterator<Item = (&'a Job, Self)> {
        let index_rows =
            |job: &'a Job| (Self::from(job.id).span, job.ended_at, job.archived, job.status(), &job.shape.queue);
        jobs.chunk_by(move |job, next| index_rows(job) == index_rows(next)).map(|group| {
            let bits = group.iter().fold(0, |bits, job| bits | Self::from(job.id).bits);
            (group[0], Self { bits, ..group[0].id.into() })
        })
    }

    /// Groups sorted IDs by span.
    pub(crate) fn of_sorted(ids: &[JobId]) -> impl Iterator<Item = Self> {
        ids.chunk_by(|id, next| Self::from(*id).span == Self::from(*next).span).map(|group| {
            let bits = group.iter().fold(0, |bits, id| bits | Self::from(*id).bits);
            Self { bits, ..group[0].into() }
        })
    }

    pub(crate) fn ids(self) -> impl Iterator<Item = JobId> {
        id_bitmap::ids(self.span, self.bits)
    }

    pub fn count(self) -> u64 {
        self.bits.count_ones().into()
    }
}
