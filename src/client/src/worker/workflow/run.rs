//! The state of one run of a workflow: which step goes next, and when the run ends. Nothing here waits or calls the
//! application.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    mem,
    sync::Arc,
    task::Waker,
};

use raftq_api::{LeaseItem, StepSpec, StepType};

use super::{
    StepError,
    outbox::Outbox,
    replay::{StepOutcome, StepOutput, StepShape, StoredStep},
};
use crate::{Failure, Interrupt};

const NAME_BYTES_MAX: usize = 200;
/// The outcomes that this run records follow all stored outcomes.
const FIRST_NEW_ORDER: u64 = 1 << 63;

#[derive(Default)]
pub(in crate::worker) struct Run {
    pub outbox: Outbox,
    /// Wakes the driver, if the handler has one.
    pub(super) driver: Option<Waker>,
    is_supported: bool,
    /// The stored steps that the handler has not reached.
    stored: HashMap<Arc<str>, StoredStep>,
    used_names: HashSet<Arc<str>>,
    /// The steps whose futures exist. The next four fields index them by phase.
    open: HashMap<Arc<str>, OpenStep>,
    queued: Vec<Arc<str>>,
    in_flight: BTreeSet<Arc<str>>,
    waiting: BTreeSet<Arc<str>>,
    ready: BTreeMap<u64, Arc<str>>,
    /// The step that can take its outcome before the handler is idle again. If the handler is not polling that step,
    /// the step gets another turn after its next poll.
    offered: Option<Arc<str>>,
    commits: u64,
    failed_steps: Vec<Arc<str>>,
    probe: Probe,
    ending: Option<Ending>,
    /// The run ends without waiting for the steps in flight.
    is_aborted: bool,
}

struct OpenStep {
    phase: Phase,
    waker: Waker,
}

enum Phase {
    /// New code waits for the replay, because it might have lost a race to a stored step.
    Queued,
    Permitted,
    Running,
    Committing,
    Waiting,
    Decided(u64, StepOutcome),
    /// The step has no outcome in this run.
    Halted,
}

/// Finds out what an idle handler awaits, by waking steps and observing which of them are polled. A future that exists
/// is not necessarily awaited: `future::select` returns its loser, for example.
#[derive(Default)]
struct Probe {
    stage: ProbeStage,
    saw_code: bool,
    saw_wait: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ProbeStage {
    #[default]
    Inactive,
    /// One step in flight usually proves that the handler is busy. Waking all of them each time would be quadratic.
    WokeOne,
    WokeAll,
}

/// The outcome that replaces the handler's.
struct Ending {
    failure: Failure,
    /// `None` if the attempt already had an outcome.
    call: Option<LeaseItem>,
}

/// What a step's future does in this poll.
pub(super) enum Turn {
    Wait,
    RunCode,
    Return(StepOutcome),
}

/// What the driver does with an idle handler.
pub(super) enum Progress {
    PollAgain,
    Sleep,
    Stop(Failure),
}

impl Run {
    pub(super) fn new(is_supported: bool) -> Self {
        Self { is_supported, ..Self::default() }
    }

    pub(super) fn set_stored(&mut self, stored: HashMap<Arc<str>, StoredStep>) {
        self.stored = stored;
    }

    pub(super) fn is_stored(&self, name: &str) -> bool {
        self.stored.contains_key(name)
    }

    /// Checks a step that the handler has reached, and reserves its name.
    pub(super) fn admit(&mut self, name: &Arc<str>, shape: StepShape) -> Result<(), String> {
        self.failed_steps.clear();
        if !self.is_supported {
            return Err("the cluster does not support workflows; upgrade it to feature level 12".to_owned());
        }
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
            return Err(format!("expected a name of 1 to {NAME_BYTES_MAX} bytes without control characters"));
        }
        if !self.used_names.insert(Arc::clone(name)) {
            return Err("the name is used twice; in a loop, put the index in the name".to_owned());
        }
        match self.stored.get(name).filter(|stored| stored.shape != shape) {
            Some(stored) => Err(format!(
                "it was recorded as {}, but is now {}; give the changed step a new name",
                stored.shape.describe(),
                shape.describe()
            )),
            None => Ok(()),
        }
    }

