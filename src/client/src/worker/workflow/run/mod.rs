//! The state of one run of a workflow. Nothing here waits or calls the application.
//!
//! This file decides which step goes next. [`recording`] exchanges steps with the cluster, and [`suspension`] decides
//! when an idle handler gives up its slot. [`receipts`] reports what the handler has received. [`admission`] refuses
//! misuse, [`backoff`] and [`divergence`] hold the steps that must not start yet, and [`undos`] tracks their undos.

mod admission;
mod backoff;
mod divergence;
mod receipts;
mod recording;
mod suspension;
mod undos;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    mem,
    sync::Arc,
    task::Waker,
    time::{Duration, Instant},
};

use raftq_api::{LeaseItem, ReplayState, StepSpec, StepStatus, StepType, UndoStatus};
use serde::Deserialize;

use self::{
    admission::Admission,
    backoff::Backoffs,
    divergence::Replay,
    receipts::Receipts,
    suspension::{Idleness, Probe},
    undos::Undos,
};
pub(in crate::worker) use self::{
    admission::{INNER_NAME_BYTES_MAX, check_name},
    suspension::{Follow, SlotState},
};
use super::{
    history::{History, StepOutcome, StepShape},
    outbox::Outbox,
};
use crate::{Failure, Interrupt};

/// Why a job without attempts left runs once more.
#[derive(Clone, Deserialize)]
pub(in crate::worker) struct FinalRun {
    reason: Box<str>,
    error: Option<Box<str>>,
}

#[derive(Default)]
pub(in crate::worker) struct RunSettings {
    pub failures: Option<u32>,
    pub is_last_attempt: bool,
    pub final_run: Option<FinalRun>,
    pub replay: ReplayState,
    pub time_limit: Option<Duration>,
    pub pending_work_timeout: Duration,
}

/// What the run needs from the worker's thread.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::worker) struct Demand {
    pub has_call: bool,
    pub follow: Option<Follow>,
    pub slot: SlotState,
    pub timer: Option<Instant>,
    pub time_limit_started_at: Option<Instant>,
}

#[derive(Default)]
pub(in crate::worker) struct Run {
    /// Wakes the driver, if the handler has one.
    pub driver: Option<Waker>,
    pub undos: Undos,
    settings: RunSettings,
    history: History,
    outbox: Outbox,
    used_names: HashSet<Arc<str>>,
    /// The used names whose steps have an outcome.
    reached: HashSet<Arc<str>>,
    /// The handler has called a new step, or has received an outcome that no earlier run did.
    has_left_replay: bool,
    /// The highest order at the start of the run.
    last_stored_order: Option<u64>,
    /// The steps whose futures exist. The next five fields index them by phase.
    open: HashMap<Arc<str>, OpenStep>,
    queued: Vec<Arc<str>>,
    in_flight: BTreeSet<Arc<str>>,
    waiting: BTreeSet<Arc<str>>,
    ready: BTreeMap<u64, Arc<str>>,
    abandoned: BTreeMap<u64, Arc<str>>,
    /// The step that can take its outcome before the handler is idle again. If the handler is not polling that step,
    /// the step gets another turn after its next poll.
    offered: Option<Arc<str>>,
    /// The steps to list as running, with their own retries. A step that has ended the attempt stays listed, because
    /// the cluster charges the failure to its retries.
    running: BTreeMap<Arc<str>, Option<u32>>,
    /// When the list of running steps is sent, unless a `record` call takes it along first.
    announce_at: Option<Instant>,
    /// When the driver must look at the run again.
    wake_at: Option<Instant>,
    time_limit_started_at: Option<Instant>,
    failed_steps: Vec<Arc<str>>,
    /// The original errors of the failures that this run has recorded.
    pub original_errors: HashMap<Arc<str>, Failure>,
    /// In a final run, later steps run normally.
    has_received_final_failure: bool,
    /// A stored failure no longer waits for work outside steps.
    has_lost_patience: bool,
    /// The worker is shutting down or the job is recalled, so no further step starts.
    is_stopping: bool,
    /// The cluster wants the job back in order to cancel it, so no further wait opens either.
    is_recalled: bool,
    receipts: Receipts,
    backoffs: Backoffs,
    replay: Replay,
    admission: Admission,
    probe: Probe,
    idleness: Idleness,
    slot: SlotState,
    ending: Option<ForcedOutcome>,
    /// The run ends without waiting for the steps in flight.
    is_aborted: bool,
}

