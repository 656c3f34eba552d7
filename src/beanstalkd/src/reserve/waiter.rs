//! A session's wait for a job, and the possible outcomes.

use std::{sync::Arc, time::Duration};

use raftq_api::ClaimedJob;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use crate::backend::{Cluster, calls, error::Trouble};

/// The tubes that a session watches, sorted.
pub type WatchSet = Arc<[Arc<str>]>;

pub(super) enum Message {
    Came(u64, Waiter),
    Left(u64),
}

pub(super) struct Waiter {
    pub tubes: WatchSet,
    pub limit: Option<Limit>,
    pub answer: oneshot::Sender<End>,
}

/// When a session stops waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The session accepts only a job that is available immediately.
    Now(Why),
    At(Instant, Why),
}

/// The reason that a wait finished without a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    TimedOut,
    DeadlineSoon,
}

/// The outcome of a wait.
pub enum End {
    Job(Grant),
    Without(Why),
    Failed(Trouble),
}

/// A job claimed for a session. Dropping the grant without accepting it returns the job to the cluster.
pub struct Grant {
    pub(super) job: Option<Box<ClaimedJob>>,
    /// Whether the claim started the job. If not, the session must start the job.
    pub is_started: bool,
    /// The instant from which the lease duration is measured.
    since: Instant,
    cluster: Arc<Cluster>,
}

/// A session's position in the wait queue. Dropping this value cancels the wait.
pub struct Waiting {
    pub(super) number: u64,
    pub(super) sender: mpsc::UnboundedSender<Message>,
    pub(super) answer: oneshot::Receiver<End>,
}

impl Waiting {
    /// Waits for the outcome. This method is cancel safe.
    pub async fn end(&mut self) -> End {
        (&mut self.answer).await.unwrap_or(End::Failed(Trouble::Silence))
    }

    /// Cancels the wait, and returns the outcome if the wait had already finished.
    pub fn leave(mut self) -> Option<End> {
        self.answer.close();
        self.answer.try_recv().ok()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        drop(self.sender.send(Message::Left(self.number)));
    }
}

impl Grant {
    pub(super) fn new(cluster: &Arc<Cluster>, job: ClaimedJob, since: Instant, is_started: bool) -> Self {
        Self { job: Some(Box::new(job)), since, is_started, cluster: Arc::clone(cluster) }
    }

    /// Transfers the job to the caller, along with the start time of its lease.
    pub fn accept(mut self) -> (Box<ClaimedJob>, Instant) {
        (self.job.take().expect("a grant has its job until it is accepted"), self.since)
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        if let Some(job) = &self.job
            && let Some(lease) = job.lease
        {
            self.cluster.tell(calls::give_back(job.job.id, lease));
        }
    }
}

impl Limit {
    /// Extends each timeout slightly, so that a job whose delay expires at the same time is still delivered.
    const GRACE: Duration = Duration::from_millis(20);

    /// Returns a limit that expires `timeout_s` seconds from now.
    pub fn after(timeout_s: u32) -> Self {
        match timeout_s {
            0 => Limit::Now(Why::TimedOut),
            _ => Limit::At(Instant::now() + Duration::from_secs(timeout_s.into()) + Self::GRACE, Why::TimedOut),
        }
    }

    /// Returns the earlier limit, or `other` if both are `Now`.
    pub fn or_sooner(self, other: Limit) -> Self {
        match (self, other) {
            (Limit::At(at, _), Limit::At(sooner, _)) if sooner < at => other,
            (_, Limit::Now(_)) => other,
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_that_is_near_goes_before_a_time_out() {
        let (now, later) = (Instant::now(), Instant::now() + Duration::from_secs(5));
        let soon = Limit::Now(Why::DeadlineSoon);
        assert_eq!(Limit::after(0).or_sooner(soon), soon);
        assert_eq!(Limit::after(1).or_sooner(soon), soon);
        assert_eq!(Limit::after(0).or_sooner(Limit::At(later, Why::DeadlineSoon)), Limit::after(0));
        let at = Limit::At(now, Why::DeadlineSoon);
        assert_eq!(Limit::At(later, Why::TimedOut).or_sooner(at), at);
    }
}
