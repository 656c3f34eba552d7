package raftq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"
)

// announcementDelay is how long a step runs before the cluster hears of it, so that a short step costs only one commit.
const announcementDelay = 500 * time.Millisecond

var errGoexit error = &PanicError{Value: "a step called runtime.Goexit"}

// A stepPhase tells how far a step of this run has come. A wait stays in phaseIdle until its call ends.
type stepPhase int

const (
	phaseIdle       stepPhase = iota
	phaseBackoff              // An earlier attempt has failed in this step, whose retry is not due yet.
	phaseAnnouncing           // A record has to commit before the function can start.
	phaseReady
	phaseExecuting
	phaseFinished // The outcome is on its way to the cluster.
	phaseClosed   // The call has ended, so a late result is discarded.
)

// A step is one step that the handler has called. The run's mutex guards the fields after call.
type step struct {
	stepSpec
	stepOptions
	function func(context.Context) (any, error)
	children []Spec
	// isInternal marks the steps of [Changed] and [Undo].
	isInternal bool
	call       *stepCall

	phase     stepPhase
	startedAt time.Time
	timers    []*time.Timer
	// cancel ends the context of a function that has its own goroutine.
	cancel             context.CancelCauseFunc
	result             stepResult
	isAnnounced        bool
	isFailedByFinalRun bool
	// undoneRecord is what the cluster has of a step that is being undone.
	undoneRecord *storedStep
}

// A stepVerdict tells what to do with the result of a function.
type stepVerdict int

const (
	verdictRecord stepVerdict = iota
	verdictRetry              // End the attempt if retries are left, and otherwise record the error.
	verdictEndAttempt
	verdictDiscard
)

type stepResult struct {
	verdict stepVerdict
	spec    stepSpec
	// err is for the handler, and attemptOutcome for the cluster, if the step ends the attempt.
	err            error
	attemptOutcome leaseCall
}

func (s *step) isEmptyList() bool { return s.Type == stepChildren && len(s.children) == 0 }

// outcomeSpec returns the fields that every outcome of the step has.
func (s *step) outcomeSpec() stepSpec {
	spec := stepSpec{Name: s.Name, Type: s.Type, Children: len(s.children)}
	if s.Type == stepRun && !s.startedAt.IsZero() {
		spec.WallMs = time.Since(s.startedAt).Milliseconds()
	}
	return spec
}

// execute runs the function and hands its result to the run, whatever the application's code does.
func (s *step) execute(ctx context.Context) {
	var result *stepResult
	defer func() {
		if value := recover(); value != nil {
			result = s.endAttempt(&PanicError{Value: value, Stack: debug.Stack()})
		} else if result == nil {
			result = s.endAttempt(errGoexit)
		}
		s.call.run.update(func() {
			if s.undo != nil {
				s.call.run.undoableFunctions--
			}
			s.finish(*result)
		})
	}()

	ctx = context.WithValue(ctx, enclosingStepKey{}, s.Name)
	value, err := recoverPanics(s.callFunction)(ctx, nil)
	result = s.judge(ctx, value, err)
}

func (s *step) judge(ctx context.Context, value any, err error) *stepResult {
	jobContext := s.call.run.jobContext
	if err == nil {
		err = interruptionOf(jobContext)
	}

	switch {
	case s.timeLimit > 0 && time.Since(s.startedAt) >= s.timeLimit:
		return s.timedOut()
	case err == nil:
		spec := s.outcomeSpec()
		if spec.Result, err = encodeUpdate("step result", value, maxStepResultBytes); err != nil {
			return s.unstorable(err)
		}
		return &stepResult{verdict: verdictRecord, spec: spec}
	case s.isInternal || hasTimedOut(jobContext) || jobContext.Err() != nil || errors.As(err, new(*SnoozeError)):
		return s.endAttempt(err)
	case ctx.Err() == context.Canceled:
		// The handler no longer wants the step, for example because another goroutine of its group has failed.
		return &stepResult{verdict: verdictDiscard}
	}

	result := s.endAttempt(err)
	var dataErr error
	if result.spec, dataErr = s.failureSpec(err); dataErr != nil {
		return s.unstorable(fmt.Errorf("%w, after: %w", dataErr, err))
	}

	result.verdict = verdictRetry
	if errors.As(result.err, new(*PermanentError)) {
		result.verdict = verdictRecord
	}
	return result
}

// unstorable fails the step permanently. A retry would repeat its effect, and failing the job would skip the undos.
func (s *step) unstorable(err error) *stepResult {
	spec, text := s.outcomeSpec(), truncateText(err.Error())
	spec.Error, spec.ErrorType, spec.Reason = &text, plainErrorType, reasonInvalidResult
	return &stepResult{verdict: verdictRecord, spec: spec, err: err}
}

func (s *step) endAttempt(err error) *stepResult {
	err = fmt.Errorf("step %q: %w", s.Name, err)
	return &stepResult{verdict: verdictEndAttempt, err: err, attemptOutcome: handlerOutcome(s.call.run.jobContext, nil, err)}
}

func (s *step) timedOut() *stepResult {
	err := fmt.Errorf("step %q: %w", s.Name, ErrStepTimedOut)
	text := fmt.Sprintf("the step exceeded its time limit of %s", s.timeLimit)
	spec := s.outcomeSpec()
	spec.Error, spec.Reason = &text, reasonTime
	return &stepResult{verdict: verdictRetry, spec: spec, err: err, attemptOutcome: failureCall(reasonTime, err)}
}

