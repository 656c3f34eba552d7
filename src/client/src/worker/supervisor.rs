//! Runs one handler, and decides when to interrupt it and when to stop waiting for it.

use std::{
    future::{pending, poll_fn},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use raftq_api::{LeaseItem, ReleaseCause};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Failure, Interrupt, Task,
    job_slot::JobSlot,
    lease::{self, LeaseError},
    session::Session,
    stops::StopRequest,
    stuck::STUCK_AFTER_GRACE,
    workflow,
};

/// The cluster's grace period for a job without its own.
const JOB_GRACE_DEFAULT: Duration = Duration::from_secs(5);
const STOP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3);
/// How long the application's runtime has to drop a handler's future, or to pass on the result of a handler's thread.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Supervisor {
    session: Arc<Session>,
    task: Task,
    started_at: Instant,
    /// Requests the touch that starts the grace period in the cluster.
    pub renewal_requested: Notify,
    /// The job was killed or might run elsewhere, so its grace period no longer applies.
    grace_revoked: Notify,
    /// The handler has used up its time to return. Each of these has one waiter.
    abort_due: Notify,
    overdue: Notify,
}

impl Supervisor {
    pub fn new(session: Arc<Session>, task: Task) -> Self {
        Self {
            session,
            task,
            started_at: Instant::now(),
            renewal_requested: Notify::new(),
            grace_revoked: Notify::new(),
            abort_due: Notify::new(),
            overdue: Notify::new(),
        }
    }

    /// Completes at the first event that concerns [`Supervisor::watch`] or the lease's renewal. Most jobs end sooner,
    /// and never pay for those watchers. Each watcher acts on the state that it finds, so it misses no earlier event.
    ///
    /// Poll this future after [`Supervisor::run_handler`] in the same task, because an interrupt does not wake it.
    /// Until the watchers run, only that method interrupts the handler.
    pub async fn wait_for_first_event(&self, renewal_due: Instant) {
        let Self { session, task, .. } = self;
        let due = task.time_limit().map_or(renewal_due, |limit| renewal_due.min(self.started_at + limit));
        let stop_requested = async {
            let mut stops = session.stops.subscribe();
            let key = (task.id(), task.lease());
            while !stops.borrow_and_update().contains_key(&key) {
                stops.changed().await.expect("the session owns the sender");
            }
        };
        tokio::select! {
            biased;
            () = poll_fn(|_| if task.interrupt().is_some() { Poll::Ready(()) } else { Poll::Pending }) => {}
            () = task.workflow().wait_for_demand() => {}
            () = task.wait_for_updates() => {}
            () = stop_requested => {}
            () = session.stopping.cancelled() => {}
            () = sleep_until(due) => {}
        }
    }

