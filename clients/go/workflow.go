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

// A workflow is the state of one attempt's steps. The mutex of the current run guards it.
type workflow struct {
	attempt *attempt
	// jobContext ends only with a cancellation, the time limit, a shutdown or the loss of the lease.
	jobContext context.Context
	// lease is a copy of the attempt's lease, because a record neither renews the lease nor waits for a renewal.
	lease   *lease
	history *history
	// failures is the number of retries that the job has used since its last progress.
	failures int
	// finalRun is set until the handler has received a failure that the final run has caused.
	finalRun *finalRun
	// sentLogLines is the task's count of log lines at the latest record.
	sentLogLines int64
	// patience is zero unless the previous suspension was premature. The run then waits at least this long for branches.
	patience time.Duration
	// read has the waits whose signals the handler has received, until a call that lists them has committed.
	read []string
	// newUndos has the steps whose undos the next call declares.
	newUndos []string
	// needsSlot means that the attempt has lent its slot, and has none back yet.
	needsSlot bool
}

// A workflowRun is one call of a handler, with the state of its steps.
//
// A run ends once: when it suspends, when a step ends the attempt, or when the handler returns. From then on, the outcome is
// fixed and no step starts, so it doesn't matter what the handler does with a step's error.
//
// Every event changes the state under mu, and then calls unlock. That method starts whatever is due: a record
// (step_record.go), the delivery of an outcome (step_sequencer.go), and a read of the history or the suspension
// (suspension.go).
type workflowRun struct {
	*workflow
	handlerContext context.Context
	cancelHandler  context.CancelCauseFunc
	ended          chan struct{}
	changed        chan struct{}

	mu        sync.Mutex
	sequencer stepSequencer
	isTicking bool
	// steps has every step that the handler has called.
	steps map[string]*step
	// undecided has the calls that have started and have no stored outcome yet.
	undecided map[*stepCall]bool
	// functionCancels ends the contexts of the functions that have run in their callers' goroutines.
	functionCancels []context.CancelFunc
	failedSteps     []string
	cleanupTimer    *time.Timer
	// undoableFunctions counts the running functions of steps with an undo, even after a timeout or a lost race.
	undoableFunctions int
	// isUndoReplay means that the handler runs only to supply the undos of its steps.
	isUndoReplay bool
	// hasWaited means that an earlier run has stored a wait, and hasSubmitted that this run has sent something outside steps.
	hasWaited, hasSubmitted bool
	recordState
	receiptState
	replayProgress
	suspensionState
	branchState
	lendingState

	endCause error
	outcome  leaseCall
	// isDetached means that the attempt no longer waits for this run's steps, so they must not touch the workflow.
	isDetached bool
}

// runWorkflow runs the handler and returns the attempt's outcome.
func (a *attempt) runWorkflow(ctx context.Context, recordLease *lease) leaseCall {
	h, err := a.loadHistory(ctx)
	if err != nil {
		return handlerOutcome(ctx, nil, fmt.Errorf("cannot read the job's steps: %w", err))
	}
	w := &workflow{attempt: a, jobContext: ctx, lease: recordLease, history: h, failures: a.task.Failures, finalRun: a.finalRun}
	if patience, found := a.session.patienceByJob.LoadAndDelete(a.task.JobID); found {
		w.patience = patience.(time.Duration)
	}

	handler := a.session.handlers[a.task.Kind]
	r := w.newRun(a.replay.Undoing)
	if patience := r.run(handler); patience > 0 {
		// The late step could be the one that leads to the awaited signal. Running it in the old run would be unsafe,
		// because the call could also be a reaction to ErrSuspended.
		w.patience = patience
		r = w.newRun(a.replay.Undoing)
		r.run(handler)
	}
	if a.replay.Undoing {
		r = r.runUndos()
	}

	outcome := r.finalCall()
	if outcome.Outcome != "success" && outcome.Retryable == nil {
		a.session.histories.put(a.task.JobID, h)
	}
	return outcome
}

