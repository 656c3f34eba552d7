//! Takes one claimed job from its start to its outcome, and occupies a slot for that time.

use std::{pin::pin, sync::Arc, time::Duration};

use raftq_api::{LeaseItem, Receipt, ReleaseCause};
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{
    Failure, Interrupt, Task,
    claim::{Grant, Slot},
    job_slot::JobSlot,
    lease::{self, Lease, LeaseError},
    session::Session,
    stops::StopRequest,
    supervisor::Supervisor,
    workflow::{self, HistoryPage, RunSettings, Workflow},
};
use crate::error::unexpected_response;

/// Limits how often progress and log lines cause a write to the cluster.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// The cluster might reject a larger result, and a replacement job would then exceed the worker's slots.
const RESULT_BYTES_WITH_CLAIM_MAX: usize = 64 << 10;

struct Attempt {
    session: Arc<Session>,
    task: Task,
    lease: Lease,
    /// Whether the cluster counts the job as started.
    is_started: bool,
}

/// Every job moves this future several times, so the calls that a short job never makes are boxed.
pub(super) async fn run(session: Arc<Session>, mut grant: Grant, slot: Slot, granted_at: Instant) {
    let is_started = grant.started;
    grant.op.attempts += u32::from(!is_started);
    let lease = Lease::new(Arc::clone(&session), &grant, granted_at);
    let workflow = Workflow::new(run_settings(&session, &grant));
    let task = Task::new(session.application_client.clone(), grant, workflow);
    let mut attempt = Attempt { session, task, lease, is_started };
    if let Err(error) = attempt.run(slot).await {
        tracing::warn!(job = attempt.task.id().0, %error, "cannot report the job's outcome; the job might run again");
    }
}

fn run_settings(session: &Session, grant: &Grant) -> RunSettings {
    RunSettings {
        failures: grant.job.failures,
        is_last_attempt: grant.job.last_attempt,
        final_run: grant.job.final_run.clone(),
        replay: grant.replay.clone(),
        time_limit: grant.op.timeout_ms.map(Duration::from_millis),
        pending_work_timeout: session.pending_work_timeout,
    }
}

impl Attempt {
    async fn run(&mut self, slot: Slot) -> Result<(), LeaseError> {
        let mut slot = JobSlot::new(&self.session, slot);
        if slot.can_run_handler() && self.should_run() {
            self.confirm_lease().await?;
        }
        let outcome = if slot.can_run_handler() && self.should_run() {
            self.supervise(&mut slot).await?
        } else {
            lease::release(ReleaseCause::Unstarted)
        };

        let slot = slot.vacate(&self.session);
        self.report(outcome, slot).await
    }

    fn should_run(&self) -> bool {
        let listed = self.session.stops.borrow().get(&(self.task.id(), self.task.lease())).copied();
        if listed.into_iter().chain(self.lease.stop).any(|request| request != StopRequest::Recall) {
            return false;
        }
        !self.session.stopping.is_cancelled()
    }

    /// Ensures that the job is started and that enough of its lease remains.
    async fn confirm_lease(&mut self) -> Result<(), LeaseError> {
        if !self.is_started || self.lease.renewed_at.elapsed() > self.lease.duration / 2 {
            Box::pin(self.lease.renew(lease::call("start"))).await?;
            self.is_started = true;
        }
        while self.lease.renewed_at.elapsed() > self.lease.duration * 2 / 3 {
            Box::pin(self.lease.renew(lease::call("touch"))).await?;
        }
        Ok(())
    }

    /// Runs the handler, and renews the lease until the handler has stopped.
    async fn supervise(&mut self, slot: &mut JobSlot) -> Result<LeaseItem, LeaseError> {
        let supervisor = Supervisor::new(Arc::clone(&self.session), self.task.clone());
        let mut handler = Box::pin(supervisor.run_handler());
        let outcome = tokio::select! {
            biased;
            outcome = &mut handler => outcome,
            () = supervisor.wait_for_first_event(self.lease.renewal_due()) => {
                Box::pin(self.watch(&supervisor, handler, slot)).await?
            }
        };

        if outcome.outcome.as_deref() == Some(LeaseItem::SUCCESS) {
            self.task.workflow().change(|run| run.release_abandonments());
        }

        while self.task.workflow().inspect(|run| run.demand().has_call) {
            Box::pin(self.record(&supervisor)).await;
        }
        Ok(self.conclude_workflow(outcome))
    }

