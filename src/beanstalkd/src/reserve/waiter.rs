//! A session's wait for a job, and the possible outcomes.

use std::{sync::Arc, time::Duration};

use raftq_api::ClaimedJob;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use crate::backend::{Backend, calls, error::BackendError};

/// The tubes that a session watches, sorted.
pub type WatchSet = Arc<[Arc<str>]>;

pub(super) enum WaitMessage {
    Joined(u64, Waiter),
    Left(u64),
}

pub(super) struct Waiter {
    pub tubes: WatchSet,
    pub limit: Option<WaitDeadline>,
    pub answer: oneshot::Sender<WaitResult>,
}

/// When a session stops waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitDeadline {
    /// The session accepts only a job that is available immediately.
    Now(WakeReason),
    At(Instant, WakeReason),
}

/// The reason that a wait finished without a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeReason {
    TimedOut,
    DeadlineSoon,
}

/// The outcome of a wait.
pub enum WaitResult {
    Job(JobGrant),
    NoJob(WakeReason),
    Failed(BackendError),
}

/// A job claimed for a session. Dropping the grant without accepting it returns the job to the cluster.
pub struct JobGrant {
    pub(super) job: Option<Box<ClaimedJob>>,
    /// Whether the claim started the job. If not, the session must start the job.
    pub is_started: bool,
    /// The instant from which the lease duration is measured.
    since: Instant,
    cluster: Arc<Backend>,
}

/// A session's position in the wait queue. Dropping this value cancels the wait.
pub struct WaitHandle {
    pub(super) number: u64,
    pub(super) sender: mpsc::UnboundedSender<WaitMessage>,
    pub(super) answer: oneshot::Receiver<WaitResult>,
}

impl WaitHandle {
    /// Waits for the outcome. This method is cancel safe.
    pub async fn wait(&mut self) -> WaitResult {
        (&mut self.answer).await.unwrap_or(WaitResult::Failed(BackendError::NoResponse))
    }

    /// Cancels the wait, and returns the outcome if the wait had already finished.
    pub fn cancel(mut self) -> Option<WaitResult> {
        self.answer.close();
        self.answer.try_recv().ok()
    }
}

impl Drop for WaitHandle {
    fn drop(&mut self) {
        drop(self.sender.send(WaitMessage::Left(self.number)));
    }
}

impl JobGrant {
    pub(super) fn new(cluster: &Arc<Backend>, job: ClaimedJob, since: Instant, is_started: bool) -> Self {
        Self { job: Some(Box::new(job)), since, is_started, cluster: Arc::clone(cluster) }
    }

    /// Transfers the job to the caller, along with the start time of its lease.
    pub fn accept(mut self) -> (Box<ClaimedJob>, Instant) {
        (self.job.take().expect("a grant has its job until it is accepted"), self.since)
    }
}

impl Drop for JobGrant {
    fn drop(&mut self) {
        if let Some(job) = &self.job
            && let Some(lease) = job.lease
        {
            self.cluster.call_lease_detached(calls::release_undelivered(job.job.id, lease));
        }
    }
}

impl WaitDeadline {
    /// Extends each timeout slightly, so that a job whose delay expires at the same time is still delivered.
    const GRACE: Duration = Duration::from_millis(20);

    /// Returns a limit that expires `timeout_s` seconds from now.
    pub fn after(timeout_s: u32) -> Self {
        match timeout_s {
            0 => WaitDeadline::Now(WakeReason::TimedOut),
            _ => WaitDeadline::At(
                Instant::now() + Duration::from_secs(timeout_s.into()) + Self::GRACE,
                WakeReason::TimedOut,
            ),
        }
    }

    /// Returns the earlier limit, or `other` if both are `Now`.
    pub fn earliest(self, other: WaitDeadline) -> Self {
        match (self, other) {
            (WaitDeadline::At(at, _), WaitDeadline::At(sooner, _)) if sooner < at => other,
            (_, WaitDeadline::Now(_)) => other,
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_soon_takes_precedence_over_timeout() {
        let now = Instant::now();
        let later = Instant::now() + Duration::from_secs(5);
        let soon = WaitDeadline::Now(WakeReason::DeadlineSoon);

        assert_eq!(WaitDeadline::after(0).earliest(soon), soon);
        assert_eq!(WaitDeadline::after(1).earliest(soon), soon);
        assert_eq!(
            WaitDeadline::after(0).earliest(WaitDeadline::At(later, WakeReason::DeadlineSoon)),
            WaitDeadline::after(0)
        );

        let at = WaitDeadline::At(now, WakeReason::DeadlineSoon);
        assert_eq!(WaitDeadline::At(later, WakeReason::TimedOut).earliest(at), at);
    }
}