    /// Completes the future of [`Supervisor::run_handler`], while serving its workflow and enforcing its stops.
    pub async fn watch(
        &self,
        handler: impl Future<Output = LeaseItem>,
        slot: &mut JobSlot,
    ) -> Result<LeaseItem, LeaseError> {
        let outlasts_shutdown = async {
            tokio::join!(self.relay_shutdown(), self.mark_overdue());
            sleep(RUNTIME_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            outcome = handler => Ok(outcome),
            never = self.relay_stop_requests() => never,
            never = self.task.workflow().run_timers() => never,
            never = workflow::follow_waits(&self.session, &self.task) => never,
            never = slot.serve(&self.session, self.task.workflow()) => never,
            never = self.enforce_time_limit() => never,
            never = self.report_if_stuck() => never,
            // A handler that still runs must not be released, so its lease is left to expire.
            () = outlasts_shutdown => Err(LeaseError::Abandoned),
        }
    }

    pub fn stop(&self, request: StopRequest) {
        let StopRequest::Interrupt { reason, skips_grace } = request else {
            return self.task.workflow().change(|run| run.recall());
        };
        self.task.signal(reason);
        if skips_grace {
            self.grace_revoked.notify_one();
        }
    }

    pub fn signal_lost_lease(&self) {
        self.stop(StopRequest::Interrupt { reason: Interrupt::LeaseLost, skips_grace: true });
    }

    /// Returns the outcome once no code of the handler runs anymore.
    pub async fn run_handler(&self) -> LeaseItem {
        let _running = self.session.handlers.token();
        let task = &self.task;
        let Some(chain) = self.session.chains.get(task.kind()) else { return lease::release(ReleaseCause::Unstarted) };
        if let Err(failure) = self.load_steps().await {
            return failure.to_lease_call(task.interrupt());
        }

        let handler = self.session.application_runtime.spawn(chain.clone().run_job(task.clone()));
        let mut handler = AbortOnDropHandle::new(handler);

        let abort_due = async {
            self.abort_due.notified().await;
            // Dropping the future would not stop a thread, and would only discard its result.
            if task.has_threads() {
                task.threads().wait().await;
                sleep(RUNTIME_TIMEOUT).await;
            }
        };
        let joined = tokio::select! {
            joined = &mut handler => joined,
            () = abort_due => {
                handler.abort();
                handler.await
            }
        };

        let outcome = joined.unwrap_or_else(|error| match error.try_into_panic() {
            Ok(payload) => Failure::from_panic(payload).to_lease_call(task.interrupt()),
            Err(_aborted) => {
                // Without an interrupt, the application's runtime has shut down.
                let reason = task.interrupt().unwrap_or(Interrupt::Shutdown);
                Failure::from(reason).to_lease_call(Some(reason))
            }
        });

        task.signal(Interrupt::Ended);
        if task.has_threads() {
            task.threads().wait().await;
        }
        outcome
    }

    async fn load_steps(&self) -> Result<(), Failure> {
        tokio::select! {
            biased;
            loaded = workflow::load_history(&self.session, &self.task) => {
                loaded.map_err(|error| format!("cannot read the job's steps: {error}").into())
            }
            reason = self.task.interrupted() => Err(reason.into()),
        }
    }

    /// The limit counts from the handler's start, or from when the run learned that a wait has opened or ended. It has
    /// therefore also expired in the cluster when the touch arrives.
    async fn enforce_time_limit(&self) -> ! {
        if let Some(limit) = self.task.time_limit() {
            let mut start = self.started_at;
            while timeout_at(start + limit, self.task.workflow().wait_for_time_limit_restart()).await.is_ok() {
                start = Instant::now();
            }
            self.task.signal(Interrupt::TimedOut);
            self.renewal_requested.notify_one();
        }
        pending().await
    }

    async fn relay_stop_requests(&self) -> ! {
        let mut stops = self.session.stops.subscribe();
        let key = (self.task.id(), self.task.lease());
        let mut known = None;
        loop {
            let listed = stops.borrow_and_update().get(&key).copied();
            if let Some(request) = listed.filter(|_| listed != known) {
                known = listed;
                self.stop(request);
                self.renewal_requested.notify_one();
            }
            stops.changed().await.expect("the session owns the sender");
        }
    }

    async fn relay_shutdown(&self) {
        self.session.stopping.cancelled().await;
        self.task.workflow().change(|run| run.begin_stop());
        self.session.interrupting.cancelled().await;
        self.task.signal(Interrupt::Shutdown);
    }

    async fn mark_overdue(&self) {
        tokio::select! {
            () = async { sleep(self.grace_period(self.task.interrupted().await)).await } => {}
            () = async {
                self.grace_revoked.notified().await;
                sleep(self.session.stop_timeout.unwrap_or(STOP_TIMEOUT_DEFAULT)).await;
            } => {}
        }
        self.abort_due.notify_one();
        self.overdue.notify_one();
    }

    async fn report_if_stuck(&self) -> ! {
        self.overdue.notified().await;
        let report = async {
            sleep(STUCK_AFTER_GRACE).await;
            self.task.workflow().wait_for_held_slot().await;
            let Session { stuck_handlers, application_runtime, .. } = &*self.session;
            stuck_handlers.track(self.task.id(), self.task.lease(), application_runtime).await
        };
        Box::pin(report).await
    }

    fn grace_period(&self, reason: Interrupt) -> Duration {
        self.task.grace_period().or(self.session.stop_timeout).unwrap_or(match reason {
            Interrupt::Canceled | Interrupt::TimedOut => JOB_GRACE_DEFAULT,
            Interrupt::LeaseLost | Interrupt::Shutdown | Interrupt::Ended => STOP_TIMEOUT_DEFAULT,
        })
    }
}
