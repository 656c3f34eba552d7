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
// behind, such steps are held, as they are before a stored cancellation. A new step looks the same whether it precedes the
// history or follows a removed wait, so it never starts in a canceled job.
type catchUpState struct {
	// unreached has the stored outcomes whose steps the handler has not called, and last is the newest of all outcomes.
	unreached map[string]bool
	last      string
	// landmarks has the uncalled steps among that one and the interrupted steps, which show where the earlier runs stopped.
	landmarks              map[string]bool
	interrupted            []string
	hasReachedInterruption bool
	// cancellations has the steps with a stored cancellation, until the handler calls one of them.
	cancellations  []string
	storedFailures []string
	held           []*stepCall
	// isCancellationUnanswered means that the handler has called no step since it received its cancellation.
	isCancellationUnanswered bool
}

func newCatchUpState(outcomes []*storedStep, replay *replayState, isFinal bool) catchUpState {
	state := catchUpState{unreached: map[string]bool{}, landmarks: map[string]bool{}}
	if replay == nil {
		replay = &replayState{}
	}
	for _, stored := range outcomes {
		// A sleep or a signal that no handler has received has had no effect.
		hasEffect := stored.Type == stepRun || stored.Type == stepChildren
		isReceived := replay.Received == nil || stored.Order < *replay.Received
		if !stored.isCancellation() && (hasEffect || isReceived) {
			state.unreached[stored.Name], state.last = true, stored.Name
		}
		if stored.isCancellation() {
			state.cancellations = append(state.cancellations, stored.Name)
		} else if stored.hasFailed() {
			state.storedFailures = append(state.storedFailures, stored.Name)
		}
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

func (s *catchUpState) awaitsCancellation() bool { return len(s.cancellations) > 0 }

func (s *catchUpState) isBehind() bool {
	return s.awaitsCancellation() || len(s.unreached) > 0 && len(s.landmarks) > 0
}

func (s *catchUpState) hasSkippedCompensation(isSuccess bool) bool {
	if s.awaitsCancellation() {
		return isSuccess
	}
	return s.isCancellationUnanswered && s.unreached[s.last]
}

// skippedStepsWarning names the skipped steps of a handler that has ended. Only its author knows whether they had to be undone.
func (r *workflowRun) skippedStepsWarning(isSuccess bool) string {
	hasSkippedFailure := isSuccess && slices.ContainsFunc(r.storedFailures, func(name string) bool { return r.unreached[name] })
	if len(r.unreached) > 0 && (r.hasReceivedCancellation || hasSkippedFailure) {
		return fmt.Sprintf("raftq: the handler ended without calling the finished steps %s; check their effects", r.listUnreached())
	}
	return ""
}

func (s *catchUpState) noteCalled(name string) {
	s.hasReachedInterruption = s.hasReachedInterruption || slices.Contains(s.interrupted, name)
	if slices.Contains(s.cancellations, name) {
		s.cancellations = nil
	}
	delete(s.landmarks, name)
	delete(s.unreached, name)
	s.isCancellationUnanswered = false
}

func (s *catchUpState) listUnreached() string {
	names := slices.Clone(s.cancellations)
	for name := range s.unreached {
		names = append(names, name)
	}
	slices.Sort(names)

	more := ""
	if len(names) > maxNamedSteps {
		names, more = names[:maxNamedSteps], fmt.Sprintf(" and %d more", len(names)-maxNamedSteps)
	}
	return fmt.Sprintf("%q%s", names, more)
}

func (s *catchUpState) unreachedError() error {
	const hint = "deploy code that calls them, and retry the job"
	return fmt.Errorf("cannot compensate: the handler has not reached the finished steps %s; %s", s.listUnreached(), hint)
}

// The remaining methods require the run's mutex.

// canStartEarly reports whether a held step is new and can run. A wait for a signal never can, because it might never end.
func (s *step) canStartEarly() bool {
	r := s.call.run
	if r.awaitsCancellation() || r.finalRun != nil && r.finalRun.Reason == reasonCanceled {
		return false
	}

	replay := r.attempt.replay
	if replay == nil || replay.Interrupted == nil {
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
		return r.releaseHeldCalls(func(*stepCall) bool { return true })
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
	case r.hasReachedInterruption && !r.awaitsCancellation():
		clear(r.landmarks) // A deploy has removed the remaining steps.
		r.releaseHeldCalls(func(*stepCall) bool { return true })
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

// awaitCatchUp holds a call that would receive the cause of the final run too early, or start despite a stored cancellation.
func (c *stepCall) awaitCatchUp() {
	r := c.run
	mustWait := func(s *step) bool { return s.receivesFinalFailure() || r.awaitsCancellation() && !s.isCompensation }
	if !r.isBehind() || !slices.ContainsFunc(c.steps, mustWait) {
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
