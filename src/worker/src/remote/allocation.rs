//! Asks the batch system again shortly before the worker's deadline interrupts a job, because administrators extend
//! allocations in order to save such jobs.
//!
//! The worker never waits for the answer, which would take time from the jobs' grace periods.

use std::time::Duration;

use tokio::time::Instant;

use super::{RemoteWorker, RemoteWorkerConfig};
use crate::autoscaler::AllocationTime;

/// How long the batch system has for its answer.
const LEAD_TIME: Duration = Duration::from_secs(10);
/// Limits are whole minutes, so a smaller difference is a delay or a rounding error.
const EXTENSION_MIN: Duration = Duration::from_secs(30);

pub struct AllocationWatch {
    expires_at: Instant,
    /// The end of `--max-time`, unless extensions apply to it.
    latest_exit: Option<Instant>,
    asked_at: Option<Instant>,
}

impl AllocationWatch {
    pub fn new(config: &RemoteWorkerConfig, now: Instant) -> Option<Self> {
        let latest_exit = config.max_time.filter(|_| !config.extend_with_allocation).map(|time| now + time);
        Some(Self { expires_at: now + config.allocation?.left, latest_exit, asked_at: None })
    }
}

impl RemoteWorker<'_> {
    /// Returns when to ask about the next interruption, unless the worker has already asked.
    pub(super) fn next_allocation_query_at(&self) -> Option<Instant> {
        let watch = self.allocation.as_ref()?;
        let at = self.lifetime.next_deadline()?.checked_sub(LEAD_TIME)?;
        let can_ask = self.stopping_since.is_none() && self.pending_allocation.is_none();
        (can_ask && watch.asked_at < Some(at)).then_some(at)
    }

    pub(super) fn send_allocation_query(&mut self, now: Instant) {
        if self.next_allocation_query_at().is_some_and(|at| at <= now)
            && let Some(watch) = &mut self.allocation
        {
            watch.asked_at = Some(now);
            self.pending_allocation = Some(Box::pin(AllocationTime::query()));
        }
    }

    pub(super) fn handle_allocation_response(&mut self, response: Result<Option<AllocationTime>, String>) {
        self.pending_allocation = None;
        let time = response.inspect_err(|problem| self.context.observer.note(problem)).unwrap_or_default();
        let Some((time, watch)) = time.zip(self.allocation.as_mut()) else { return };

        let now = Instant::now();
        let extension = (now + time.left).saturating_duration_since(watch.expires_at);
        if extension < EXTENSION_MIN {
            return;
        }

        watch.expires_at += extension;
        let latest_exit = watch.latest_exit.into_iter().fold(now + time.for_worker, Instant::min);
        self.lifetime.extend(extension, latest_exit);
        self.context.observer.note(&format!("the allocation was extended, and expires in {} s", time.left.as_secs()));
    }
}
