//! Proof that the current request may change a job.

use raftq_types::{ids::JobId, job::Job, refusal::Refusal};

/// A job that may be changed. [`crate::step::Step::change`] and its like ask for one, so a verb that forgets to
/// look up the job that its client names does not compile.
#[derive(Clone, Copy, Debug)]
pub struct Named(JobId);

impl Named {
    /// For what the queue does to a job that no client names: time has passed, or another job has ended.
    pub fn by_queue(id: JobId) -> Self {
        Self(id)
    }

    pub fn id(self) -> JobId {
        self.0
    }
}

/// A job, live or ended.
pub enum Found<'a> {
    Live(&'a Job),
    Ended(Box<Job>),
}

impl<'a> Found<'a> {
    pub fn job(&self) -> &Job {
        match self {
            Found::Live(job) => job,
            Found::Ended(job) => job,
        }
    }

    /// Only [`crate::step::Step::find`] returns a `Found`, and it has checked the request's rights.
    pub fn named(&self) -> Named {
        Named(self.job().id)
    }

    /// Refuses an ended job.
    pub fn live(self) -> Result<&'a Job, Refusal> {
        match self {
            Found::Live(job) => Ok(job),
            Found::Ended(job) => Err(Refusal::Finished { status: job.status() }),
        }
    }

    /// Refuses a job that a worker holds.
    pub fn check_unheld(&self) -> Result<(), Refusal> {
        match self.job().lease() {
            Some(lease) => Err(Refusal::Claimed { owner: lease.holder.worker.clone() }),
            None => Ok(()),
        }
    }

    /// Refuses a job that has ended or that a worker holds.
    pub fn waiting(self) -> Result<&'a Job, Refusal> {
        self.check_unheld()?;
        self.live()
    }
}
