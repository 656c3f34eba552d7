//! Fails an abandoned step that the handler keeps awaiting, because nothing else would ever complete it.
//!
//! A timer or another step can take as long to win as it did in the earlier run. But a wait's duration includes the
//! job's suspensions, so it does not count for a handler that awaits nothing else.

use std::time::Instant;

use raftq_api::StepType;

use super::{Progress, Run, StepError};

impl Run {
    pub(super) fn expire_abandoned_step(&mut self) {
        let Some(&(_, deadline)) = self.abandoned.values().next() else { return };
        let now = Instant::now();
        if now < deadline {
            self.wake_at = Some(self.idle_deadline().filter(|due| now < *due).unwrap_or(deadline));
        } else {
            self.fail_abandoned_step();
        }
    }

    /// Returns `None` if the handler might still give up the wait.
    pub(super) fn expire_abandoned_wait(&mut self) -> Option<Progress> {
        let has_other_steps = !self.in_flight.is_empty() || !self.waiting.is_empty() || !self.queued.is_empty();
        if self.ending.is_some() || has_other_steps || Instant::now() < self.idle_deadline()? {
            return None;
        }
        if !self.probe.is_complete() {
            return Some(self.widen_probe());
        }
        if self.probe.might_have_other_work() {
            return None;
        }

        self.fail_abandoned_step();
        self.note_activity();
        Some(Progress::PollAgain)
    }

    /// Returns when the first abandoned step fails in an idle handler, if that step is a wait.
    fn idle_deadline(&self) -> Option<Instant> {
        let (name, _) = self.abandoned.values().next()?;
        let wait = self.open.get(name).filter(|step| step.shape.step_type != StepType::Run)?;
        Some(wait.opened_at + self.settings.pending_work_timeout)
    }

    fn fail_abandoned_step(&mut self) {
        if let Some((order, (name, _))) = self.abandoned.pop_first() {
            self.decide(&name, order, Err(StepError::abandoned(&name)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, task::Waker, time::Duration};

    use super::{
        super::{OpenStep, Phase, StepShape},
        *,
    };

    const DAY: Duration = Duration::from_secs(86_400);

    /// Returns a run without a pending work timeout, whose only step was abandoned after a day.
    fn run_with_abandoned(step_type: StepType) -> Run {
        let name: Arc<str> = "lost".into();
        let opened_at = Instant::now();
        let step = OpenStep {
            phase: Phase::Abandoned(1),
            waker: Waker::noop().clone(),
            shape: StepShape { step_type, children: 0 },
            retries: None,
            opened_at,
            sleep_end: None,
            is_final_failure: false,
        };

        let mut run = Run { driver: Some(Waker::noop().clone()), ..Run::default() };
        run.open.insert(Arc::clone(&name), step);
        run.abandoned.insert(1, (name, opened_at + DAY));
        run
    }

    #[test]
    fn replay_abandoned_wait_in_idle_handler_ignores_its_duration() {
        let mut run = run_with_abandoned(StepType::Signal);

        assert!(matches!(run.advance(None), Progress::PollAgain));
        assert!(matches!(run.advance(None), Progress::PollAgain));
        assert!(run.ready.contains_key(&1));
    }

    #[test]
    fn replay_abandoned_wait_beside_timer_allows_its_duration() {
        let mut run = run_with_abandoned(StepType::Signal);

        assert!(matches!(run.advance(None), Progress::PollAgain));
        let _timer = run.probe_waker().expect("a probe");
        assert!(matches!(run.advance(None), Progress::Sleep));
    }

    #[test]
    fn replay_abandoned_code_allows_its_duration() {
        assert!(matches!(run_with_abandoned(StepType::Run).advance(None), Progress::Sleep));
    }
}
