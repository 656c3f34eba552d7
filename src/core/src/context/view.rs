//! What one request can see of the state, without the means to change it.
//!
//! Each command that acts on jobs has a `check` function, which takes a [`RequestView`] and decides what the command
//! does with one job. The command carries out that decision, and a dry run only reports it, so the two cannot disagree.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::JobId,
    job::{Job, Spec},
    refusal::Refusal,
};

use crate::{
    context::{authorized_job::FoundJob, permissions::RequestPermissions},
    rows::{RowReader, TypedKey, keys},
    state::State,
};

#[derive(Clone, Copy)]
pub struct RequestView<'a> {
    pub state: &'a State,
    pub rows: &'a dyn RowReader,
    pub principal: &'a str,
    /// `None` means unrestricted.
    pub rights: Option<&'a RequestPermissions>,
    pub predicted: &'a PredictedChanges,
}

/// The changes that a dry run has predicted so far, and on which the checks of its later jobs depend.
#[derive(Debug, Default)]
pub struct PredictedChanges {
    pub jobs: BTreeSet<JobId>,
    /// The groups of the jobs that would be retried.
    pub groups: BTreeSet<Arc<str>>,
    /// Their batches.
    pub batches: BTreeSet<u64>,
    /// The unique keys that those jobs would take.
    pub keys: BTreeMap<Arc<str>, JobId>,
    /// How many of those jobs have finished, and would be live again.
    pub revived: u64,
}

/// While an entry is applied, the state itself shows the earlier changes.
pub static NOTHING_PREDICTED: PredictedChanges = PredictedChanges {
    jobs: BTreeSet::new(),
    groups: BTreeSet::new(),
    batches: BTreeSet::new(),
    keys: BTreeMap::new(),
    revived: 0,
};

impl<'a> RequestView<'a> {
    /// Returns whether a dry run has retried a member of the batches that a job's dependency on the group is bound to.
    pub fn predicts_retry_in(self, group: &Arc<str>, callback: JobId) -> bool {
        if !self.predicted.groups.contains(group) {
            return false;
        }
        let mut bound = self.state.bindings(self.rows, callback);
        bound.retain(|(other, _)| other == group);
        bound.is_empty() || bound.iter().any(|(_, batch)| self.predicted.batches.contains(batch))
    }

    /// Reads a row, including the changes that are not stored yet, and charges the read to the budget.
    pub fn read<K: TypedKey>(self, key: K) -> Option<K::Value> {
        self.state.changes.read(self.rows, key)
    }

    #[inline]
    pub fn live_job(self, id: JobId) -> Option<&'a Job> {
        self.state.live.get(&id).map(|job| &**job)
    }

    /// Reads a finished job, which may be archived.
    pub fn finished_job(self, id: JobId) -> Option<Box<Job>> {
        self.state.changes.read_finished(self.rows, id).map(|ended| ended.job)
    }

    pub fn spec(self, id: JobId) -> Option<Arc<Spec>> {
        self.read(keys::Spec(id)).map(|submitted| submitted.spec)
    }

    /// Looks up a job without checking the token's scope.
    pub fn find_unchecked(self, id: JobId) -> Option<FoundJob<'a>> {
        self.live_job(id).map(FoundJob::Live).or_else(|| self.finished_job(id).map(FoundJob::Ended))
    }

    /// Looks up exactly the job that the request specifies, and checks that the token has access to the job.
    pub fn find_authorized(self, id: JobId) -> Result<FoundJob<'a>, Refusal> {
        let found = self.find_unchecked(id).ok_or(Refusal::NotFound { id })?;
        self.rights.map_or(Ok(()), |rights| rights.check_job(self, found.job()))?;
        Ok(found)
    }

    /// Like [`Self::find_authorized`], but the ID of a workflow that has continued means its latest job.
    pub fn find_current(self, id: JobId) -> Result<FoundJob<'a>, Refusal> {
        if !self.state.rules().ids_name_current_jobs {
            return self.find_authorized(id);
        }

        // A chain is stored under the ID of its first job, which therefore keeps its meaning if a user deletes that job.
        self.find_latest_continuation(id).or_else(|refusal| {
            let latest = self.read(keys::LatestContinuation(id)).filter(|_| self.find_unchecked(id).is_none());
            latest.and_then(|latest| self.find_authorized(JobId(latest)).ok()).ok_or(refusal)
        })
    }

    /// Like [`Self::find_current`], as far as a cancel already followed continuations at feature level 14.
    pub fn find_latest_continuation(self, id: JobId) -> Result<FoundJob<'a>, Refusal> {
        let found = self.find_authorized(id)?;
        match self.state.latest_continuation(self.rows, found.job()) {
            Some(latest) => self.find_authorized(latest),
            None => Ok(found),
        }
    }

    /// Returns the live job that has this unique key.
    pub fn key_holder(self, key: &str) -> Option<JobId> {
        self.state.indexes.job_with_unique_key(key).or_else(|| self.predicted.keys.get(key).copied())
    }
}
