//! Proof that the current request is authorized to change a job.

use raftq_types::{ids::JobId, job::Job, refusal::Refusal};

/// The ID of a job that the request is authorized to change. [`crate::context::ApplyContext::change`] and similar methods
/// require this type, so a command that forgets to look up the client's job does not compile.
#[derive(Clone, Copy, Debug)]
pub struct AuthorizedJob(JobId);

impl AuthorizedJob {
    /// Authorizes a change that the queue makes without a client request, for example on a timeout or when a dependency
    /// finishes.
    pub fn system(id: JobId) -> Self {
        Self(id)
    }

    pub fn id(self) -> JobId {
        self.0
    }
}

/// A live or finished job.
pub enum FoundJob<'a> {
    Live(&'a Job),
    Ended(Box<Job>),
}

impl<'a> FoundJob<'a> {
    pub fn job(&self) -> &Job {
        match self {
            FoundJob::Live(job) => job,
            FoundJob::Ended(job) => job,
        }
    }

    /// Returns the proof of authorization. The job must come from [`crate::context::ApplyContext::find_authorized`], which
    /// checks the request's permissions.
    pub fn authorized(&self) -> AuthorizedJob {
        AuthorizedJob(self.job().id)
    }

    /// Returns the job, or an error if the job is finished.
    pub fn require_live(self) -> Result<&'a Job, Refusal> {
        match self {
            FoundJob::Live(job) => Ok(job),
            FoundJob::Ended(job) => Err(Refusal::Finished { status: job.status() }),
        }
    }

    /// Returns an error if the job is leased.
    pub fn check_not_leased(&self) -> Result<(), Refusal> {
        match self.job().lease() {
            Some(lease) => Err(Refusal::Claimed { owner: lease.holder.worker.clone() }),
            None => Ok(()),
        }
    }

    /// Returns the job, or an error if the job is finished or leased.
    pub fn require_waiting(self) -> Result<&'a Job, Refusal> {
        self.check_not_leased()?;
        self.require_live()
    }
}
