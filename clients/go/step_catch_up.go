package raftq

import (
	"fmt"
	"slices"
	"time"
)

const maxNamedSteps = 10

// catchUpState keeps the cause of a final run from arriving before the replay has caught up with the earlier runs.
//
// After a deploy, the first step without an outcome can precede the steps that the handler must undo. While the replay is
// behind, such steps are held, as they are before the failure for which the handler is compensating. A new step looks the same
// whether it precedes the history or follows a removed wait, so it never starts in a canceled job. A compensation is held until
// the children and the code of other steps have ended.
type catchUpState struct {
	// unreached has the stored outcomes whose steps the handler has not called, and last is the newest of all outcomes.
	unreached map[string]bool
	last      string
	// landmarks has the uncalled steps among that one and the interrupted steps, which show where the earlier runs stopped.
	landmarks              map[string]bool
	interrupted            []string
	hasReachedInterruption bool
	// causes has the failed steps for which the handler is compensating, until it calls one of them.
	causes []string
	held   []*stepCall
	// isCancellationUnanswered means that the handler has called no step since it received its cancellation.
	isCancellationUnanswered bool
}

func newCatchUpState(outcomes []*storedStep, replay replayState, isFinal bool) catchUpState {
	state := catchUpState{unreached: map[string]bool{}, landmarks: map[string]bool{}}

	for _, stored := range outcomes {
		// A sleep or a signal that no handler has received has had no effect.
		hasEffect := stored.Type == stepRun || stored.Type == stepChildren
		isReceived := replay.Received == nil || stored.Order < *replay.Received
		if !stored.isCancellation() && (hasEffect || isReceived) {
			state.unreached[stored.Name], state.last = true, stored.Name
		}
		if stored.isCancellation() {
			state.causes = append(state.causes, stored.Name)
		}
	}

	if !state.awaitsCause() && replay.CompensatesFor != "" {
		state.causes = []string{replay.CompensatesFor}
	}
	if !isFinal {
		return state
	}

	state.landmarks[state.last], state.interrupted = true, replay.Interrupted
	for _, name := range replay.Interrupted {
		state.landmarks[name] = true
	}
	return state
}

func (s *catchUpState) awaitsCause() bool { return len(s.causes) > 0 }

func (s *catchUpState) isBehind() bool {
	return s.awaitsCause() || len(s.unreached) > 0 && len(s.landmarks) > 0
}

func (s *catchUpState) hasSkippedCompensation(isSuccess bool) bool {
	if s.awaitsCause() {
		return isSuccess
	}
	return s.isCancellationUnanswered && s.unreached[s.last]
}

// skippedStepsWarning names the steps that a canceled handler has skipped. Only its author knows whether they had to be undone.
func (r *workflowRun) skippedStepsWarning() string {
	if len(r.unreached) == 0 || !r.hasReceivedCancellation {
		return ""
	}
	return fmt.Sprintf("raftq: the handler ended without calling the finished steps %s; check their effects", r.listUnreached())
}

func (s *catchUpState) noteCalled(name string) {
	s.hasReachedInterruption = s.hasReachedInterruption || slices.Contains(s.interrupted, name)
	if slices.Contains(s.causes, name) {
		s.causes = nil
	}
	delete(s.landmarks, name)
	delete(s.unreached, name)
	s.isCancellationUnanswered = false
}

func (s *catchUpState) listUnreached() string {
	names := slices.Clone(s.causes)
	for name := range s.unreached {
		names = append(names, name)
	}
	slices.Sort(names)
	names = slices.Compact(names)

	more := ""
	if len(names) > maxNamedSteps {
		names, more = names[:maxNamedSteps], fmt.Sprintf(" and %d more", len(names)-maxNamedSteps)
	}
	return fmt.Sprintf("%q%s", names, more)
}

func (s *catchUpState) unreachedError() error {
	const hint = "deploy code that calls them before any new step, and retry the job"
	return fmt.Errorf("cannot compensate: the handler has not reached the finished steps %s; %s", s.listUnreached(), hint)
}

// The remaining methods require the run's mutex.

// canStartEarly reports whether a held step is new and can run. A wait for a signal never can, because it might never end.
func (s *step) canStartEarly() bool {
	r := s.call.run
	if r.awaitsCause() || r.finalRun != nil && r.finalRun.Reason == reasonCanceled {
		return false
	}

	replay := r.attempt.replay
	if replay.Interrupted == nil {
		return s.Type == stepRun && s.retries == nil
	}
	return s.Type != stepSignal && !slices.Contains(replay.Interrupted, s.Name)
}

// advanceHeldCalls starts or fails the held calls when that is due. It returns true if the run must not suspend yet.
func (r *workflowRun) advanceHeldCalls() bool {
	r.held = slices.DeleteFunc(r.held, func(c *stepCall) bool { return !r.undecided[c] })
	if len(r.held) == 0 {
		return false
	}
	if !r.isBehind() {
		return r.releaseHeldCalls((*stepCall).canBegin)
	}
	if !r.isBlocked() {
		return true
	}

	// Another goroutine might still be on its way to a stored step.
	if due := r.quietUntil(r.doubtPeriod()); r.isInDoubt() && !r.isStopping() && time.Now().Before(due) {
		r.wakeUpAt(due)
		return true
	}

	switch {
	case r.releaseHeldCalls((*stepCall).acceptIfAdded):
	case len(r.undecided) > len(r.held):
		return false
	case r.hasReachedInterruption && !r.awaitsCause():
		clear(r.landmarks) // A deploy has removed the remaining steps.
		r.releaseHeldCalls((*stepCall).canBegin)
	default:
		r.end(r.unreachedError(), permanentFailureCall(r.unreachedError()))
	}
	return true
}

// releaseHeldCalls lets the selected calls begin, and reports whether there were any.
func (r *workflowRun) releaseHeldCalls(isSelected func(*stepCall) bool) bool {
	count := len(r.held)
	r.held = slices.DeleteFunc(r.held, func(c *stepCall) bool {
		if !isSelected(c) {
			return false
		}

		delete(r.undecided, c)
		c.isReleased = true
		notify(c.wake)
		return true
	})
	return len(r.held) < count
}

// acceptIfAdded gives new steps the retries and the protection of the compensation to which they lead.
func (c *stepCall) acceptIfAdded() bool {
	if slices.ContainsFunc(c.steps, func(s *step) bool { return !s.canStartEarly() }) {
		return false
	}
	for _, s := range c.steps {
		s.isCompensation, s.isCatchingUp = true, true
	}
	return true
}

func (c *stepCall) canBegin() bool {
	r := c.run
	if slices.ContainsFunc(c.steps, (*step).receivesFinalFailure) {
		return !r.isBehind()
	}
	if slices.ContainsFunc(c.steps, func(s *step) bool { return !s.isCompensation }) {
		return !r.awaitsCause()
	}

	if r.awaitsRunningSteps() {
		return false
	}

	// These children might still do the work that the compensation would undo.
	return !r.hasUndecidedStep(func(s *step, _ *storedStep) bool {
		return s.Type == stepChildren && !s.isCompensation && !s.receivesFinalFailure()
	})
}

// awaitCatchUp holds a call until it can begin.
func (c *stepCall) awaitCatchUp() {
	r := c.run
	if c.canBegin() {
		return
	}

	r.undecided[c], r.held = true, append(r.held, c)
	r.watchForStop()
	for !c.isReleased && c.stored == nil && c.ctx.Err() == nil && !r.hasEnded() {
		c.block(c.ctx.Done())
	}
	delete(r.undecided, c)
	r.noteActivity()
}