    /// Opens an admitted step. `new_wait` is the definition of a wait that is not stored.
    pub(super) fn open(&mut self, name: &Arc<str>, new_wait: Option<StepSpec>) {
        let phase = match (self.stored.remove(name), new_wait) {
            (Some(StoredStep { outcome: Some((order, outcome)), .. }), _) => Phase::Decided(order, outcome),
            (None, None) => {
                self.queued.push(Arc::clone(name));
                Phase::Queued
            }
            (_, new_wait) => {
                new_wait.into_iter().for_each(|wait| self.outbox.hold_wait(wait));
                self.waiting.insert(Arc::clone(name));
                Phase::Waiting
            }
        };
        self.open.insert(Arc::clone(name), OpenStep { phase, waker: Waker::noop().clone() });
        self.probe = Probe::default();
    }

    /// Forgets a step whose future is gone. Its wait or its finished code is still recorded.
    pub(super) fn close(&mut self, name: &str) {
        if let Some(OpenStep { phase: Phase::Decided(order, _), .. }) = self.open.remove(name) {
            self.ready.remove(&order);
        }
        self.in_flight.remove(name);
        self.waiting.remove(name);
        self.probe = Probe::default();
    }

    pub(super) fn poll_step(&mut self, name: &Arc<str>, waker: &Waker, interrupt: Option<Interrupt>) -> Turn {
        let Some(step) = self.open.get_mut(name).filter(|_| !self.is_aborted) else { return Turn::Wait };
        step.waker.clone_from(waker);
        match (&step.phase, interrupt) {
            (Phase::Running, _) => {
                self.probe.saw_code = true;
                return Turn::RunCode;
            }
            _ if self.ending.is_some() => {}
            (Phase::Permitted, Some(reason)) => self.end(reason.into(), interrupt),
            (Phase::Permitted, None) => {
                step.phase = Phase::Running;
                self.in_flight.insert(Arc::clone(name));
                self.probe = Probe::default();
                return Turn::RunCode;
            }
            (Phase::Committing, _) => self.probe.saw_code = true,
            (Phase::Waiting, _) => self.probe.saw_wait = true,
            (Phase::Decided(..), _) if self.offered.as_ref() == Some(name) => {
                if let Phase::Decided(_, outcome) = mem::replace(&mut step.phase, Phase::Halted) {
                    self.failed_steps.extend(outcome.is_err().then(|| Arc::clone(name)));
                    return Turn::Return(outcome);
                }
            }
            (Phase::Decided(order, _), _) => drop(self.ready.insert(*order, Arc::clone(name))),
            (Phase::Queued | Phase::Halted, _) => {}
        }
        Turn::Wait
    }

    /// Queues the outcome of a step's code for recording.
    pub(super) fn record(&mut self, step: StepSpec) {
        self.set_phase(&step.name, Phase::Committing);
        if !self.is_aborted {
            self.outbox.push(step);
        }
    }

    /// Ends the run because of a step's code, and records nothing for the step.
    pub(super) fn fail_step(&mut self, name: &str, failure: Failure, interrupt: Option<Interrupt>) {
        self.set_phase(name, Phase::Halted);
        self.in_flight.remove(name);
        self.end(failure, interrupt);
    }

    /// Makes the outcomes of a successful `record` call available.
    pub fn commit(&mut self, steps: Vec<StepSpec>) {
        for StepSpec { name, result, error, .. } in steps.into_iter().filter(|step| step.step_type == StepType::Run) {
            if !self.in_flight.remove(&name) {
                continue;
            }
            let outcome = match error {
                Some(error) => Err(StepError::new(&name, error)),
                None => Ok(StepOutput { result, children: Vec::new() }),
            };
            let order = FIRST_NEW_ORDER + self.commits;
            self.commits += 1;
            self.set_phase(&name, Phase::Decided(order, outcome));
            self.ready.insert(order, name);
        }
        self.wake_driver();
    }

