package raftq

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
)

// The reasons of an abandonment.
const (
	abandonedByRace     = "lost_race"
	abandonedByCancel   = "canceled"
	abandonedByDeadline = "deadline"
)

// The context keys for the *workflowRun, for the same run inside the middleware, and for the name of the step whose function
// received the context.
type (
	workflowRunKey   struct{}
	handlerRunKey    struct{}
	enclosingStepKey struct{}
)

// A stepCall is one call by the handler: a single step, or the steps of a race. It ends with the first outcome among them.
type stepCall struct {
	ctx    context.Context
	run    *workflowRun
	steps  []*step
	caller callerKind
	// stored is the outcome to return, and is nil until the call is decided.
	stored *storedStep
	// turn receives a value when the call can start its steps or return its outcome.
	turn    chan struct{}
	hasTurn bool
	// wake receives a value when one of the steps has changed its phase.
	wake        chan struct{}
	hasReturned bool
}

func runOf(ctx context.Context, action string) (*workflowRun, error) {
	r, found := ctx.Value(workflowRunKey{}).(*workflowRun)
	if !found {
		return nil, newError(ErrInvalid, "cannot %s outside a job; pass the handler's context", action)
	}
	return r, nil
}

// callSteps returns the step that had the first outcome, and its result. The step is nil if none had an outcome.
func (r *workflowRun) callSteps(ctx context.Context, steps []*step) (*step, *storedStep, error) {
	c := &stepCall{ctx: ctx, run: r, steps: steps, caller: currentCaller(), turn: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
	r.mu.Lock()
	defer r.unlock()
	defer func() { c.hasReturned = true }()
	if r.hasEnded() {
		r.noteLateCall(c)
		return nil, nil, r.endCause
	}

	for _, s := range steps {
		if err := c.check(s); err != nil {
			return nil, nil, r.refuse(err)
		}
		if difference := s.differenceFrom(r.history.steps[s.Name]); difference != "" {
			r.diverge(difference, map[string]bool{s.Name: true})
			return nil, nil, r.endCause
		}
		s.call, r.steps[s.Name] = c, s
		r.noteCalled(s)
	}
	if !c.decide() && ctx.Err() != nil {
		return nil, nil, c.giveUp()
	}

	r.failedSteps = nil
	r.sequencer.noteCall(c.caller)
	r.hasActiveBranch = c.caller == callerBranch
	if !r.sequencer.isConcurrent {
		r.received = r.delivered
	}
	r.noteActivity()

	if steps[0].isEmptyList() {
		return steps[0], &storedStep{Type: stepChildren}, nil
	}
	if c.stored == nil {
		c.begin()
	} else {
		r.attempt.task.dropHeldUpdates()
	}
	if err := c.awaitDecision(); err != nil {
		return nil, nil, err
	}
	return c.receive()
}

// The remaining methods require the run's mutex.

// decide selects the first stored outcome, abandons the other steps, and queues the call for its turn. It returns false if
// the call has to wait.
func (c *stepCall) decide() bool {
	r := c.run
	var winner, abandoned *storedStep
	isOpen := false
	for _, s := range c.steps {
		switch stored := r.history.steps[s.Name]; {
		case !stored.hasOutcome():
			isOpen = true
		case stored.Status == stepAbandoned:
			abandoned = cmp.Or(abandoned, stored)
		case winner == nil || stored.Order < winner.Order:
			winner = stored
		}
	}

	if winner == nil && isOpen {
		return false
	}

	c.stored = cmp.Or(winner, abandoned)
	c.close(abandonedByRace)
	r.sequencer.add(c)
	return true
}

// giveUp abandons all steps, because the call's context has ended.
func (c *stepCall) giveUp() error {
	reason := abandonedByCancel
	if c.ctx.Err() == context.DeadlineExceeded {
		reason = abandonedByDeadline
	}
	c.close(reason)
	c.run.markReplayed()
	c.run.noteActivity()
	return c.ctx.Err()
}

// close abandons every step except the one whose outcome the call returns.
func (c *stepCall) close(reason string) {
	r := c.run
	delete(r.undecided, c)
	for _, s := range c.steps {
		s.close()
		stored := r.history.steps[s.Name]
		if stored.hasOutcome() {
			r.reached[s.Name] = true
		}
		if stored != nil && stored == c.stored {
			continue
		}

		r.sequencer.skip(stored)
		r.finished, r.newWaits = withoutStep(r.finished, s.Name), withoutStep(r.newWaits, s.Name)
		if !s.isEmptyList() && (stored == nil || stored.Status != stepAbandoned) {
			spec := s.outcomeSpec()
			spec.Abandoned, spec.Reason = true, reason
			r.abandonments = append(r.abandonments, spec)
		}
	}
}

// begin starts the steps of an undecided call, unless the call or the run ends first.
func (c *stepCall) begin() {
	r := c.run
	if slices.ContainsFunc(c.steps, (*step).endsReplay) {
		r.attempt.task.endReplay()
	}
	c.awaitCatchUp()
	if !r.hasEnded() && c.stored == nil && !r.sequencer.isLive && slices.ContainsFunc(c.steps, (*step).isNew) {
		// A replayed outcome can cancel this call's context, as it did in the original run.
		r.sequencer.add(c)
		c.awaitTurn()
	}

	c.prepare()
	if r.hasEnded() || c.stored != nil || c.decide() || c.ctx.Err() != nil {
		return
	}

	r.markReplayed()
	r.undecided[c] = true
	r.releaseAbandonments()

	startsFunction := slices.ContainsFunc(c.steps, func(s *step) bool {
		return s.Type == stepRun && s.isNew() && r.finalRun == nil
	})
	if r.isRecalled() || startsFunction && r.isStopping() {
		r.mustResume = true
		return
	}

	for _, s := range c.steps {
		s.begin()
	}
}

// prepare checks the new waits and encodes their children, and ends the run if that fails.
func (c *stepCall) prepare() {
	r := c.run
	for _, s := range c.steps {
		if r.hasEnded() || c.ctx.Err() != nil || c.stored != nil {
			return
		}
		if s.Type == stepRun || !s.isNew() || r.finalRun != nil {
			continue
		}
		if err := s.checkWait(); err != nil {
			r.refuse(err)
		} else if s.Type == stepChildren {
			c.withoutLock(func() { s.Jobs = r.encodeJobs(context.WithValue(c.ctx, enclosingStepKey{}, s.Name), s) })
		}
	}
}

// awaitDecision runs the functions that are ready. It returns nil once the call has an outcome.
func (c *stepCall) awaitDecision() error {
	r := c.run
	for c.stored == nil {
		if r.hasEnded() {
			return r.endCause
		}

		// An outcome that is on its way to the cluster wins against the context.
		var canceled <-chan struct{}
		if !slices.ContainsFunc(c.steps, func(s *step) bool { return s.phase == phaseFinished }) {
			if c.ctx.Err() != nil {
				return c.giveUp()
			}
			canceled = c.ctx.Done()
		}

		if index := slices.IndexFunc(c.steps, func(s *step) bool { return s.phase == phaseReady }); index >= 0 {
			c.steps[index].launch()
		} else {
			c.block(canceled)
		}
	}
	return nil
}

// receive waits for the call's turn. It ignores the call's context, so that every run sees the same outcomes.
func (c *stepCall) receive() (*step, *storedStep, error) {
	r := c.run
	c.awaitTurn()
	if r.hasEnded() {
		return nil, nil, r.endCause
	}
	r.sequencer.noteDelivery(c.caller)
	r.hasActiveBranch = r.hasActiveBranch || c.caller == callerBranch
	r.noteActivity()
	r.markReplayed()
	r.noteOutcome(c.stored)

	s, stored := r.steps[c.stored.Name], c.stored
	switch {
	case stored.Status == stepAbandoned && stored.Reason == abandonedByDeadline:
		return nil, nil, context.DeadlineExceeded
	case stored.Status == stepAbandoned:
		return nil, nil, context.Canceled
	case !stored.hasFailed():
		return s, stored, nil
	}
	if s.isFailedByFinalRun && stored.Error != "" {
		r.finalRun = nil
	}
	r.failedSteps = append(r.failedSteps, s.Name)
	return s, nil, newStepError(stored)
}

func (c *stepCall) awaitTurn() {
	for !c.hasTurn && !c.run.hasEnded() {
		c.block(nil)
	}
	c.hasTurn = false
}

// block releases the mutex until something has happened that concerns the call.
func (c *stepCall) block(canceled <-chan struct{}) {
	c.run.unlock()
	defer c.run.mu.Lock()
	select {
	case <-c.turn:
		c.hasTurn = true
	case <-c.wake:
	case <-canceled:
	case <-c.run.ended:
	case <-c.run.jobContext.Done():
	}
}

func (c *stepCall) withoutLock(code func()) {
	c.run.unlock()
	defer c.run.mu.Lock()
	code()
}

// encodeJobs passes the children through the client's middleware, and ends the run if that fails. It runs without the mutex.
func (r *workflowRun) encodeJobs(ctx context.Context, s *step) []json.RawMessage {
	// If middleware calls runtime.Goexit, only the deferred function runs, and it finds this error.
	err := errGoexit
	defer func() {
		if value := recover(); value != nil {
			err = &PanicError{Value: value, Stack: debug.Stack()}
		}
		if err != nil {
			r.fail(fmt.Errorf("cannot submit the children of step %q: %w", s.Name, err))
		}
	}()

	var jobs []json.RawMessage
	encode := func(_ context.Context, batch *Batch) (_ []SubmitResult, err error) {
		jobs, err = encodeSpecs(batch.Jobs)
		return make([]SubmitResult, len(jobs)), Permanent(err)
	}

	_, err = r.attempt.session.client.runMiddleware(ctx, Batch{Jobs: s.children, Atomic: true}, encode)
	if err == nil && len(jobs) != len(s.children) {
		err = Permanent(errors.New("middleware changed the number of jobs"))
	}
	return jobs
}
