//! Decides when a run whose handler is idle gives up its slot.
//!
//! A future that exists is not necessarily awaited: `future::select` returns its loser, for example. A [`Probe`]
//! therefore wakes the steps and observes which of them are polled. For that poll, the handler gets a new waker. Whatever
//! keeps a clone of it, apart from the steps, is other pending work: a timer, a socket, a channel or a spawned task.
//!
//! A suspension would drop that work, so the run stays in memory and lends its slot until it has a step to continue with.
//! The work can also be a channel between two waiting branches, which is correct, so it never fails the job. If the time
//! limit is near, or if a combinator hides what is pending, the job suspends after all, with a line in its log.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Wake, Waker},
    time::{Duration, Instant, SystemTime},
};

use raftq_api::{LeaseItem, StepSpec, StepType};

use super::{ForcedOutcome, Phase, Progress, Run};
use crate::{
    Failure, Interrupt,
    worker::{lease, workflow::history::StoredStep},
};

/// How long a run keeps its slot for a wait, because a replay costs more than a short delay.
const LINGER: Duration = Duration::from_secs(1);
/// Spares short waits the exchange of a slot, and bounds the number of lenders for each slot.
const LENDING_DELAY: Duration = Duration::from_millis(100);
const UNLIMITED: Duration = Duration::from_hours(365 * 24);
const PENDING_WORK_WARNING: &str = "the job was suspended, which drops any I/O or timer that its handler awaits outside \
    steps; move I/O and timers into a step";

/// Why the worker's thread polls the cluster for the outcomes of open waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::worker) enum Follow {
    InBackground,
    /// The handler has nothing else to do, so another job can have the slot.
    Lingering,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::worker) enum SlotState {
    #[default]
    Held,
    Lent,
    WantedSince(Instant),
}

#[derive(Default)]
pub(super) struct Probe {
    stage: ProbeStage,
    pub saw_code: bool,
    pub saw_wait: bool,
    /// A step was polled by a combinator that has its own wakers, such as `FuturesUnordered`.
    saw_combinator: bool,
    waker: Option<Arc<CountedWaker>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ProbeStage {
    #[default]
    Inactive,
    /// One step in flight usually proves that the handler is busy. Waking all of them each time would be quadratic.
    WokeOne,
    WokeAll,
}

struct CountedWaker {
    driver: Waker,
    /// Work that completes during the probe no longer holds a clone.
    was_woken: AtomicBool,
}

/// The period since the latest step call or outcome.
#[derive(Default)]
pub(super) struct Idleness {
    /// When the handler was first found to need a wait that the cluster knows.
    since: Option<Instant>,
    is_lingering: bool,
    pub is_contended: bool,
    warning: Option<&'static str>,
}

impl Run {
    /// Returns the waker for the next poll of the handler, if a probe needs its own.
    pub fn probe_waker(&mut self) -> Option<Waker> {
        let counted = self.probe.waker.as_ref()?;
        counted.was_woken.store(false, Ordering::SeqCst);
        Some(Arc::clone(counted).into())
    }

    /// Returns an equivalent waker that does not count as pending work, if `waker` is the probe's.
    pub fn uncounted_waker(&self, waker: &Waker) -> Option<Waker> {
        let counted = self.probe.waker.as_ref().filter(|counted| Arc::as_ptr(counted).cast() == waker.data())?;
        Some(counted.driver.clone())
    }

    pub fn is_suspending(&self) -> bool {
        self.ending.as_ref().is_some_and(|ending| ending.failure.is_suspension())
    }

    /// Returns a line for the job's log if the suspension might have dropped work.
    pub fn suspension_warning(&self) -> Option<&'static str> {
        self.idleness.warning
    }

    /// Returns the waker that a step must keep.
    pub(super) fn observe_step_waker(&mut self, waker: &Waker) -> Waker {
        let uncounted = self.uncounted_waker(waker);
        self.probe.saw_combinator |= uncounted.is_none();
        uncounted.unwrap_or_else(|| waker.clone())
    }

    pub(super) fn note_activity(&mut self) {
        self.probe = Probe::default();
        if self.ending.is_none() {
            self.idleness = Idleness::default();
        }
    }

    pub(super) fn follow(&self) -> Option<Follow> {
        if self.ending.is_some() || self.waiting.is_empty() || !self.outbox.is_empty() {
            return None;
        }
        let is_lingering = self.idleness.is_lingering && !self.idleness.is_contended;
        Some(if is_lingering { Follow::Lingering } else { Follow::InBackground })
    }

    pub fn regain_slot(&mut self) {
        self.slot = SlotState::Held;
        self.wake_driver();
    }

    /// Returns whether the run could continue if it had not lent its slot.
    pub(super) fn lacks_slot(&self) -> bool {
        let has_work = !self.ready.is_empty() || !self.queued.is_empty() || !self.abandoned.is_empty();
        has_work && self.ending.is_none() && self.slot != SlotState::Held
    }