    /// Takes over a handler that needs more from the worker than its start.
    async fn watch(
        &mut self,
        supervisor: &Supervisor,
        handler: impl Future<Output = LeaseItem>,
        slot: &mut JobSlot,
    ) -> Result<LeaseItem, LeaseError> {
        let stopped = CancellationToken::new();
        let handling = async {
            let _notify = stopped.clone().drop_guard();
            supervisor.watch(handler, slot).await
        };

        let renewing = async {
            if let Err(error) = self.renew_until(&stopped, supervisor).await {
                tracing::warn!(job = self.task.id().0, %error, "cannot renew the job's lease");
                supervisor.signal_lost_lease();
                // A step that is finishing must still learn whether it was recorded.
                while stopped.run_until_cancelled(self.task.workflow().wait_for_outbox()).await.is_some() {
                    Box::pin(self.record(supervisor)).await;
                }
            }
        };

        tokio::join!(handling, renewing).0
    }

    /// Returns the attempt's last call, and keeps the history if the job is likely to run again.
    fn conclude_workflow(&self, outcome: LeaseItem) -> LeaseItem {
        let workflow = self.task.workflow();
        if let Some(warning) = workflow.inspect(|run| run.suspension_warning()) {
            self.task.updates().push_log(warning);
        }
        let call = workflow.change(|run| run.conclude(outcome));
        if call.diverged.is_none() {
            self.task.publish_held_updates();
        }

        let has_succeeded = call.outcome.as_deref() == Some(LeaseItem::SUCCESS);
        let has_job_ended = has_succeeded || call.retryable == Some(false);
        if !has_job_ended {
            let history = workflow.change(|run| run.take_history());
            self.session.histories().insert(self.task.id(), history);
        }
        call
    }

    async fn renew_until(&mut self, stopped: &CancellationToken, supervisor: &Supervisor) -> Result<(), LeaseError> {
        loop {
            let updates_due = async {
                self.task.wait_for_updates().await;
                sleep_until(self.lease.renewed_at + UPDATE_INTERVAL).await;
            };
            tokio::select! {
                biased;
                () = stopped.cancelled() => return Ok(()),
                () = supervisor.renewal_requested.notified() => {}
                () = sleep_until(self.lease.renewal_due()) => {}
                () = updates_due => {}
                () = self.task.workflow().wait_for_outbox() => {
                    Box::pin(self.record(supervisor)).await;
                    continue;
                }
            }

            let expiry = self.lease.expiry();
            Box::pin(watch_expiry(expiry, supervisor, self.touch())).await?;
            if let Some(request) = self.lease.stop {
                supervisor.stop(request);
            }
        }
    }

    /// Records the next steps from the outbox, and tells the handler the result.
    async fn record(&mut self, supervisor: &Supervisor) {
        let (call, receipt) = self.task.workflow().change(|run| run.take_call());
        let steps = call.steps.clone();
        let recorded = watch_expiry(self.lease.expiry(), supervisor, self.send_record(call, receipt)).await;

        // The stop comes first, so that the next step does not start.
        if let Some(request) = self.lease.stop {
            supervisor.stop(request);
        }

        let (failure, interrupt) = match recorded {
            Ok((changes, failures)) => return self.task.workflow().change(|run| run.commit(steps, changes, failures)),
            Err(LeaseError::Rejected(error)) => workflow::rejection(&steps, &error),
            Err(error) => {
                supervisor.signal_lost_lease();
                (error.into(), Some(Interrupt::LeaseLost))
            }
        };
        self.task.workflow().change(|run| run.fail_call(failure, interrupt));
    }

