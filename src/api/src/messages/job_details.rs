//! A job as a node reads it to build a response.

use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
};

use raftq_types::job::Job;

use crate::{Field, JobDoc, JobId, JobParts, JobState, WaitReasonView, full};

/// Extends [`JobParts`], which cannot gain fields because released programs may list all of its fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JobDetails {
    pub parts: JobParts,
    /// Why the job is not running.
    pub wait_reasons: Vec<WaitReasonView>,
    /// The states of the jobs in [`JobParts::blocked_by`].
    #[doc(hidden)]
    pub blocker_states: BTreeMap<JobId, JobState>,
    /// The latest job of the chain, if this job has continued.
    #[doc(hidden)]
    pub latest_continuation: Option<JobId>,
}

impl JobDetails {
    pub fn new(job: Job) -> Self {
        Self {
            parts: JobParts::new(job),
            wait_reasons: Vec::new(),
            blocker_states: BTreeMap::new(),
            latest_continuation: None,
        }
    }

    /// Selects the fields to serialize.
    pub fn to_doc<'a>(&'a self, fields: &'a [Field]) -> JobDoc<'a> {
        JobDoc::new(&self.parts, fields).with_details(self)
    }

    /// Like [`Self::to_doc`], for any field.
    #[doc(hidden)]
    pub fn select<'a>(&'a self, fields: &'a [full::Field]) -> JobDoc<'a> {
        JobDoc::select(&self.parts, fields.into()).with_details(self)
    }
}

impl Deref for JobDetails {
    type Target = JobParts;

    fn deref(&self) -> &JobParts {
        &self.parts
    }
}

impl DerefMut for JobDetails {
    fn deref_mut(&mut self) -> &mut JobParts {
        &mut self.parts
    }
}
