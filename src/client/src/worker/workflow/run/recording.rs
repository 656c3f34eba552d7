//! Builds a run's `record` calls, and applies the changes that the cluster reports.

use std::{
    collections::HashMap,
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use raftq_api::{LeaseItem, Receipt, RunningStepSpec, StepRecord, StepSpec, StepStatus, StepType};

use super::{OpenStep, Phase, Run};
use crate::{
    Failure, Interrupt,
    request::millis,
    worker::{
        lease,
        workflow::{
            history::{History, HistoryPage},
            outbox::is_outcome,
        },
    },
};

/// A step that is faster than this costs no write besides that of its outcome.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(500);
const RUNNING_STEPS_MAX: usize = 100;

impl Run {
    /// Queues the outcome of a step for recording.
    pub fn record(&mut self, step: StepSpec) {
        self.set_phase(&step.name, Phase::Committing);
        self.in_flight.insert(Arc::clone(&step.name));
        self.release_abandonments();
        if !self.is_aborted {
            self.outbox.push(step);
        }
    }

    /// Queues the abandonments, which must precede any later outcome and the job's success.
    pub fn release_abandonments(&mut self) {
        if self.ending.is_none() {
            self.outbox.release_abandonments();
        }
    }

    /// Returns the next `record` call. Its result must be passed to [`Run::commit`] or [`Run::fail_call`].
    pub fn take_call(&mut self) -> (LeaseItem, Receipt) {
        let mut call = LeaseItem { steps: self.outbox.take_call(), ..lease::call("record") };
        for step in call.steps.iter().filter(|step| is_outcome(step)) {
            self.running.remove(&step.name);
            self.reached.insert(Arc::clone(&step.name));
        }
        self.announce_at = None;
        call.running = Some(self.running_steps());
        self.describe_progress(&mut call);
        (call, self.receipt())
    }

    /// Makes the outcomes of a successful `record` call available.
    pub fn commit(&mut self, steps: Vec<StepSpec>, mut changes: HistoryPage, failures: Option<u32>) {
        self.outbox.finish_call();
        self.receipts.confirm_call();
        restore_results(&mut changes, steps);
        self.settings.failures = failures.or(self.settings.failures);
        self.apply_changes(changes);
        self.wake_driver();
    }

    pub fn fail_call(&mut self, failure: Failure, interrupt: Option<Interrupt>) {
        self.outbox.finish_call();
        self.end(failure, interrupt);
    }

    /// Applies the response to a long poll, unless a `record` call has overtaken it or might do so.
    pub fn apply_polled_changes(&mut self, since: Option<&str>, changes: HistoryPage) {
        if self.ending.is_some() || !self.outbox.is_settled() || self.history.version.as_deref() != since {
            return;
        }
        self.idleness.is_contended |= changes.contended;
        self.apply_changes(changes);
        self.wake_driver();
    }

    pub fn version(&self) -> Option<String> {
        self.history.version.clone()
    }

    /// Returns the history for the next run.
    pub fn take_history(&mut self) -> History {
        mem::take(&mut self.history)
    }

    /// Sets the fields that `record` and `suspend` share.
    pub(super) fn describe_progress(&mut self, call: &mut LeaseItem) {
        call.since = self.version();
        call.reached = Some(self.reached.len() as u32);
        let opened = call.steps.iter().filter(|step| !is_outcome(step)).map(|step| &step.name);
        call.undos = opened.filter(|name| self.has_new_undo(name)).cloned().collect();
        call.undos.extend(mem::take(&mut self.undos.unsent));
    }

    pub(super) fn list_as_running(&mut self, name: &Arc<str>, retries: Option<u32>) {
        if self.running.insert(Arc::clone(name), retries).is_none() {
            self.announce_at.get_or_insert_with(|| Instant::now() + ANNOUNCEMENT_DELAY);
        }
    }

    /// Returns whether the cluster knows all that it must know before these steps start, and tells it otherwise.
    pub(super) fn is_cleared_to_start(&mut self, queued: &[Arc<str>]) -> bool {
        // The cluster grants a final run only to a job that it knows to be a workflow.
        let is_unknown = self.history.is_empty() && self.settings.is_last_attempt;
        for name in queued {
            let Some(step) = self.open.get(name).filter(|step| !step.is_final_failure) else { continue };
            let has_new_undo = self.has_new_undo(name);
            let needs_announcement = is_unknown || has_new_undo || step.retries.is_some();
            if needs_announcement && self.running.insert(Arc::clone(name), step.retries).is_none() {
                self.undos.unsent.extend(has_new_undo.then(|| Arc::clone(name)));
                self.outbox.request_call_before_next_step();
            }
        }
        !self.outbox.blocks_next_step
    }

    /// Returns the record of a step that fails because this is the job's final run.
    pub(super) fn final_failure(&self, name: &Arc<str>) -> Option<StepSpec> {
        let step = self.open.get(name).filter(|step| step.is_final_failure)?;
        let cause = self.settings.final_run.as_ref()?;
        let error = cause.error.clone().unwrap_or_else(|| cause.reason.clone());
        Some(StepSpec { error: Some(error), reason: Some(cause.reason.clone()), ..bare_spec(name, step) })
    }

    fn running_steps(&self) -> Vec<RunningStepSpec> {
        let mut steps: Vec<_> = self.running.iter().collect();
        // The cluster applies the lowest number of retries, so those steps must not be cut off.
        steps.sort_by_key(|(_, retries)| retries.unwrap_or(u32::MAX));
        steps.truncate(RUNNING_STEPS_MAX);
        steps.into_iter().map(|(name, retries)| RunningStepSpec { name: Arc::clone(name), retries: *retries }).collect()
    }

    fn apply_changes(&mut self, changes: HistoryPage) {
        if changes.steps.iter().any(|step| self.opens_or_ends_wait(step)) {
            self.time_limit_started_at = Some(Instant::now());
        }
        let names: Vec<_> = changes.steps.iter().map(|step| Arc::clone(&step.name)).collect();
        self.history.apply(changes);

        for name in names {
            let Some(stored) = self.history.get(&name).filter(|_| self.used_names.contains(&name)) else { continue };
            let Some(order) = stored.record.order else { continue };
            self.reached.insert(Arc::clone(&name));

            let phase = self.open.get(&name).map(|step| &step.phase);
            if matches!(phase, Some(Phase::Queued | Phase::Committing | Phase::Waiting)) {
                let outcome = stored.outcome();
                self.decide(&name, order, outcome);
            }
        }
    }

    fn opens_or_ends_wait(&self, step: &StepRecord) -> bool {
        step.step_type != StepType::Run
            && self.history.get(&step.name).is_none_or(|known| known.record.order != step.order)
    }
}

pub(super) fn abandonment(name: &Arc<str>, step: &OpenStep) -> StepSpec {
    StepSpec { abandoned: true, wall_ms: Some(millis(step.opened_at.elapsed())), ..bare_spec(name, step) }
}

/// Describes a step that ends without its definition.
fn bare_spec(name: &Arc<str>, step: &OpenStep) -> StepSpec {
    let step_type = step.shape.step_type;
    let children = (step_type == StepType::Children).then_some(step.shape.children as u32);
    StepSpec { name: Arc::clone(name), step_type, children, ..StepSpec::default() }
}

/// The cluster does not send back the results that a call has brought.
fn restore_results(changes: &mut HistoryPage, sent: Vec<StepSpec>) {
    let mut results: HashMap<_, _> = sent.into_iter().filter_map(|step| Some((step.name, step.result?))).collect();
    for record in changes.steps.iter_mut().filter(|record| record.status == StepStatus::Success) {
        if let Some(result) = results.remove(&record.name) {
            record.result.get_or_insert(result);
        }
    }
}