    /// Sends the buffered updates first, because a replay does not repeat them.
    async fn send_record(
        &mut self,
        call: LeaseItem,
        receipt: Receipt,
    ) -> Result<(HistoryPage, Option<u32>), LeaseError> {
        self.flush_updates().await;
        let since = call.since.clone();
        let status = self.lease.record(call, receipt).await?;
        let Some(first_page) = status.steps else { return Ok((HistoryPage::default(), None)) };
        let first_page = serde_json::from_str(first_page.get()).map_err(|error| {
            LeaseError::Rejected(unexpected_response(format!("cannot decode the job's steps: {error}")))
        })?;
        let changes = workflow::read_remaining_pages(&self.session, &self.task, since.as_deref(), first_page).await;
        Ok((changes.map_err(LeaseError::Revoked)?, status.failures))
    }

    async fn flush_updates(&mut self) {
        // The count is fixed, because another task could keep logging.
        let touches = self.task.updates().pending_touches();
        for _ in 0..touches {
            // The cluster can still accept other calls after it has stopped accepting renewals.
            if Box::pin(self.touch()).await.is_err() {
                break;
            }
        }
    }

    /// Sends pending updates, and renews the lease even if the cluster rejects the updates.
    async fn touch(&mut self) -> Result<(), LeaseError> {
        let touch = self.task.updates().take_touch();
        match self.lease.renew(touch).await {
            Err(LeaseError::Rejected(error)) => {
                tracing::warn!(job = self.task.id().0, %error, "cannot store the job's progress, checkpoint or log");
                self.lease.renew(lease::call("touch")).await
            }
            result => result,
        }
    }

    async fn report(&mut self, mut outcome: LeaseItem, mut slot: Option<Slot>) -> Result<(), LeaseError> {
        self.flush_updates().await;
        if outcome.delay_limit.is_some() {
            let Err(error) = Box::pin(self.lease.send_alone(outcome.clone())).await else { return Ok(()) };
            tracing::warn!(job = self.task.id().0, %error, "cannot delay the limit group; snoozing only the job");
            outcome.delay_limit = None;
        }

        let waits = (&*outcome.verb == "suspend").then(|| outcome.steps.clone());
        let result_bytes = outcome.result.as_ref().map_or(0, |result| result.get().len());
        match self.send_outcome(outcome, slot.take_if(|_| result_bytes <= RESULT_BYTES_WITH_CLAIM_MAX)).await {
            // Without an outcome, the lease would expire and the job would run again with the same problem.
            Err(LeaseError::Rejected(error)) => {
                tracing::warn!(job = self.task.id().0, %error, "cannot store the job's outcome; failing the job");
                let (failure, interrupt) = match waits {
                    Some(waits) => workflow::rejection(&waits, &error),
                    None => (Failure::permanent(format!("cannot store the job's outcome: {error}")), None),
                };
                let call = self.task.workflow().change(|run| run.conclude(failure.to_lease_call(interrupt)));
                self.send_outcome(call, slot).await
            }
            result => result,
        }
    }

    fn send_outcome(&self, call: LeaseItem, slot: Option<Slot>) -> impl Future<Output = Result<(), LeaseError>> {
        let receipt = self.task.workflow().change(|run| run.last_receipt(&call));
        self.lease.end(self.lease.encode(call, receipt), slot)
    }
}

/// Releases a blocking handler that outlives its worker while it waits for a commit.
impl Drop for Attempt {
    fn drop(&mut self) {
        // Usually nobody is left to receive the failure, which takes several allocations.
        if !self.task.is_shared() {
            return;
        }
        self.task.workflow().change(|run| run.abort(Interrupt::Ended.into(), Some(Interrupt::Ended)));
        // An undo that owns a clone of the task would keep it alive.
        drop(self.task.workflow().change(|run| std::mem::take(&mut run.undos.code)));
    }
}

/// The local expiry stops the handler but not the call, so that the outcome cannot overtake the handler's updates.
async fn watch_expiry<T>(expiry: Instant, supervisor: &Supervisor, call: impl Future<Output = T>) -> T {
    let mut call = pin!(call);
    if let Ok(result) = timeout_at(expiry, &mut call).await {
        return result;
    }
    supervisor.signal_lost_lease();
    call.await
}
