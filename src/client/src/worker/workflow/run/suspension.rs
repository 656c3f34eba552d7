//! Decides when a run whose handler is idle gives up its slot.
//!
//! A future that exists is not necessarily awaited: `future::select` returns its loser, for example. A [`Probe`]
//! therefore wakes the steps and observes which of them are polled. For that poll, the handler gets a new waker. Whatever
//! keeps a clone of it, apart from the steps, is other pending work: a timer, a socket, a channel or a spawned task.
//!
//! A channel can also connect two branches that only wait for steps, which is a correct program. Pending work therefore
//! delays a suspension and leaves a line in the job's log, but never fails the job. In that time, the run lends its slot
//! to other jobs, and needs one back before it delivers an outcome or starts a step.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Wake, Waker},
    time::{Duration, Instant, SystemTime},
};

use raftq_api::{StepSpec, StepType};

use super::{ForcedOutcome, Progress, Run};
use crate::{Failure, Interrupt, worker::workflow::history::StoredStep};

/// How long a run keeps its slot for a wait, because a replay costs more than a short delay.
const LINGER: Duration = Duration::from_secs(1);
/// Spares short waits the exchange of a slot, and bounds the number of lenders for each slot.
const LENDING_DELAY: Duration = Duration::from_millis(100);
const PENDING_WORK_WARNING: &str = "the job was suspended while its handler awaited something other than a step, which \
    was dropped; move I/O and timers into a step";
const HIDDEN_WORK_WARNING: &str = "the job was suspended within a combinator such as join_all, which drops any I/O or \
    timer that a branch awaits outside a step";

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

