package raftq

import "time"

// A stepBackoff describes a step whose error has ended an earlier attempt. The job can resume for another step before
// this one is due.
type stepBackoff struct {
	Name     string
	Failures int
	// WaitMs counts from the grant.
	WaitMs int64 `json:"wait_ms"`
}

// backoffOf returns the zero value for a step that has not failed.
func (a *attempt) backoffOf(name string) stepBackoff {
	for _, backoff := range a.replay.Backoffs {
		if backoff.Name == name {
			return backoff
		}
	}
	return stepBackoff{}
}

// remainingBackoff is not positive if the step can start.
func (s *step) remainingBackoff() time.Duration {
	a := s.call.run.attempt
	return fromMillis(a.backoffOf(s.Name).WaitMs) - time.Since(a.receivedAt)
}

// The remaining methods require the run's mutex.

// awaitBackoff keeps the step pending like a sleep, and starts it if the run lasts long enough.
func (s *step) awaitBackoff() {
	r := s.call.run
	s.phase = phaseBackoff
	s.after(s.remainingBackoff(), func() {
		if r.hasEnded() || r.isStopping() {
			return
		}

		r.attempt.task.endReplay()
		r.noteActivity()
		s.begin()
		notify(s.call.wake)
	})
}

// settleFailures ends the attempt for each failed step that has retries left, and records the other failures.
func (r *workflowRun) settleFailures() {
	for _, s := range r.failing {
		retries := r.attempt.task.Retries
		if s.retries != nil {
			retries = *s.retries
		}
		switch {
		case s.phase == phaseClosed:
		case max(r.failures, r.attempt.backoffOf(s.Name).Failures) < retries:
			r.endForRetry(s)
		default:
			r.finished = append(r.finished, s.result.spec)
		}
	}
	r.failing = nil
}

func (r *workflowRun) endForRetry(failed *step) {
	if r.endCause != nil && len(r.retrying) == 0 {
		return // Something other than a step's error has decided the outcome.
	}
	r.retrying = append(r.retrying, failed.Name)

	hasOtherStep := r.hasUndecidedStep(func(s *step, stored *storedStep) bool {
		return s != failed && s.phase != phaseBackoff && !stored.hasOutcome() && !stored.isOpen()
	})
	// A branch can also be between two steps.
	r.canContinue = r.canContinue || hasOtherStep || r.hasActiveBranch || !r.sequencer.isIdle()
	r.end(failed.result.err, failed.result.attemptOutcome)
}

func (r *workflowRun) stepsInBackoff() []string {
	var names []string
	for c := range r.undecided {
		for _, s := range c.steps {
			if s.phase == phaseBackoff {
				names = append(names, s.Name)
			}
		}
	}
	return names
}