func (s *step) failureSpec(err error) (spec stepSpec, dataErr error) {
	spec, text := s.outcomeSpec(), summarize(err)
	spec.Error, spec.ErrorType, spec.Reason = &text, errorType(err), "error"
	var detailed *detailedError
	if errors.As(err, new(*PanicError)) {
		spec.Reason = "panic"
	} else if errors.As(err, &detailed) {
		spec.Reason = cmp.Or(detailed.reason, spec.Reason)
		if detailed.data != nil {
			spec.Data, dataErr = encodeUpdate("step error's data", detailed.data, maxStepDataBytes)
		}
	}
	return spec, dataErr
}

// The remaining methods require the run's mutex.

func (s *step) isNew() bool { return s.call.run.history.steps[s.Name].isNew() }

// endsReplay treats a step in backoff as an open wait.
func (s *step) endsReplay() bool {
	return s.isNew() && s.call.run.attempt.backoffOf(s.Name).WaitMs == 0
}

// begin queues whatever the cluster has to hear before the step can have an outcome.
func (s *step) begin() {
	r := s.call.run
	switch {
	case r.history.steps[s.Name].hasOutcome():
	case r.finalRun != nil:
		spec := s.outcomeSpec()
		text := cmp.Or(r.finalRun.Error, r.finalRun.Reason)
		spec.Error, spec.Reason = &text, r.finalRun.Reason
		s.phase, s.isFailedByFinalRun = phaseFinished, true
		r.finished = append(r.finished, spec)
	case s.Type == stepRun && s.remainingBackoff() > 0:
		s.awaitBackoff()
	case s.Type == stepRun && !r.reclaimSlot():
		s.phase = phaseIdle
		r.stepsAwaitingSlot = append(r.stepsAwaitingSlot, s)
	case s.Type == stepRun:
		r.running = append(r.running, s)
		s.phase = phaseReady
		if s.undo != nil {
			r.newUndos = append(r.newUndos, s.Name)
		}
		// Without any step, the cluster would not know that a crash of this job calls for a final run.
		revealsWorkflow := len(r.history.steps) == 0 && r.attempt.isLastAttempt
		if s.retries != nil || len(r.newUndos) > 0 || revealsWorkflow || r.dueAbandonments > 0 {
			s.phase, r.needsAnnouncement = phaseAnnouncing, true
		}
	case s.isNew():
		r.newWaits = append(r.newWaits, s.stepSpec)
	}
}

// launch runs the function in the caller's goroutine, unless the call has to be able to return without the function.
func (s *step) launch() {
	c, r := s.call, s.call.run
	s.phase, s.startedAt = phaseExecuting, time.Now()
	if s.undo != nil {
		r.undoableFunctions++
	}
	if !s.isAnnounced {
		s.after(announcementDelay, func() { r.needsAnnouncement = true })
	}

	if len(c.steps) == 1 && s.timeLimit == 0 {
		// Whatever the function leaves behind ends with the run, even if the handler's context outlasts it.
		ctx, cancel := context.WithCancel(c.ctx)
		r.functionCancels = append(r.functionCancels, cancel)
		c.withoutLock(func() { s.execute(ctx) })
		return
	}

	ctx, cancel := context.WithCancelCause(c.ctx)
	s.cancel = cancel
	if s.timeLimit > 0 {
		var release context.CancelFunc
		ctx, release = context.WithDeadlineCause(ctx, s.startedAt.Add(s.timeLimit), ErrStepTimedOut)
		s.cancel = func(cause error) {
			cancel(cause)
			release()
		}
		s.after(s.timeLimit, func() { s.finish(*s.timedOut()) })
	}
	go s.execute(ctx)
}

// after makes a change if the step is still in its current phase after the delay.
func (s *step) after(delay time.Duration, change func()) {
	phase := s.phase
	s.timers = append(s.timers, time.AfterFunc(delay, func() {
		s.call.run.update(func() {
			if s.phase == phase {
				change()
			}
		})
	}))
}

func (s *step) finish(result stepResult) {
	r := s.call.run
	if s.phase != phaseExecuting || r.isDetached {
		return
	}

	s.stopTimers()
	s.phase, s.result = phaseFinished, result
	switch result.verdict {
	case verdictRecord:
		r.finished = append(r.finished, result.spec)
	case verdictRetry:
		r.failing = append(r.failing, s)
	case verdictEndAttempt:
		r.end(result.err, result.attemptOutcome)
	case verdictDiscard:
		s.phase = phaseIdle
	}

	r.noteActivity()
	notify(s.call.wake)
}

// close signals the function, if it is still running.
func (s *step) close() {
	if s.cancel != nil {
		cause := context.Canceled
		if s.timeLimit > 0 && time.Since(s.startedAt) >= s.timeLimit {
			cause = ErrStepTimedOut
		}
		s.cancel(cause)
	}
	s.stopTimers()
	s.phase = phaseClosed
	s.call.run.removeRunning(s)
}

func (s *step) stopTimers() {
	for _, timer := range s.timers {
		timer.Stop()
	}
	s.timers = nil
}
