package raftq

import (
	"context"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

const submissionHint = "a replay would repeat it, so move it into a step"

// checkSubmission refuses a job or a signal that a workflow would send again in its next replay.
func checkSubmission(ctx context.Context, action string) error {
	r, found := ctx.Value(handlerRunKey{}).(*workflowRun)
	if !found || ctx.Value(enclosingStepKey{}) != nil {
		return nil
	}
	caller := currentCaller()
	r.mu.Lock()
	defer r.unlock()

	switch {
	case caller == callerStep, caller == callerBranch && r.isExecuting():
		// A step's function, or a goroutine that it has started, can use the handler's context.
	case r.endCause == ErrSuspended:
		return ErrSuspended
	case r.endCause != nil:
	case r.isUndoReplay, r.hasWaited && len(r.uncalled) > 0,
		r.hasUndecidedStep(func(s *step, _ *storedStep) bool { return s.Type != stepRun }):
		return r.refuse(fmt.Errorf("cannot %s outside a step: %s", action, submissionHint))
	default:
		r.hasSubmitted = true
	}
	return nil
}

// The remaining methods require the run's mutex.

// refuse fails the job, whatever the handler does with the error.
func (r *workflowRun) refuse(err error) error {
	outcome := permanentFailureCall(err)
	outcome.FailReason = reasonInvalidStep
	r.end(err, outcome)
	return r.endCause
}

func (c *stepCall) check(s *step) error {
	enclosing, isNested := c.ctx.Value(enclosingStepKey{}).(string)
	maxBytes := maxStepNameBytes
	if s.undo != nil {
		maxBytes = maxWrappedNameBytes
	}

	switch {
	case s.Name == "" || len(s.Name) > maxBytes || !utf8.ValidString(s.Name) || strings.ContainsFunc(s.Name, unicode.IsControl):
		return fmt.Errorf("cannot use the step name %q: expected 1 to %d bytes of printable text", s.Name, maxBytes)
	case !s.isInternal && (isReservedName(s.Name, "undo") || isReservedName(s.Name, "changed")):
		return fmt.Errorf("cannot use the step name %q: it is reserved for raftq.Undo and raftq.Changed", s.Name)
	case isNested:
		return fmt.Errorf("cannot run step %q inside step %q; call it from the handler", s.Name, enclosing)
	case c.caller == callerStep:
		// A function can ignore its own context and use the handler's.
		return fmt.Errorf("cannot run step %q inside another step; call it from the handler", s.Name)
	case c.run.steps[s.Name] != nil:
		return fmt.Errorf("cannot use the step name %q twice in one run; in a loop, put the item's ID in the name", s.Name)
	case len(s.children) > maxChildrenPerCall:
		return fmt.Errorf("cannot submit %d children in step %q: the limit is %d; use several steps", len(s.children), s.Name, maxChildrenPerCall)
	case s.isEmptyList() && len(c.steps) > 1:
		return fmt.Errorf("cannot race step %q: it has no children; leave it out of the race", s.Name)
	case s.timeLimit < 0 || s.retries != nil && *s.retries < 0:
		return fmt.Errorf("cannot run step %q: its time limit or its retries are negative", s.Name)
	case s.Type != stepRun && (s.timeLimit > 0 || s.retries != nil):
		return fmt.Errorf("cannot run step %q: it has no function, so set the time limit or the retries on its children", s.Name)
	}
	return nil
}

// checkWait refuses a new wait that a replay could not reproduce.
func (s *step) checkWait() error {
	r := s.call.run
	isRival := func(other *step, _ *storedStep) bool {
		return other.Signal == s.Signal && other.call != s.call && other.call.ctx.Err() == nil
	}
	switch {
	case r.hasSubmitted:
		return fmt.Errorf("cannot wait in step %q after sending a job or a signal outside a step: %s", s.Name, submissionHint)
	case s.Type == stepSignal && r.hasUndecidedStep(isRival):
		return fmt.Errorf("cannot wait for the signal %q in step %q: another wait for it is open; use raftq.Race", s.Signal, s.Name)
	}
	return nil
}

// checkReturn refuses a success while a goroutine is in a step that has an effect, unless the handler has canceled it.
func (r *workflowRun) checkReturn() {
	for name, s := range r.steps {
		isAbandoned := s.call.ctx.Err() != nil && s.call.ctx.Done() != r.handlerScope.Done()
		if !s.call.hasReturned && !isAbandoned && (s.Type == stepRun || s.Type == stepChildren) {
			r.refuse(fmt.Errorf("cannot return during step %q; wait for the handler's goroutines", name))
		}
	}
}