/// What the handler awaits besides its steps.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OtherWork {
    Absent,
    Pending,
    /// A combinator hides its branches.
    Hidden,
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
            self.suspend(OtherWork::Pending, true, interrupt);
        } else {
            self.outbox.release_abandonments();
        }
        self.take_failure().map_or_else(|| self.keep_running(), Progress::Stop)
    }

    /// Continues with an idle handler for which no outcome is available and no step can start.
    pub(super) fn rest(&mut self, interrupt: Option<Interrupt>) -> Progress {
        if let Some(progress) = self.expire_abandoned_wait() {
            return progress;
        }
        if self.ending.is_none() && !self.can_suspend() {
            return self.keep_running();
        }
        if !self.is_aborted {
            let needs_suspension = self.probe.saw_wait || !self.queued.is_empty();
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
        let is_blocked = if self.queued.is_empty() { !self.waiting.is_empty() } else { self.is_stopping };
        is_blocked && self.abandoned.is_empty() && !self.is_holding_for_code()
    }

    pub(super) fn widen_probe(&mut self) -> Progress {
        self.probe = match self.in_flight.first().filter(|_| self.probe.stage == ProbeStage::Inactive) {
            Some(first) => {
                self.wake(first);
                Probe { stage: ProbeStage::WokeOne, ..Probe::default() }
            }
            None => {
                self.in_flight.iter().chain(&self.waiting).for_each(|name| self.wake(name));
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
            // Without another step, the handler might be about to fail, and a retry could then use those steps.
            if !self.in_flight.is_empty() || !self.waiting.is_empty() {
                self.outbox.release_abandonments();
            }
        }
        Progress::Sleep
    }

    fn suspend_when_due(&mut self, interrupt: Option<Interrupt>) {
        let other_work = self.probe.other_work();
        let must_leave = self.is_stopping || interrupt.is_some();
        if !must_leave
            && self.catch_up.is_holding()
            && self.catch_up.is_behind()
            && (self.awaits_other_work(other_work) || self.resolve_held_steps())
        {
            return;
        }

        let delay = if must_leave { Duration::ZERO } else { self.suspension_delay(other_work) };
        // The result of a `record` call can have the outcome of a wait, and the commit wakes the driver.
        if !self.outbox.fits_in_suspension() {
            self.outbox.release_abandonments();
            return;
        }

        if delay.is_zero() {
            self.suspend(other_work, must_leave, interrupt);
        } else if self.outbox.is_empty() {
            let since = *self.idleness.since.get_or_insert_with(Instant::now);
            let due = since + self.fit_in_time_limit(delay, since);
            self.idleness.is_lingering = other_work != OtherWork::Pending;
            self.wake_at = Some(due);
            if due <= Instant::now() {
                self.suspend(other_work, must_leave, interrupt);
            } else if other_work == OtherWork::Pending {
                self.lend_slot_at(due.min(since + LENDING_DELAY));
            }
        }
    }

    /// Returns whether work outside steps still has time to lead the handler to a stored step.
    fn awaits_other_work(&mut self, other_work: OtherWork) -> bool {
        let patience = match other_work {
            OtherWork::Absent => return false,
            OtherWork::Hidden => LINGER,
            OtherWork::Pending => self.settings.pending_work_timeout,
        };

        let since = *self.idleness.since.get_or_insert_with(Instant::now);
        let due = since + self.fit_in_time_limit(patience, since);
        self.wake_at = Some(due);
        Instant::now() < due
    }

    fn lend_slot_at(&mut self, due: Instant) {
        if self.slot != SlotState::Held || !self.in_flight.is_empty() {
            return;
        }
        if due <= Instant::now() {
            self.slot = SlotState::Lent;
        } else {
            self.wake_at = Some(due);
        }
    }

    fn suspension_delay(&self, other_work: OtherWork) -> Duration {
        match other_work {
            OtherWork::Pending => self.settings.pending_work_timeout,
            _ if self.idleness.is_contended => Duration::ZERO,
            OtherWork::Absent if self.has_only_long_sleeps() => Duration::ZERO,
            OtherWork::Absent | OtherWork::Hidden => LINGER,
        }
    }

    fn has_only_long_sleeps(&self) -> bool {
        let soon = Instant::now() + LINGER;
        let mut waits = self.waiting.iter().filter_map(|name| self.open.get(name));
        waits.all(|wait| wait.sleep_end.is_some_and(|end| end > soon))
    }

    /// Waiting must not be the reason why a job exceeds its time limit.
    pub(super) fn fit_in_time_limit(&self, delay: Duration, since: Instant) -> Duration {
        let Some((limit, started_at)) = self.settings.time_limit.zip(self.time_limit_started_at) else { return delay };
        delay.min(limit.saturating_sub(since.saturating_duration_since(started_at)) / 2)
    }

    fn suspend(&mut self, other_work: OtherWork, must_leave: bool, interrupt: Option<Interrupt>) {
        self.end(Failure::suspension(), interrupt);
        let Some(mut call) = self.ending.as_mut().and_then(|ending| ending.call.take()) else { return };
        call.steps = self.outbox.take_waits();
        self.describe_progress(&mut call);
        self.prepare_suspension_receipt(&call.steps);
        // The next run repeats whatever this run had no time for.
        let has_steps_left = !self.queued.is_empty() || self.catch_up.is_holding();
        call.resume = must_leave && (self.is_recalled || has_steps_left || other_work != OtherWork::Absent);

        self.idleness.warning = match other_work {
            OtherWork::Pending if !call.resume => Some(PENDING_WORK_WARNING),
            OtherWork::Hidden if !call.resume => Some(HIDDEN_WORK_WARNING),
            _ => None,
        };
        self.ending = Some(ForcedOutcome { failure: Failure::suspension(), call: Some(call) });
    }
}

impl Probe {
    pub fn is_complete(&self) -> bool {
        self.stage == ProbeStage::WokeAll
    }

    pub fn might_have_other_work(&self) -> bool {
        self.other_work() != OtherWork::Absent
    }

    fn other_work(&self) -> OtherWork {
        let Some(counted) = &self.waker else { return OtherWork::Absent };
        // The probe has one reference, and a combinator has another.
        let has_clones = Arc::strong_count(counted) > 1 + usize::from(self.saw_combinator);
        if has_clones || counted.was_woken.load(Ordering::SeqCst) {
            OtherWork::Pending
        } else if self.saw_combinator {
            OtherWork::Hidden
        } else {
            OtherWork::Absent
        }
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
