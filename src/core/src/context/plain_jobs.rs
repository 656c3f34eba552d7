//! Tracks which jobs are plain. The ID, queue and status of a plain job suffice to find everything that refers to it,
//! so retention can delete it unread.
//!
//! The busiest queues consist of plain jobs, so a bitmap lists the other jobs. A job stays listed until it is deleted.
//! Jobs that predate the bitmap never count as plain.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{Job, Spec},
    template::SubmittedAt,
};

use crate::{
    context::ApplyContext,
    rows::{JobSpan, SubmittedSpec, keys},
};

const SMALL_JOB_BYTES_MAX: u64 = 4 << 10;

/// Returns the size of a job's spec, outputs and log. Small jobs count as 0, so they can be plain.
pub fn counted_bytes(job: &Job) -> u64 {
    let bytes = [job.spec_bytes, job.extras().output_bytes, job.extras().log_bytes].map(u64::from).iter().sum();
    if bytes > SMALL_JOB_BYTES_MAX { bytes } else { 0 }
}

impl ApplyContext<'_> {
    /// Stores the spec of a new job, and starts the tracking if this is the first job that can be plain.
    pub fn put_first_spec(&mut self, id: JobId, spec: Arc<Spec>, submitted_at: SubmittedAt) {
        if self.state.plain_jobs_from.is_none() && self.state.rules().retention_follows_backlog {
            self.state.plain_jobs_from = Some(id);
            self.state.changes.put(keys::PlainJobsFrom, id.0);
        }
        self.put_spec(id, spec, submitted_at);
    }

    pub fn put_spec(&mut self, id: JobId, spec: Arc<Spec>, submitted_at: SubmittedAt) {
        let is_run = spec.schedule.is_some() && self.state.rules().run_outcomes;
        if is_run || spec.name.is_some() || !spec.groups.is_empty() || spec.environment.is_some() {
            self.list_as_not_plain(id);
        }
        self.state.changes.put(keys::Spec(id), SubmittedSpec { spec, submitted_at });
    }

    /// Records what the spec does not reveal about a job that has just finished.
    pub(super) fn classify_finished(&mut self, job: &Job) {
        let has_workflow_rows = job.workflow().is_some() && self.state.rules().entry_budget;
        let extras = job.extras();
        let has_links = extras.unique.is_some() || extras.waits || extras.outlived_step;
        if has_links || counted_bytes(job) > 0 || has_workflow_rows {
            self.list_as_not_plain(job.id);
        }
    }

    /// Returns a predicate for finished jobs, which reads each row of the bitmap once. The input of a live job
    /// is not plain, because retention must spare it.
    pub fn plain_job_filter(&self) -> impl FnMut(JobId) -> bool {
        let mut listed = BTreeMap::new();
        move |id| {
            let JobSpan { span, bits } = id.into();
            self.is_tracked(id)
                && self.reader_by_id(id).is_none()
                && *listed.entry(span).or_insert_with(|| self.read_bits(keys::NotPlain(span))) & bits == 0
        }
    }

    /// Removes deleted jobs, which must be sorted, from the bitmap.
    pub fn unlist_not_plain(&mut self, ids: &[JobId]) {
        let tracked = &ids[ids.partition_point(|id| !self.is_tracked(*id))..];
        for jobs in JobSpan::of_sorted(tracked) {
            self.update_not_plain(jobs.span, |bits| bits & !jobs.bits);
        }
    }

    pub(super) fn list_as_not_plain(&mut self, id: JobId) {
        if self.is_tracked(id) {
            let job = JobSpan::from(id);
            self.update_not_plain(job.span, |bits| bits | job.bits);
        }
    }

    fn is_tracked(&self, id: JobId) -> bool {
        self.state.plain_jobs_from.is_some_and(|first| first <= id)
    }

    fn update_not_plain(&mut self, span: u64, change: impl FnOnce(u64) -> u64) {
        let old_bits = self.read_bits(keys::NotPlain(span));
        let new_bits = change(old_bits);
        if new_bits != old_bits {
            self.state.changes.set(keys::NotPlain(span), (new_bits != 0).then_some(new_bits));
        }
    }
}