// run returns after the handler has returned and its steps have committed. If extraPatience is positive, the handler has to
// run again.
func (r *workflowRun) run(handler HandlerFunc) (extraPatience time.Duration) {
	outcomes := make(chan leaseCall, 1)
	go runHandler(r.handlerContext, handler, r.attempt.task, outcomes)
	outcome := <-outcomes
	isTimeLimit := outcome.FailReason == reasonTime && outcome.Retryable == nil
	outcome.RaisedByHandler = outcome.Outcome == "failure" && !isTimeLimit

	r.mu.Lock()
	defer r.mu.Unlock()
	switch isSuccess := outcome.Outcome == "success"; {
	case r.endCause != nil:
	case r.isUndoReplay, r.isBehind() && (isSuccess || outcome.StepFailed):
		r.suspend()
		if outcome.StepFailed && r.isBehind() && r.sequencer.isConcurrent {
			// The failure may have unwound a branch that was on its way to a stored step.
			r.notePrematureSuspension()
		}
	case isSuccess:
		r.checkReturn()
	}

	// After a step's failure, the other steps end before their undos start.
	r.isDetached = r.endCause == nil && !outcome.StepFailed
	r.end(errHandlerReturned, outcome)
	if r.outcome.Outcome == "success" || r.outcome.Cause == releaseSnoozed || r.endCause == ErrSuspended {
		r.releaseAbandonments()
		r.startRecording()
	}

	for r.isRecording || !r.isDetached && r.isExecuting() {
		r.awaitChange()
	}
	r.detach()

	// Any other outcome can lead to the undos, on any worker, and none of them may overtake the function of its step.
	for r.outcome.Outcome != "success" && r.undoableFunctions > 0 {
		r.awaitChange()
	}
	return r.extraPatience
}

func (w *workflow) newRun(isUndoReplay bool) *workflowRun {
	r := &workflowRun{
		workflow: w, ended: make(chan struct{}), changed: make(chan struct{}, 1),
		steps: map[string]*step{}, undecided: map[*stepCall]bool{}, isUndoReplay: isUndoReplay,
		recordState:    recordState{reached: map[string]bool{}},
		replayProgress: replayProgress{required: map[string]bool{}, uncalled: map[string]bool{}, nameByOrder: map[uint64]string{}},
	}
	ctx, cancel := context.WithCancelCause(w.jobContext)
	r.handlerContext, r.cancelHandler = context.WithValue(ctx, workflowRunKey{}, r), cancel
	r.handlerScope = ctx
	r.noteActivity()
	r.expectHistory()

	task := w.attempt.task
	task.isReplaying.Store(len(r.uncalled) > 0)
	task.isSuspending.Store(false)
	task.isMuted.Store(isUndoReplay)
	return r
}

func (r *workflowRun) finalCall() leaseCall {
	r.mu.Lock()
	defer r.mu.Unlock()
	if call := &r.outcome; call.Action == "finish" && (len(r.steps) > 0 || r.attempt.firstSteps != nil) {
		call.Receipt = r.newReceipt()
		if call.Outcome == "failure" {
			call.FailedSteps, call.Undos = r.failedSteps, r.newUndos
			call.Receipt.Retrying, call.Receipt.Resume, call.Receipt.Backoff = r.retrying, r.canContinue, r.stepsInBackoff()
		}
	}
	if r.endCause != ErrSuspended {
		return r.outcome
	}

	if r.divergence != nil {
		return leaseCall{Action: "suspend", workflowFields: workflowFields{Diverged: r.divergence}}
	}
	// Only a job that resumes at once can have more waits than fit in the call.
	waits, _ := splitSteps(r.newWaits)
	call := r.stepsCall("suspend", waits)
	call.Resume = r.mustResume
	call.Receipt.Backoff = r.stepsInBackoff()
	return call
}

// fail ends the run as if the handler had returned err, and returns the error for the handler.
func (r *workflowRun) fail(err error) error {
	outcome := handlerOutcome(r.jobContext, nil, err)
	r.update(func() { r.end(err, outcome) })
	return r.endCause
}

// update changes the state on behalf of a timer or another source of events.
func (r *workflowRun) update(change func()) {
	r.mu.Lock()
	defer r.unlock()
	change()
}

