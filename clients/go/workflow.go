package raftq

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// cleanupPeriod is how long a handler has to return after its run has ended, before its context ends too.
const cleanupPeriod = 5 * time.Second

var errHandlerReturned = errors.New("raftq: cannot run a step after the handler has returned; wait for its goroutines")

// A workflowRun is one call of a handler, with the state of its steps.
//
// A run ends once: when it suspends, when a step ends the attempt, or when the handler returns. From then on, the outcome is
// fixed and no step starts, so it doesn't matter what the handler does with a step's error. A wait therefore blocks until
// the other goroutines have stopped making progress, and only then returns ErrSuspended.
type workflowRun struct {
	attempt *attempt
	// jobContext ends only with a cancellation, the time limit, a shutdown or the loss of the lease.
	jobContext    context.Context
	cancelHandler context.CancelCauseFunc
	// lease is a copy of the attempt's lease, because a record neither renews the lease nor waits for a renewal.
	lease *lease
	// extraQuietTicks postpones the suspension for a goroutine that was too slow in the previous run.
	extraQuietTicks int
	ended           chan struct{}
	changed         chan struct{}

	// Release mu with unlock, which acts on the new state.
	mu        sync.Mutex
	journal   *stepJournal
	sequencer stepSequencer
	names     map[string]bool
	// executing has the name of the step whose function each goroutine is running.
	executing map[goroutineID]string
	// finished and newWaits are the steps that have yet to be sent.
	finished, newWaits     []*stepCall
	blockedWaits           int
	isRecording, isTicking bool
	failedSteps            []string
	cleanupTimer           *time.Timer

	endCause error
	endedAt  time.Time
	outcome  leaseCall
	// isAbandoned means that the handler has returned without waiting for its steps.
	isAbandoned bool
	// informed has the goroutines that have received endCause.
	informed map[goroutineID]bool
	// lateness is how long after the suspension another goroutine still called a step.
	lateness time.Duration
}

// runWorkflow runs the handler and returns the attempt's outcome.
//
// If a goroutine reaches a step only after the suspension, that step could be the one that leads to the awaited signal.
// Running it is unsafe, because the call could also be a reaction to ErrSuspended. Instead, the handler runs again with a
// longer quiet period, for as long as that lets it reach more steps.
func (a *attempt) runWorkflow(ctx context.Context, recordLease *lease) leaseCall {
	journal, err := loadJournal(ctx, a.task, a.firstSteps)
	if err != nil {
		return handlerOutcome(ctx, nil, fmt.Errorf("cannot read the job's steps: %w", err))
	}
	for reached, extraQuietTicks := 0, 0; ; {
		r := &workflowRun{
			attempt: a, jobContext: ctx, lease: recordLease, journal: journal, extraQuietTicks: extraQuietTicks,
			sequencer: stepSequencer{replayed: make([]bool, journal.outcomes), isLive: journal.outcomes == 0},
			ended:     make(chan struct{}), changed: make(chan struct{}, 1),
			names: map[string]bool{}, executing: map[goroutineID]string{}, informed: map[goroutineID]bool{},
		}
		lateness := r.callHandler()
		if lateness == 0 || len(r.names) <= reached {
			return r.finalCall()
		}
		// The goroutines that the previous run left behind can still read its journal.
		reached, journal = len(r.names), journal.clone()
		extraQuietTicks += concurrentQuietTicks + int(2*lateness/tickInterval)
	}
}

// callHandler returns the run's lateness, after the handler has returned and its steps have committed.
func (r *workflowRun) callHandler() time.Duration {
	ctx, cancel := context.WithCancelCause(context.WithValue(r.jobContext, workflowRunKey{}, r))
	defer cancel(nil)
	r.cancelHandler = cancel
	outcomes := make(chan leaseCall, 1)
	go func() {
		r.sequencer.handler = currentGoroutine()
		runHandler(ctx, r.attempt.session.handlers[r.attempt.task.Kind], r.attempt.task, outcomes)
	}()
	outcome := <-outcomes

	r.mu.Lock()
	defer r.mu.Unlock()
	r.isAbandoned = r.endCause == nil
	r.end(errHandlerReturned, outcome)
	for r.isRecording || !r.isAbandoned && len(r.executing) > 0 {
		r.mu.Unlock()
		<-r.changed
		r.mu.Lock()
	}
	r.isAbandoned = true
	if r.cleanupTimer != nil {
		r.cleanupTimer.Stop()
	}
	return r.lateness
}