    /// Decides the attempt's outcome. Code in flight can finish and is recorded, so that no later run repeats it.
    /// The first failure takes precedence, and a suspension is void if its waits cannot be recorded.
    pub fn end(&mut self, failure: Failure, interrupt: Option<Interrupt>) {
        if self.ending.as_ref().is_none_or(|ending| ending.failure.is_suspension()) {
            let call = (interrupt != Some(Interrupt::Ended)).then(|| failure.to_lease_call(interrupt));
            self.ending = Some(Ending { failure, call });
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

    pub(super) fn has_ended(&self) -> bool {
        self.ending.is_some()
    }

    /// Returns why the run has ended. Only the first caller receives the original error.
    pub(super) fn take_failure(&mut self) -> Option<Failure> {
        self.ending.as_mut().map(|ending| ending.failure.take_source())
    }

    /// Returns the attempt's last lease call, given the call for the handler's outcome.
    pub fn conclude(&mut self, outcome: LeaseItem) -> LeaseItem {
        let mut call = self.ending.as_mut().and_then(|ending| ending.call.take()).unwrap_or(outcome);
        if call.fail_reason.is_some() {
            call.failed_steps = mem::take(&mut self.failed_steps);
        }
        call
    }

    /// Takes the next action for a handler that is idle.
    pub(super) fn advance(&mut self, interrupt: Option<Interrupt>) -> Progress {
        self.offered = None;
        if self.ending.is_none() {
            if self.offer_next_outcome() || self.permit_queued_code() {
                self.probe = Probe::default();
                return Progress::PollAgain;
            }
            if self.waiting.is_empty() {
                return self.keep_running();
            }
        }
        if !self.is_aborted {
            match self.probe.stage {
                ProbeStage::WokeOne | ProbeStage::WokeAll if self.probe.saw_code => return self.keep_running(),
                ProbeStage::Inactive | ProbeStage::WokeOne => return self.widen_probe(),
                ProbeStage::WokeAll if self.ending.is_none() && self.probe.saw_wait => self.suspend(interrupt),
                ProbeStage::WokeAll => {}
            }
        }
        self.take_failure().map_or_else(|| self.keep_running(), Progress::Stop)
    }

    fn offer_next_outcome(&mut self) -> bool {
        self.offered = self.ready.pop_first().map(|(_, name)| name);
        self.offered.as_ref().inspect(|name| self.wake(name)).is_some()
    }

    fn permit_queued_code(&mut self) -> bool {
        let queued = mem::take(&mut self.queued);
        for name in &queued {
            self.set_phase(name, Phase::Permitted);
            self.wake(name);
            // Children and deadlines must not wait for concurrent code.
            self.outbox.release_waits();
        }
        !queued.is_empty()
    }

    fn widen_probe(&mut self) -> Progress {
        let stage = match self.in_flight.first().filter(|_| self.probe.stage == ProbeStage::Inactive) {
            Some(first) => {
                self.wake(first);
                ProbeStage::WokeOne
            }
            None => {
                self.in_flight.iter().chain(&self.waiting).for_each(|name| self.wake(name));
                ProbeStage::WokeAll
            }
        };
        self.probe = Probe { stage, ..Probe::default() };
        Progress::PollAgain
    }

    fn keep_running(&mut self) -> Progress {
        self.probe = Probe::default();
        if self.ending.is_none() {
            self.outbox.release_waits();
        }
        Progress::Sleep
    }

    fn suspend(&mut self, interrupt: Option<Interrupt>) {
        self.end(Failure::suspension(), interrupt);
        if let Some(Ending { call: Some(call), .. }) = &mut self.ending {
            call.steps = self.outbox.take_waits();
        }
    }

    fn set_phase(&mut self, name: &str, phase: Phase) {
        if let Some(step) = self.open.get_mut(name) {
            step.phase = phase;
        }
    }

    fn wake(&self, name: &str) {
        if let Some(step) = self.open.get(name) {
            step.waker.wake_by_ref();
        }
    }

    fn wake_driver(&self) {
        self.driver.iter().for_each(Waker::wake_by_ref);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admit_without_capability_names_the_feature_level() {
        let shape = StepShape { step_type: StepType::Run, children: 0 };
        assert!(Run::new(false).admit(&"a".into(), shape).unwrap_err().contains("feature level 12"));
    }
}
