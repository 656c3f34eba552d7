//! The pool's part in a planned leadership transfer: it interrupts the jobs that do not finish in time.

use std::time::{Duration, Instant};

use raftq_common::os::systemd;

use super::PoolSession;
use crate::leader::{
    pool::{DrainGrace, PoolMode},
    queue_handle::QueueHandle,
};

/// The time between SIGTERM and SIGKILL for a job without its own grace period. The job has already had time to finish.
const SHORT_GRACE: Duration = Duration::from_secs(2);
/// How long systemd must wait beyond the longest grace period, for the transfer and the rest of the shutdown.
const SERVICE_STOP_MARGIN: Duration = Duration::from_secs(45);

impl<Q: QueueHandle> PoolSession<'_, Q> {
    pub(super) fn interrupt_if_overdue(&mut self) {
        let PoolMode::Draining { until, grace: drain_grace } = *self.mode.borrow() else {
            // The supervisor can stop a command before this session learns that its term is over.
            self.holder.set_interruption_cause("the pool's node lost the leadership");
            return;
        };
        self.holder.set_interruption_cause("a node was stopped or the leadership was transferred");

        if until > Instant::now() || self.has_interrupted {
            return;
        }
        self.has_interrupted = true;

        let running: Vec<_> = self.holder.table().running().collect();
        let mut longest_grace = Duration::ZERO;
        for (_, lease) in &running {
            let job_grace = self.holder.grace(*lease).unwrap_or(SHORT_GRACE);
            let grace = if drain_grace == DrainGrace::Full { job_grace } else { job_grace.min(SHORT_GRACE) };
            self.holder.interrupt(*lease, grace);
            longest_grace = longest_grace.max(grace);
        }

        if longest_grace > SHORT_GRACE {
            systemd::notify(&format!("EXTEND_TIMEOUT_USEC={}", (longest_grace + SERVICE_STOP_MARGIN).as_micros()));
        }
        self.drain_progress.send_modify(|progress| {
            progress.longest_grace = longest_grace;
            progress.interrupted.extend(running.into_iter().map(|(job, _)| job));
            progress.interrupted.sort_unstable();
            progress.interrupted.dedup();
        });
    }

    pub(super) fn publish_progress(&self) {
        let is_draining = matches!(*self.mode.borrow(), PoolMode::Draining { .. });
        let is_finished = is_draining && self.holder.table().is_idle() && self.in_flight.is_none();
        self.drain_progress.send_if_modified(|progress| {
            let has_changed = progress.is_finished != is_finished;
            progress.is_finished = is_finished;
            has_changed
        });
    }
}