struct OpenStep {
    phase: Phase,
    waker: Waker,
    shape: StepShape,
    retries: Option<u32>,
    opened_at: Instant,
    /// [`Receipts::delivered`] when the step was opened. While that is unchanged, no step has won a race against it.
    opened_after: u64,
    /// When a sleep or a backoff ends.
    sleep_end: Option<Instant>,
    /// The step fails with the cause of the final run, instead of running or waiting.
    is_final_failure: bool,
}

enum Phase {
    /// A new step waits for the replay, because it might have lost a race to a stored step.
    Queued,
    Permitted,
    Running,
    Committing,
    Waiting,
    Decided(u64, StepOutcome),
    /// An earlier run gave the step up, with this order. Later stored outcomes wait until this run has done so too.
    Abandoned(u64),
    /// The step has no further outcome in this run.
    Halted,
}

/// The outcome that replaces the handler's.
struct ForcedOutcome {
    failure: Failure,
    /// `None` if the attempt already had an outcome.
    call: Option<LeaseItem>,
}

/// What the handler has stated about a step that it has reached.
pub(in crate::worker) struct StepCall {
    pub shape: StepShape,
    pub retries: Option<u32>,
    pub has_undo: bool,
}

/// What a step's future does in this poll.
pub(in crate::worker) enum Turn {
    Wait,
    /// Polls the code with this waker.
    RunCode(Waker),
    Return(StepOutcome),
}

/// What the driver does with an idle handler.
pub(in crate::worker) enum Progress {
    PollAgain,
    Sleep,
    Stop(Failure),
}

impl Run {
    pub fn new(settings: RunSettings) -> Self {
        let backoffs = Backoffs::new(&settings.replay);
        let mut run = Self { settings, backoffs, time_limit_started_at: Some(Instant::now()), ..Self::default() };
        for name in &run.settings.replay.started {
            run.replay.expect(name, true);
        }
        run.undos.is_collecting = run.settings.replay.undoing;
        run
    }

    pub fn begin_replay(&mut self, history: History) {
        for record in history.records() {
            self.last_stored_order = self.last_stored_order.max(record.order);
            self.admission.has_stored_wait |= record.step_type != StepType::Run;
            let is_due =
                self.undos.is_collecting && matches!(record.undo, Some(UndoStatus::Pending | UndoStatus::Unknown));
            if is_due || record.status != StepStatus::Abandoned {
                self.replay.expect(&record.name, is_due || !record.optional);
            }
        }
        self.receipts.has_history = true;
        self.history = history;
    }

    pub fn is_replaying(&self) -> bool {
        let has_more = !self.replay.uncalled.is_empty() || !self.ready.is_empty();
        (has_more && !self.has_left_replay) || self.undos.is_collecting
    }

    /// Returns whether the history has an outcome or an open wait for this step.
    pub fn is_stored(&self, name: &str) -> bool {
        self.history.get(name).is_some_and(|stored| stored.record.status != StepStatus::Started)
    }

    /// Returns whether a call of this step ends the replay. A step in backoff counts as an open wait.
    pub fn is_new(&self, name: &str) -> bool {
        self.history.get(name).is_none() && !self.backoffs.due.contains_key(name) && !self.is_holding()
    }

    pub fn failures(&self) -> Option<u32> {
        self.settings.failures
    }