    /// Asks for a slot, and requeues the job for other workers if the borrowers take too long.
    pub(super) fn await_slot(&mut self, interrupt: Option<Interrupt>) -> Progress {
        let since = match self.slot {
            SlotState::WantedSince(since) => since,
            SlotState::Held | SlotState::Lent => Instant::now(),
        };
        self.slot = SlotState::WantedSince(since);

        // The next step needs the rest of the time limit.
        let share = self.settings.time_limit.map_or(Duration::MAX, |limit| limit / 10);
        let due = since + self.settings.pending_work_timeout.min(share);
        if Instant::now() < due && !self.is_stopping && interrupt.is_none() {
            self.wake_at = Some(due);
        } else if self.outbox.fits_in_suspension() {
            self.suspend(true);
        } else {
            self.outbox.release_abandonments();
        }
        self.take_failure().map_or_else(|| self.keep_running(), Progress::Stop)
    }

    /// Holds back a failure, because `try_join!` would drop the other branches. They must first reach their stored steps,
    /// and running code must end before any undo. The wait is bounded, because a race looks the same.
    pub(super) fn delay_failure(&mut self) -> Option<Progress> {
        let next = self.open.get(self.ready.values().next()?)?;
        if self.ending.is_some() || !matches!(next.phase, Phase::Decided(_, Err(_))) {
            return None;
        }
        let is_busy = if self.replay.is_behind() && !self.has_lost_patience {
            if self.probe.stage != ProbeStage::WokeAll {
                return Some(self.widen_probe());
            }
            // Probing a large combinator for each of its failures would be quadratic.
            self.has_lost_patience = self.probe.saw_combinator;
            self.probe.has_other_work()
        } else {
            !self.in_flight.is_empty() && !self.undos.declared.is_empty()
        };
        if !is_busy {
            return None;
        }

        self.has_lost_patience |= self.has_idled_for(self.settings.pending_work_timeout);
        self.probe = Probe::default();
        self.wake_at.is_some().then_some(Progress::Sleep)
    }

    /// Continues with an idle handler for which no outcome is available and no step can start.
    pub(super) fn rest(&mut self, interrupt: Option<Interrupt>) -> Progress {
        if self.undos.is_collecting && !self.replay.is_behind() && self.ready.is_empty() && self.ending.is_none() {
            self.end(Failure::suspension(), interrupt);
        }
        if self.ending.is_none() && !self.can_suspend() {
            return self.keep_running();
        }
        if !self.is_aborted {
            let needs_suspension = self.probe.saw_wait || !self.queued.is_empty() || self.is_stuck();
            match self.probe.stage {
                ProbeStage::WokeOne | ProbeStage::WokeAll if self.probe.saw_code => return self.keep_running(),
                ProbeStage::Inactive | ProbeStage::WokeOne => return self.widen_probe(),
                ProbeStage::WokeAll if self.ending.is_none() && needs_suspension => self.suspend_when_due(interrupt),
                ProbeStage::WokeAll => {}
            }
        }
        self.take_failure().map_or_else(|| self.keep_running(), Progress::Stop)
    }

    fn can_suspend(&self) -> bool {
        // A queued step is about to start, unless the worker is stopping.
        self.is_stuck() || if self.queued.is_empty() { !self.waiting.is_empty() } else { self.is_stopping }
    }

    /// Returns whether only work outside steps can help, such as a timer that wins its race again.
    fn is_stuck(&self) -> bool {
        let has_way_out = self.ready.is_empty() && !(self.waiting.is_empty() && self.queued.is_empty());
        self.undos.is_collecting || !(self.abandoned.is_empty() || has_way_out)
    }

    fn widen_probe(&mut self) -> Progress {
        self.probe = match self.in_flight.first().filter(|_| self.probe.stage == ProbeStage::Inactive) {
            Some(first) => {
                self.wake(first);
                Probe { stage: ProbeStage::WokeOne, ..Probe::default() }
            }
            None => {
                self.open.values().for_each(|step| step.waker.wake_by_ref());
                let counted = self.driver.clone().map(|driver| CountedWaker { driver, was_woken: false.into() });
                Probe { stage: ProbeStage::WokeAll, waker: counted.map(Arc::new), ..Probe::default() }
            }
        };
        Progress::PollAgain
    }

    fn keep_running(&mut self) -> Progress {
        self.probe = Probe::default();
        if self.ending.is_none() {
            self.outbox.release_waits();
        }
        // Without another step, the handler might be about to fail, and a retry could then use those steps.
        if !self.in_flight.is_empty() || !self.waiting.is_empty() {
            self.release_abandonments();
        }
        Progress::Sleep
    }