// The remaining methods require the mutex.

func (r *workflowRun) unlock() {
	defer r.mu.Unlock()
	if r.endCause == nil {
		r.dispatch()
		r.considerSuspension()
	}

	r.startRecording()
	if r.endCause == nil {
		r.startFollowing()
	} else if !r.isDetached && !r.isExecuting() && r.cleanupTimer == nil {
		r.cleanupTimer = time.AfterFunc(cleanupPeriod, func() { r.update(r.interruptHandler) })
	}

	notify(r.changed)
}

func (r *workflowRun) awaitChange() {
	r.mu.Unlock()
	defer r.mu.Lock()
	<-r.changed
}

// interruptHandler stops a handler that has outlasted its run. It might be waiting for a result that will never come.
func (r *workflowRun) interruptHandler() {
	if r.isDetached {
		return
	}
	// It might also be waiting for an unknown branch, which now cannot reach its step.
	if !r.isInDoubt() {
		r.notePrematureSuspension()
	}
	r.cancelHandler(r.endCause)
}

func (r *workflowRun) detach() {
	r.isDetached = true
	r.attempt.task.endReplay()
	if r.cleanupTimer != nil {
		r.cleanupTimer.Stop()
	}

	for _, cancel := range r.functionCancels {
		cancel()
	}
	if r.keepsContext && r.extraPatience == 0 {
		r.attempt.keepsContext.Store(true)
	} else {
		r.cancelHandler(nil)
	}
}

func (r *workflowRun) dispatch() {
	s := &r.sequencer
	if len(s.queue) > 0 && !r.reclaimSlot() {
		return
	}

	if s.failureTicks = 0; r.patience > 0 && r.isBehind() {
		s.failureTicks = int(r.doubtPeriod() / tickInterval)
	}
	// A branch can be on its way to an earlier step, as after its timer has won against the step that is next in the queue.
	if s.branchTicks = 0; len(s.expected) > 0 && r.required[r.nameByOrder[s.expected[0]]] {
		s.branchTicks = int(r.quietUntil(r.doubtPeriod()).Sub(r.quietSince) / tickInterval)
	}
	s.dispatch()
	if !r.isTicking && (len(s.queue) > 0 || s.handoffTicks > 0) {
		r.isTicking = true
		time.AfterFunc(tickInterval, func() {
			r.update(func() {
				r.isTicking = false
				s.tick()
			})
		})
	}
}

// apply adds changes to the history, and queues the new outcomes for the calls that wait for them.
func (r *workflowRun) apply(changes historyChanges) {
	for _, stored := range changes.steps {
		previous := r.history.steps[stored.Name]
		if previous != nil && previous.Status == stored.Status || stored.Status == stepStarted {
			continue
		}
		r.sequencer.skip(previous)
		if stored.Type != stepRun {
			r.attempt.limit.restart()
		}
		r.noteActivity()
	}

	r.history.apply(changes)
	for _, stored := range changes.steps {
		if s := r.steps[stored.Name]; s != nil && r.undecided[s.call] && r.endCause == nil {
			s.call.decide()
		}
	}
}

func (r *workflowRun) end(cause error, outcome leaseCall) {
	if r.endCause == nil {
		r.endCause, r.outcome = cause, outcome
		r.attempt.task.isSuspending.Store(cause == ErrSuspended)
		close(r.ended)
		r.stopWatching()
	}
}

// hasEnded first ends the run if the job has to stop.
func (r *workflowRun) hasEnded() bool {
	if r.attempt.ctx.Err() != nil {
		// With a time limit, other goroutines pass the signal on, and the next step could overtake them.
		<-r.jobContext.Done()
	}

	cause := context.Cause(r.jobContext)
	switch {
	case cause == nil, r.endCause != nil:
	case cause == ErrWorkerStopped && len(r.undecided) > 0 && len(r.running) == 0:
		// No step is interrupted, so even a job that runs at most once can continue elsewhere.
		r.requeue()
	default:
		r.end(cause, handlerOutcome(r.jobContext, nil, cause))
	}
	return r.endCause != nil
}