    /// Lets the running steps commit, and suspends the job instead of starting another step.
    pub fn begin_stop(&mut self) {
        self.is_stopping = true;
        self.wake_driver();
    }

    /// Like [`Run::begin_stop`], but opens no further wait either.
    pub fn recall(&mut self) {
        self.is_recalled = true;
        self.outbox.discard_waits();
        self.begin_stop();
    }

    pub fn demand(&self) -> Demand {
        Demand {
            has_call: self.outbox.has_call(),
            follow: self.follow(),
            slot: self.slot,
            timer: self.announce_at.into_iter().chain(self.wake_at).chain(self.next_retry()).min(),
            time_limit_started_at: self.time_limit_started_at,
        }
    }

    pub fn fire_timers(&mut self, now: Instant) {
        self.queue_due_retries(now);
        if self.announce_at.take_if(|at| *at <= now).is_some() && self.ending.is_none() {
            self.outbox.request_call();
        }
        if self.wake_at.take_if(|at| *at <= now).is_some() {
            self.wake_driver();
        }
    }

    /// Opens an admitted step. `new_wait` is the definition of a wait that is not stored.
    pub fn open(&mut self, name: &Arc<str>, call: StepCall, new_wait: Option<StepSpec>) {
        self.note_call(name);
        self.outbox.release_abandonments();
        if call.has_undo {
            self.declare_undo(name);
        }

        let stored = self.history.get(name);
        let order = stored.and_then(|stored| stored.record.order);
        let opened_at = Instant::now();
        let opened_after = self.receipts.delivered;
        let retry_due = self.backoffs.due.get(name).copied().filter(|_| call.shape.step_type == StepType::Run);
        let sleep_end = retry_due.or_else(|| suspension::sleep_end(stored, new_wait.as_ref()));
        let is_final_failure = order.is_none() && self.settings.final_run.is_some() && !self.has_received_final_failure;

        let phase = match stored.zip(order) {
            Some((stored, order)) if stored.record.status == StepStatus::Abandoned => {
                self.abandoned.insert(order, Arc::clone(name));
                Phase::Abandoned(order)
            }
            Some((stored, order)) => Phase::Decided(order, stored.outcome()),
            None => Phase::Waiting,
        };
        let StepCall { shape, retries, .. } = call;
        let waker = Waker::noop().clone();
        let step = OpenStep { phase, waker, shape, retries, opened_at, opened_after, sleep_end, is_final_failure };
        self.open.insert(Arc::clone(name), step);

        if order.is_some() {
            self.reached.insert(Arc::clone(name));
        } else if self.is_holding() {
            self.waiting.insert(Arc::clone(name));
            self.replay.held.push((Arc::clone(name), new_wait));
        } else {
            self.start(Arc::clone(name), new_wait);
        }
        self.note_activity();
    }

    /// Forgets a step whose future is gone, and abandons it if the handler has not received its outcome.
    pub fn close(&mut self, name: &Arc<str>, interrupt: Option<Interrupt>) {
        let Some(step) = self.open.remove(name) else { return };
        let has_outcome = match step.phase {
            Phase::Decided(order, _) => {
                self.ready.remove(&order);
                if step.opened_after == self.receipts.delivered {
                    self.note_dropped_outcome(name, order);
                }
                false
            }
            Phase::Abandoned(order) => self.abandoned.remove(&order).is_some(),
            Phase::Halted => true,
            _ => false,
        };

        // A step that the end of the run has cut short must be able to run again.
        if !has_outcome && self.ending.is_none() && interrupt.is_none() {
            let abandonment = recording::abandonment(name, &step);
            if self.is_holding() {
                self.replay.abandonments.push(abandonment);
            } else {
                self.outbox.hold_abandonment(abandonment);
            }
        }
        if self.ending.is_none() {
            self.backoffs.pending.remove(name);
        }

        self.in_flight.remove(name);
        self.waiting.remove(name);
        self.note_activity();
    }

