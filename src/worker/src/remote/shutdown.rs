//! When and how the remote worker stops: on a signal, at the end of its lifetime, when idle, or after a fatal error.

use std::time::Duration;

use raftq_api::LeaseId;
use raftq_common::os::systemd;
use tokio::time::Instant;

use super::{DEFAULT_GRACE, RemoteWorker, WorkerError, drain::Drain, stop_signals::StopSignal};

/// How long a stopping worker waits for responses to its final reports.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// Replaces `SHUTDOWN_TIMEOUT` if no node responds or there is no leader. This time is longer than an election but
/// short enough for a waiting user.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The shutdown timeout after a repeated signal. Killed commands exit within this time.
const FORCED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long systemd must wait beyond the last grace period, for the final reports and output.
const SERVICE_STOP_MARGIN: Duration = Duration::from_secs(55);

impl RemoteWorker<'_> {
    /// Handles a shutdown signal. The phases are: let the jobs finish, interrupt them, and kill them. Each further signal
    /// skips to the next phase, unless that signal is a hangup.
    pub(super) fn handle_stop_signal(&mut self, signal: StopSignal) {
        match signal {
            StopSignal::Hangup => return self.begin_shutdown(self.config.grace),
            StopSignal::AllocationExpired => self.mark_expired(),
            StopSignal::Terminate | StopSignal::Interrupt => {}
        }

        // Track signals separately, because the worker may have started to shut down without a signal.
        let is_first = !std::mem::replace(&mut self.was_signaled, true);
        if is_first && signal == StopSignal::Terminate {
            self.begin_shutdown(self.config.grace);
            if self.drain.is_waiting() {
                self.context.observer.note("waiting for running jobs; send the signal again to stop them");
            }
        } else if is_first || self.drain.is_waiting() {
            self.context.observer.note("stopping running jobs; press Ctrl-C again to kill them immediately");
            self.interrupt_jobs();
        } else {
            self.context.observer.note("killing running jobs");
            self.force_shutdown();
        }
    }

    /// Interrupts the jobs that have had their time to finish.
    pub(super) fn check_drain(&mut self, now: Instant) {
        if !self.drain.is_waiting() {
            return;
        }

        // Slurm signals all processes. A command that then saves a checkpoint and exits with 0 has not finished.
        if self.runner.commands_signaled_at().is_some_and(|at| self.drain.covers(at)) {
            return self.interrupt_jobs();
        }
        for lease in self.drain.take_due(now) {
            self.holder.interrupt(lease, self.grace(lease));
        }
    }

    /// Interrupts jobs and shuts down as the end of the worker's lifetime approaches.
    pub(super) fn check_lifetime(&mut self, now: Instant) {
        for (lease, grace) in self.lifetime.take_interruptions(now) {
            self.mark_expired();
            self.holder.interrupt(lease, grace);
        }
        if self.lifetime.time_for_jobs(now).is_some_and(|left| left.is_zero()) {
            self.mark_expired();
            self.interrupt_jobs();
        }
    }

    /// Attributes later interruptions to the worker's lifetime, unless an earlier shutdown is their cause.
    fn mark_expired(&mut self) {
        if self.stopping_since.is_none() {
            self.holder.mark_expired();
            self.holder.set_interruption_cause("the worker's allocation or --max-time ended");
            if self.holder.table().running().next().is_some() {
                self.context.observer.note("interrupting a job: this worker's allocation or --max-time is ending");
            }
        }
    }

    /// Stops claiming, and gives the running jobs `period` to finish.
    fn begin_shutdown(&mut self, period: Duration) {
        if self.stopping_since.is_some() {
            return;
        }
        let now = Instant::now();
        self.stopping_since = Some(now);

        let jobs = self.holder.table().running().map(|(_, lease)| (lease, self.grace(lease)));
        self.drain = Drain::new(period, jobs, now);

        let timeout_us = (self.drain.length() + SERVICE_STOP_MARGIN).as_micros();
        systemd::notify(&format!(
            "STOPPING=1\nSTATUS=waiting for commands to finish or stop\nEXTEND_TIMEOUT_USEC={timeout_us}"
        ));
    }

    /// Stops claiming, interrupts the running jobs and releases them.
    pub(super) fn interrupt_jobs(&mut self) {
        self.begin_shutdown(Duration::ZERO);
        for lease in self.drain.take_all() {
            self.holder.interrupt(lease, self.grace(lease));
        }
    }

    /// Kills the running jobs, and waits only briefly for their reports.
    pub(super) fn force_shutdown(&mut self) {
        self.interrupt_jobs();
        self.forced_at.get_or_insert_with(Instant::now);
        self.holder.table().running().for_each(|(_, lease)| self.holder.interrupt(lease, Duration::ZERO));
    }

    /// The time between SIGTERM and SIGKILL for a running job.
    pub(super) fn grace(&self, lease: LeaseId) -> Duration {
        self.holder.grace(lease).unwrap_or(DEFAULT_GRACE)
    }

    /// Returns when a stopping worker gives up waiting for responses. Unreported jobs and grants in lost responses then
    /// wait until their leases expire.
    pub(super) fn shutdown_deadline(&self) -> Option<Instant> {
        let since = self.stopping_since?;
        let has_commands = self.runner.running() > 0 || self.holder.table().running().next().is_some();
        let last_exit = if has_commands { since + self.drain.length() } else { self.last_exit_at.max(since) };

        let report_deadline = last_exit + SHUTDOWN_TIMEOUT;
        let unserved_since = self.context.client.unserved_since().filter(|_| !has_commands);
        let unserved_deadline = unserved_since.map(|at| at.max(last_exit) + UNREACHABLE_TIMEOUT);
        let forced_deadline = self.forced_at.map(|at| at + FORCED_SHUTDOWN_TIMEOUT);
        [Some(report_deadline), unserved_deadline, forced_deadline].into_iter().flatten().min()
    }

    pub(super) fn accepts_jobs(&self) -> bool {
        self.stopping_since.is_none() && self.fatal_error.is_none() && !self.lifetime.is_ending()
    }

    pub(super) fn is_done(&self) -> bool {
        let has_nothing_pending =
            self.holder.table().is_idle() && self.pending_report.is_none() && self.pending_claim.is_none();
        has_nothing_pending && (!self.accepts_jobs() || (self.config.exit_when_idle && self.is_idle_timeout_reached()))
    }

    /// Returns whether the worker has been idle long enough to exit. Time without a responding node also qualifies,
    /// because the worker holds an allocation that others could use.
    fn is_idle_timeout_reached(&self) -> bool {
        let Some(idle_time) = self.config.idle_time else { return self.is_idle };
        let is_unserved = || self.context.client.unserved_since().is_some_and(|since| since.elapsed() >= idle_time);
        self.last_exit_at.elapsed() >= idle_time && (self.is_idle || is_unserved())
    }

    pub(super) fn finish(self) -> Result<(), WorkerError> {
        match self.fatal_error {
            Some(fatal_error) => Err(fatal_error.into()),
            None if self.holder.table().is_idle() => Ok(()),
            None => Err(WorkerError::UnreportedResults),
        }
    }
}