// finalCall completes the outcome. The waits that don't fit in a suspend call are recorded first.
func (r *workflowRun) finalCall() leaseCall {
	if r.outcome.Outcome == "failure" {
		r.outcome.FailedSteps = r.failedSteps
	}
	if r.endCause != ErrSuspended {
		return r.outcome
	}
	waits, rest := splitSteps(r.newWaits)
	for ; len(rest) > 0; waits, rest = splitSteps(rest) {
		call := stepsCall("record", waits)
		if err := r.send(call); err != nil {
			return unrecordedStepsCall(call.Steps, err)
		}
	}
	return stepsCall("suspend", waits)
}

// fail ends the run as if the handler had returned err, and returns the error for the handler.
func (r *workflowRun) fail(err error) error {
	outcome := handlerOutcome(r.jobContext, nil, err)
	r.mu.Lock()
	defer r.unlock()
	r.end(err, outcome)
	return r.endCause
}

// hasRetriesLeft counts on the records that are under way, because they commit before the attempt's outcome.
func (r *workflowRun) hasRetriesLeft() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	task := r.attempt.task
	return task.Failures < task.Retries || task.Retries > 0 && (r.journal.hasRecorded || r.isRecording)
}

// record sends one call at a time, so that the journal has the order of the commits.
func (r *workflowRun) record(steps []*stepCall) {
	call := stepsCall("record", steps)
	err := r.send(call)
	r.mu.Lock()
	defer r.unlock()
	r.isRecording = false
	r.sequencer.noteActivity()
	if err != nil {
		r.end(fmt.Errorf("cannot record step %q: %w", steps[0].Name, err), unrecordedStepsCall(call.Steps, err))
		return
	}
	for _, c := range steps {
		if stored := r.journal.add(c.stepSpec); stored.hasOutcome() {
			c.stored = stored
			r.sequencer.add(c)
		}
	}
}

func (r *workflowRun) send(call leaseCall) error {
	err := r.lease.send(r.attempt.session.reporting, r.lease.newItem(call))
	if err == ErrLeaseLost {
		r.attempt.signal(err)
	}
	r.attempt.requestStop(r.lease.stop)
	return err
}

func (r *workflowRun) tick() {
	r.mu.Lock()
	defer r.unlock()
	r.isTicking = false
	r.sequencer.tick()
}

// The remaining methods require the mutex.

func (r *workflowRun) unlock() {
	defer r.mu.Unlock()
	r.startRecording()
	if r.endCause == nil {
		r.advance()
	}
	if r.endCause != nil && !r.isAbandoned && len(r.executing) == 0 && r.cleanupTimer == nil {
		// A handler that drops the error might be waiting for a result that will never come.
		r.cleanupTimer = time.AfterFunc(cleanupPeriod, func() { r.cancelHandler(r.endCause) })
	}
	notify(r.changed)
}

// startRecording keeps new waits for the suspend call, unless they would have to wait for a running step.
func (r *workflowRun) startRecording() {
	var steps []*stepCall
	switch {
	case r.isRecording:
		return
	case len(r.finished) > 0:
		steps, r.finished = splitSteps(r.finished)
	case len(r.newWaits) > 0 && len(r.executing) > 0 && r.endCause == nil:
		steps, r.newWaits = splitSteps(r.newWaits)
	default:
		return
	}
	r.isRecording = true
	go r.record(steps)
}

func (r *workflowRun) advance() {
	s := &r.sequencer
	s.dispatch()
	isBlocked := r.blockedWaits > 0 && len(r.executing) == 0 && !r.isRecording && s.isIdle()
	if isBlocked && s.quietTicks >= s.quietPeriod()+r.extraQuietTicks {
		r.end(ErrSuspended, leaseCall{})
	} else if !r.isTicking && (isBlocked || len(s.queue) > 0 || s.handoffTicks > 0) {
		r.isTicking = true
		time.AfterFunc(tickInterval, r.tick)
	}
}

func (r *workflowRun) end(cause error, outcome leaseCall) {
	if r.endCause == nil {
		r.endCause, r.outcome, r.endedAt = cause, outcome, time.Now()
		close(r.ended)
	}
}

// hasEnded first ends the run if the job has to stop.
func (r *workflowRun) hasEnded() bool {
	if cause := context.Cause(r.jobContext); cause != nil && r.endCause == nil {
		r.end(cause, handlerOutcome(r.jobContext, nil, cause))
	}
	return r.endCause != nil
}

func (r *workflowRun) noteLateCall(c *stepCall) {
	isOpenWait := c.stored != nil && !c.stored.hasOutcome()
	if r.endCause == ErrSuspended && !r.informed[c.goroutine] && !isOpenWait {
		r.lateness = max(time.Since(r.endedAt), tickInterval)
	}
}