    /// Advances an open step, and tells its future whether to wait, run the step's code or return an outcome.
    pub fn poll_step(&mut self, name: &Arc<str>, waker: &Waker, interrupt: Option<Interrupt>) -> Turn {
        let waker = self.observe_step_waker(waker);
        let Some(step) = self.open.get_mut(name).filter(|_| !self.is_aborted) else { return Turn::Wait };
        step.waker.clone_from(&waker);

        match (&step.phase, interrupt) {
            (Phase::Running, _) => {
                self.probe.saw_code = true;
                return Turn::RunCode(waker);
            }
            _ if self.ending.is_some() => {}

            // A permitted step starts, unless the job is interrupted or the worker is stopping.
            (Phase::Permitted, Some(reason)) => self.end(reason.into(), interrupt),
            (Phase::Permitted, None) if self.is_stopping => {
                step.phase = Phase::Queued;
                self.queued.push(Arc::clone(name));
            }
            (Phase::Permitted, None) => {
                step.phase = Phase::Running;
                let retries = step.retries;
                self.in_flight.insert(Arc::clone(name));
                self.list_as_running(name, retries);
                self.note_activity();
                return Turn::RunCode(waker);
            }

            (Phase::Committing, _) => self.probe.saw_code = true,
            (Phase::Waiting, _) => self.probe.saw_wait = true,

            // Only the offered step returns its outcome. Other decided steps wait for their turn in `ready`.
            (Phase::Decided(..), _) if self.offered.as_ref() == Some(name) => {
                if let Phase::Decided(order, outcome) = mem::replace(&mut step.phase, Phase::Halted) {
                    if let Err(error) = &outcome {
                        // A wait can fail on its own before the cluster receives the final run's failure for it.
                        let cause = self.settings.final_run.as_ref().map(|cause| &*cause.reason);
                        self.has_received_final_failure |= step.is_final_failure && error.reason() == cause;
                        self.failed_steps.push(Arc::clone(name));
                    }
                    self.note_delivery(name, order, outcome.is_ok());
                    return Turn::Return(outcome);
                }
            }
            (Phase::Decided(order, _), _) => {
                self.ready.insert(*order, Arc::clone(name));
            }
            (Phase::Queued | Phase::Abandoned(_) | Phase::Halted, _) => {}
        }

        Turn::Wait
    }

    /// Ends the run because of a step's code, and records nothing for the step.
    pub fn fail_step(&mut self, name: &Arc<str>, failure: Failure, interrupt: Option<Interrupt>) {
        self.set_phase(name, Phase::Halted);
        self.in_flight.remove(name);
        if !failure.is_permanent() && !failure.is_snooze() && interrupt.is_none() {
            self.note_retry(name);
        }
        self.end(failure, interrupt);
    }

    /// Decides the attempt's outcome. Code in flight can finish and is recorded, so that no later run repeats it.
    /// The first failure takes precedence, and a suspension is void if its waits cannot be recorded.
    pub fn end(&mut self, failure: Failure, interrupt: Option<Interrupt>) {
        if self.ending.as_ref().is_none_or(|ending| ending.failure.is_suspension()) {
            let call = (interrupt != Some(Interrupt::Ended)).then(|| failure.to_lease_call(interrupt));
            self.ending = Some(ForcedOutcome { failure, call });
        }
        self.probe = Probe::default();
        self.wake_driver();
    }

    /// Like [`Run::end`], but gives up the code in flight.
    pub fn abort(&mut self, failure: Failure, interrupt: Option<Interrupt>) {
        self.is_aborted = true;
        if self.ending.is_none() {
            self.end(failure, interrupt);
        }
        self.wake_driver();
    }

    pub fn has_ended(&self) -> bool {
        self.ending.is_some()
    }

    /// Returns why the run has ended. Only the first caller receives the original error.
    pub fn take_failure(&mut self) -> Option<Failure> {
        self.ending.as_mut().map(|ending| ending.failure.take_source())
    }