    fn suspend_when_due(&mut self, interrupt: Option<Interrupt>) {
        // The result of a `record` call can have the outcome of a wait, and the commit wakes the driver.
        if !self.outbox.fits_in_suspension() {
            return self.outbox.release_abandonments();
        }
        // A combinator hides what its branches await.
        let has_other_work = self.probe.has_other_work() || self.probe.saw_combinator;
        if self.is_stopping || interrupt.is_some() {
            // The next run repeats whatever this run had no time for.
            self.suspend(self.is_recalled || !self.queued.is_empty() || self.is_holding() || has_other_work);
            return;
        }

        let delay = self.suspension_delay(has_other_work);
        if !delay.is_zero() && !self.outbox.is_empty() {
            return;
        }
        self.idleness.is_lingering = !has_other_work;
        if !self.has_idled_for(delay) {
            if let Some((since, due)) = self.idleness.since.zip(self.wake_at).filter(|_| has_other_work) {
                self.lend_slot_at(due.min(since + LENDING_DELAY));
            }
        } else if self.undos.is_collecting {
            self.end(Failure::suspension(), interrupt);
        } else if self.replay.is_behind() {
            self.require_caught_up(interrupt);
        } else if self.is_stuck() {
            self.diverge(self.abandoned.values().cloned().collect(), "still awaits the abandoned step", interrupt);
        } else {
            self.idleness.warning = has_other_work.then_some(PENDING_WORK_WARNING);
            self.suspend(false);
        }
    }

    /// Sets the timer if the time has not passed. Waiting must not be the reason why a job exceeds its time limit.
    fn has_idled_for(&mut self, delay: Duration) -> bool {
        let since = *self.idleness.since.get_or_insert_with(Instant::now);
        let limit = self.settings.time_limit.zip(self.time_limit_started_at);
        let time_left = limit.map(|(limit, start)| limit.saturating_sub(since.saturating_duration_since(start)));
        let due = match self.abandoned.values().next().and_then(|name| self.history.get(name)) {
            // The winner of a race can take as long as it did in the earlier run.
            Some(loser) if delay == self.settings.pending_work_timeout => since + delay + loser.duration(),
            _ if delay == UNLIMITED => since + time_left.map_or(delay, |left| delay.min(left / 10 * 9)),
            _ => since + time_left.map_or(delay, |left| delay.min(left / 2)),
        };
        self.wake_at = Some(due).filter(|due| Instant::now() < *due);
        self.wake_at.is_none()
    }

    fn lend_slot_at(&mut self, due: Instant) {
        if self.slot != SlotState::Held || !self.in_flight.is_empty() || !self.abandoned.is_empty() {
            return;
        }
        if due <= Instant::now() {
            self.slot = SlotState::Lent;
        } else {
            self.wake_at = Some(due);
        }
    }

    fn suspension_delay(&self, has_other_work: bool) -> Duration {
        if has_other_work && !self.probe.saw_combinator && !self.is_holding() && self.abandoned.is_empty() {
            UNLIMITED
        } else if has_other_work {
            self.settings.pending_work_timeout
        } else if self.is_holding() || self.is_stuck() || self.idleness.is_contended || self.has_only_long_sleeps() {
            Duration::ZERO
        } else {
            LINGER
        }
    }

    fn has_only_long_sleeps(&self) -> bool {
        let soon = Instant::now() + LINGER;
        let mut waits = self.waiting.iter().filter_map(|name| self.open.get(name));
        waits.all(|wait| wait.sleep_end.is_some_and(|end| end > soon))
    }

    /// Ends the run, and returns its last call.
    pub(super) fn suspend(&mut self, resume: bool) -> &mut LeaseItem {
        let mut call = LeaseItem { steps: self.outbox.take_waits(), resume, ..lease::call("suspend") };
        self.describe_progress(&mut call);
        self.prepare_suspension_receipt();
        self.probe = Probe::default();
        self.wake_driver();
        self.ending.insert(ForcedOutcome { failure: Failure::suspension(), call: None }).call.insert(call)
    }
}

impl Probe {
    fn has_other_work(&self) -> bool {
        // The probe has one reference, and a combinator has another.
        let known = 1 + usize::from(self.saw_combinator);
        self.waker.as_ref().is_some_and(|it| Arc::strong_count(it) > known || it.was_woken.load(Ordering::SeqCst))
    }
}

impl Wake for CountedWaker {
    fn wake(self: Arc<Self>) {
        self.was_woken.store(true, Ordering::SeqCst);
        self.driver.wake_by_ref();
    }
}

/// Returns when a step ends if it is a sleep, given either its record or its definition.
pub(super) fn sleep_end(stored: Option<&StoredStep>, new_wait: Option<&StepSpec>) -> Option<Instant> {
    let remaining = match stored.filter(|stored| stored.record.step_type == StepType::Sleep) {
        Some(stored) => {
            Duration::from_millis(stored.record.until?.0).saturating_sub(SystemTime::UNIX_EPOCH.elapsed().ok()?)
        }
        None => Duration::from_millis(new_wait?.ms?),
    };
    Instant::now().checked_add(remaining)
}
