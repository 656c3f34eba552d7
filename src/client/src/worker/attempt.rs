//! Takes one claimed job from its start to its outcome, and occupies a slot for that time.

use std::{sync::Arc, time::Duration};

use raftq_api::LeaseItem;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    Failure, Interrupt, Task,
    claim::{ClaimOrigin, Grant, Slot},
    lease::{self, Lease, LeaseError},
    session::Session,
};

/// Limits how often progress and log lines cause a write to the cluster.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// The cluster might reject a larger result, and a replacement job would then exceed the worker's slots.
const RESULT_BYTES_WITH_CLAIM_MAX: usize = 64 << 10;

struct Attempt {
    session: Arc<Session>,
    task: Task,
    lease: Lease,
}

pub(super) async fn run(session: Arc<Session>, mut grant: Grant, slot: Slot, origin: ClaimOrigin) {
    let claimed_at = match origin {
        ClaimOrigin::StartedAt(sent_at) => sent_at,
        ClaimOrigin::LongPoll => {
            grant.op.attempts += 1;
            Instant::now()
        }
    };
    let lease = Lease::new(Arc::clone(&session), &grant, claimed_at);
    let task = Task::new(session.application_client.clone(), grant);
    let mut attempt = Attempt { session, task, lease };
    if let Err(error) = attempt.run(slot, origin).await {
        tracing::warn!(job = attempt.task.id().0, %error, "cannot report the job's outcome; the job might run again");
    }
}

impl Attempt {
    async fn run(&mut self, slot: Slot, origin: ClaimOrigin) -> Result<(), LeaseError> {
        if !self.session.stopping.is_cancelled() {
            self.confirm_lease(origin).await?;
        }
        let outcome = match self.session.stopping.is_cancelled() || self.lease.is_canceled {
            true => lease::call("release"),
            false => self.supervise().await?,
        };
        self.report(outcome, slot).await
    }

    /// Ensures that the job is started and that enough of its lease remains. No handler runs yet, so these calls can
    /// safely continue past the local expiry, and the cluster decides whether the lease is still valid.
    async fn confirm_lease(&mut self, origin: ClaimOrigin) -> Result<(), LeaseError> {
        let deadline = self.session.client.deadline().max(self.lease.expiry());
        if matches!(origin, ClaimOrigin::LongPoll) {
            self.lease.send(lease::call("start"), None, deadline).await?;
        }
        while self.lease.renewed_at.elapsed() > self.lease.duration * 2 / 3 {
            self.lease.send(lease::call("touch"), None, deadline).await?;
        }
        Ok(())
    }

    /// Runs the handler, and renews the lease until the handler has stopped.
    async fn supervise(&mut self) -> Result<LeaseItem, LeaseError> {
        let (session, task, stopped) = (Arc::clone(&self.session), self.task.clone(), CancellationToken::new());
        let handling = async {
            let _notify = stopped.clone().drop_guard();
            tokio::select! {
                biased;
                outcome = run_handler(&session, &task) => Ok(outcome),
                // A handler that still runs must not be released, so its lease is left to expire.
                () = session.abandoning.cancelled() => Err(LeaseError::Abandoned),
            }
        };
        let renewing = async { self.renew_until(&stopped).await.inspect_err(|_| task.signal(Interrupt::LeaseLost)) };
        let (outcome, renewed) = tokio::join!(handling, renewing);
        renewed.and(outcome)
    }

    async fn renew_until(&mut self, stopped: &CancellationToken) -> Result<(), LeaseError> {
        loop {
            let interval = (self.lease.duration / 3).min(self.session.renewal_interval_max);
            let updates_due = async {
                self.task.wait_for_updates().await;
                sleep_until(self.lease.renewed_at + UPDATE_INTERVAL).await;
            };
            tokio::select! {
                () = stopped.cancelled() => return Ok(()),
                () = sleep_until(self.lease.renewed_at + interval) => {}
                () = updates_due => {}
            }
            self.touch().await?;
            if self.lease.is_canceled {
                self.task.signal(Interrupt::Canceled);
            }
        }
    }

    /// Sends pending updates, and renews the lease even if the cluster rejects the updates.
    async fn touch(&mut self) -> Result<(), LeaseError> {
        let touch = self.task.updates().take_touch();
        match self.send_while_valid(touch, None).await {
            Err(LeaseError::Rejected(error)) => {
                tracing::warn!(job = self.task.id().0, %error, "cannot store the job's progress, checkpoint or log");
                self.send_while_valid(lease::call("touch"), None).await
            }
            result => result,
        }
    }

    async fn report(&mut self, mut outcome: LeaseItem, slot: Slot) -> Result<(), LeaseError> {
        // The count is fixed, because a task that the handler left behind could keep logging.
        let touches = self.task.updates().pending_touches();
        for _ in 0..touches {
            self.touch().await?;
        }
        if outcome.delay_limit.is_some() {
            let Err(error) = self.lease.send_alone(outcome.clone()).await else { return Ok(()) };
            tracing::warn!(job = self.task.id().0, %error, "cannot delay the limit group; snoozing only the job");
            outcome.delay_limit = None;
        }
        let mut slot = Some(slot);
        let result_bytes = outcome.result.as_ref().map_or(0, |result| result.get().len());
        match self.send_while_valid(outcome, slot.take_if(|_| result_bytes <= RESULT_BYTES_WITH_CLAIM_MAX)).await {
            // Without an outcome, the lease would expire and the job would run again with the same problem.
            Err(LeaseError::Rejected(error)) => {
                tracing::warn!(job = self.task.id().0, %error, "cannot store the job's outcome; failing the job");
                let failure = Failure::permanent(format!("cannot store the job's outcome: {error}"));
                self.send_while_valid(failure.into_lease_call(None), slot).await
            }
            result => result,
        }
    }

    async fn send_while_valid(&mut self, call: LeaseItem, slot: Option<Slot>) -> Result<(), LeaseError> {
        self.lease.send(call, slot, self.lease.expiry()).await
    }
}

/// Returns the outcome once no code of the handler runs anymore.
async fn run_handler(session: &Session, task: &Task) -> LeaseItem {
    let Some(chain) = session.chains.get(task.kind()) else { return lease::call("release") };
    let mut handler = AbortOnDropHandle::new(session.application_runtime.spawn(chain.clone().run_job(task.clone())));
    let overdue = async {
        tokio::select! {
            _ = task.interrupted() => {}
            () = session.interrupting.cancelled() => task.signal(Interrupt::Shutdown),
        }
        sleep(session.stop_timeout).await;
    };
    let joined = tokio::select! {
        joined = &mut handler => joined,
        () = overdue => {
            handler.abort();
            handler.await
        }
    };
    task.signal(Interrupt::Ended);
    task.threads().close();
    task.threads().wait().await;
    joined.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(payload) => Failure::from_panic(payload).into_lease_call(None),
        Err(_aborted) => lease::call("release"),
    })
}