    /// Returns the attempt's last lease call, given the call for the handler's outcome.
    pub fn conclude(&mut self, outcome: LeaseItem) -> LeaseItem {
        let mut call = self.ending.as_mut().and_then(|ending| ending.call.take()).unwrap_or(outcome);
        if call.fail_reason.is_some() {
            call.failed_steps = mem::take(&mut self.failed_steps);
            call.undos.extend(mem::take(&mut self.undos.unsent));
        }
        call
    }

    /// Takes the next action for a handler that is idle.
    pub fn advance(&mut self, interrupt: Option<Interrupt>) -> Progress {
        self.offered = None;
        self.receipts.received = self.receipts.delivered;
        if self.lacks_slot() {
            return self.await_slot(interrupt);
        }
        if let Some(progress) = self.delay_failure() {
            return progress;
        }
        if self.ending.is_none() && (self.offer_next_outcome() || self.start_queued_steps()) {
            self.note_activity();
            return Progress::PollAgain;
        }
        self.rest(interrupt)
    }

    pub fn wake_driver(&self) {
        self.driver.iter().for_each(Waker::wake_by_ref);
    }

    /// Lets an open step without an outcome run, wait or receive the cause of the final run.
    fn start(&mut self, name: Arc<str>, new_wait: Option<StepSpec>) {
        self.has_left_replay |= self.is_new(&name);
        let Some(step) = self.open.get_mut(&name) else { return };
        let is_code = step.shape.step_type == StepType::Run;
        let retry_due = step.sleep_end.filter(|_| is_code);
        if step.is_final_failure || (is_code && retry_due.is_none()) {
            step.phase = Phase::Queued;
            return self.queued.push(name);
        }
        if let Some(due) = retry_due {
            self.backoffs.pending.insert(Arc::clone(&name), due);
        } else if let Some(wait) = new_wait.filter(|_| !self.is_recalled) {
            self.outbox.hold_wait(wait);
        }
        self.waiting.insert(name);
    }

    fn offer_next_outcome(&mut self) -> bool {
        // A new outcome passes, because a retry can reopen the winner of a race whose loser stays abandoned.
        let held_back = self.abandoned.keys().next().zip(self.last_stored_order).map(|(first, last)| *first..=last);
        let next = self.ready.first_entry().filter(|next| held_back.is_none_or(|orders| !orders.contains(next.key())));
        self.offered = next.map(|next| next.remove());
        self.offered.as_ref().inspect(|name| self.wake(name)).is_some()
    }

    /// Returns whether the handler has anything new to poll.
    fn start_queued_steps(&mut self) -> bool {
        let mut queued = mem::take(&mut self.queued);
        queued.retain(|name| self.open.get(name).is_some_and(|step| matches!(step.phase, Phase::Queued)));
        if queued.is_empty() || self.is_stopping || !self.ready.is_empty() || !self.is_cleared_to_start(&queued) {
            self.queued = queued;
            return false;
        }
        for name in &queued {
            match self.final_failure(name) {
                Some(failure) => self.record(failure),
                None => self.set_phase(name, Phase::Permitted),
            }
            self.wake(name);
        }
        // Children and deadlines must not wait for concurrent code.
        self.outbox.release_waits();
        true
    }

    /// Makes an outcome available to a step that the handler still wants.
    fn decide(&mut self, name: &Arc<str>, order: u64, outcome: StepOutcome) {
        self.in_flight.remove(name);
        self.waiting.remove(name);
        self.set_phase(name, Phase::Decided(order, outcome));
        self.ready.insert(order, Arc::clone(name));
    }

    fn set_phase(&mut self, name: &str, phase: Phase) {
        if let Some(step) = self.open.get_mut(name) {
            step.phase = phase;
        }
    }

    fn wake(&self, name: &str) {
        self.open.get(name).inspect(|step| step.waker.wake_by_ref());
    }
}
