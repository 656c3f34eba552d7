package raftq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// The server's limits. Checking them here keeps a bad step from running, or from taking other steps' records with it.
const (
	maxStepNameBytes   = 200
	maxStepResultBytes = 2 << 20
	maxChildrenPerCall = 10000
)

// The context keys for the handler's *workflowRun, and for the name of the step whose function received the context.
type (
	workflowRunKey   struct{}
	enclosingStepKey struct{}
)

// A stepCall is one call of a step by the handler.
type stepCall struct {
	stepSpec
	ctx       context.Context
	run       *workflowRun
	goroutine goroutineID
	// stored is nil until the cluster has the step.
	stored *storedStep
	// turn receives a value when the call can start its function or return its outcome.
	turn chan struct{}
}

// beginStep checks a step against the rules and the stored steps.
func beginStep(ctx context.Context, spec stepSpec) (*stepCall, error) {
	r, found := ctx.Value(workflowRunKey{}).(*workflowRun)
	if !found {
		return nil, newError(ErrInvalid, "cannot run step %q outside a job; pass the handler's context", spec.Name)
	}
	c := &stepCall{stepSpec: spec, ctx: ctx, run: r, goroutine: currentGoroutine(), turn: make(chan struct{}, 1)}
	r.mu.Lock()
	defer r.unlock()
	c.stored = r.journal.steps[c.Name]
	if r.hasEnded() {
		r.noteLateCall(c)
		return nil, c.endError()
	}
	if err := c.check(); err != nil {
		r.end(err, permanentFailureCall(err))
		return nil, err
	}
	r.names[c.Name] = true
	if !c.stored.hasOutcome() && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	r.failedSteps = nil
	r.sequencer.noteCall(c.goroutine)
	return c, nil
}

func (c *stepCall) check() error {
	r := c.run
	enclosing, isNested := c.ctx.Value(enclosingStepKey{}).(string)
	if !isNested {
		// A function can ignore its own context and use the handler's.
		enclosing, isNested = r.executing[c.goroutine]
	}
	switch {
	case !r.attempt.session.supports().Steps:
		return fmt.Errorf("cannot run step %q: the cluster doesn't support workflows; upgrade it to feature level 12", c.Name)
	case c.Name == "" || len(c.Name) > maxStepNameBytes || !utf8.ValidString(c.Name) || strings.ContainsFunc(c.Name, unicode.IsControl):
		return fmt.Errorf("cannot use the step name %q: expected 1 to %d bytes of printable text", c.Name, maxStepNameBytes)
	case isNested:
		return fmt.Errorf("cannot run step %q inside step %q; call it from the handler", c.Name, enclosing)
	case r.names[c.Name]:
		return fmt.Errorf("cannot use the step name %q twice in one run; in a loop, put the index in the name", c.Name)
	case c.children > maxChildrenPerCall:
		return fmt.Errorf("cannot submit %d children in step %q: the limit is %d; use several steps", c.children, c.Name, maxChildrenPerCall)
	case c.stored != nil && c.stored.Type != c.Type:
		return fmt.Errorf("cannot replay step %q: its type changed from %s to %s; use a new name", c.Name, c.stored.Type, c.Type)
	case c.stored != nil && c.stored.Children != c.children:
		return fmt.Errorf("cannot replay step %q: its number of children changed from %d to %d; compute the list in a step",
			c.Name, c.stored.Children, c.children)
	}
	return nil
}

// execute returns the outcome of a run step, after running and recording the step if necessary.
func (c *stepCall) execute(function func(context.Context) (any, error)) (*storedStep, error) {
	r := c.run
	r.mu.Lock()
	defer r.unlock()
	if c.stored != nil {
		r.sequencer.add(c)
		return c.receive()
	}
	if !r.sequencer.isLive {
		// A replayed outcome can cancel this step's context, as it did in the original run.
		r.sequencer.add(c)
		c.block(c.turn, nil)
	}
	if err := c.interruption(); err != nil {
		return nil, err
	}
	if !c.runUserCode(func(ctx context.Context) bool { return c.runFunction(ctx, function) }) || r.isAbandoned {
		return nil, c.interruption()
	}
	r.finished = append(r.finished, c)
	return c.receive()
}

// runFunction returns true if it has put an outcome into the spec. Otherwise, the run or the call's context has ended.
func (c *stepCall) runFunction(ctx context.Context, function func(context.Context) (any, error)) bool {
	r, startedAt := c.run, time.Now()
	result, err := recoverPanics(func(ctx context.Context, _ *RawTask) (any, error) { return function(ctx) })(ctx, nil)
	c.WallMs = time.Since(startedAt).Milliseconds()
	var snooze *SnoozeError
	switch {
	case err == nil:
		if c.Result, err = encodeUpdate("step result", result, maxStepResultBytes); err != nil {
			r.fail(Permanent(fmt.Errorf("cannot record step %q: %w", c.Name, err)))
		}
		return err == nil
	case hasTimedOut(r.jobContext) || r.jobContext.Err() != nil || errors.As(err, &snooze):
	case ctx.Err() == context.Canceled:
		// The handler no longer wants the step, for example because another goroutine of its group has failed.
		return false
	case errors.As(err, new(*PermanentError)) || !r.hasRetriesLeft():
		text := truncateText(err.Error())
		c.Error = &text
		return true
	}
	r.fail(fmt.Errorf("step %q: %w", c.Name, err))
	return false
}

// runUserCode releases the mutex while the application's code runs, and keeps the job from suspending during that time.
func (c *stepCall) runUserCode(code func(context.Context) bool) (succeeded bool) {
	r, returned := c.run, false
	r.executing[c.goroutine] = c.Name
	r.unlock()
	defer func() {
		if value := recover(); value != nil {
			r.fail(&PanicError{Value: value, Stack: debug.Stack()})
		} else if !returned {
			r.fail(&PanicError{Value: "a step called runtime.Goexit", Stack: debug.Stack()})
		}
		r.mu.Lock()
		delete(r.executing, c.goroutine)
		r.sequencer.noteActivity()
	}()
	succeeded = code(context.WithValue(c.ctx, enclosingStepKey{}, c.Name))
	returned = true
	return succeeded
}

func (c *stepCall) awaitChildren(specs []Spec) (*storedStep, error) {
	c.run.mu.Lock()
	defer c.run.unlock()
	if c.stored == nil && !c.runUserCode(func(ctx context.Context) bool { return c.encodeChildren(ctx, specs) }) {
		return nil, c.endError()
	}
	return c.awaitLocked()
}

// encodeChildren passes the children through the client's middleware. It ends the run if it returns false.
func (c *stepCall) encodeChildren(ctx context.Context, specs []Spec) bool {
	encode := func(_ context.Context, batch *Batch) ([]SubmitResult, error) {
		c.Jobs = make([]json.RawMessage, len(batch.Jobs))
		for index, spec := range batch.Jobs {
			var err error
			if c.Jobs[index], err = encodeSpec(spec); err != nil {
				return nil, Permanent(err)
			}
		}
		return make([]SubmitResult, len(batch.Jobs)), nil
	}
	_, err := c.run.attempt.session.client.runMiddleware(ctx, Batch{Jobs: specs, Atomic: true}, encode)
	if err == nil && len(c.Jobs) != len(specs) {
		err = Permanent(errors.New("middleware changed the number of jobs"))
	}
	if err != nil {
		c.run.fail(fmt.Errorf("cannot submit the children of step %q: %w", c.Name, err))
	}
	return err == nil
}

// await returns the outcome of a wait. Without an outcome, it blocks until the run ends or the call's context is done.
func (c *stepCall) await() (*storedStep, error) {
	c.run.mu.Lock()
	defer c.run.unlock()
	return c.awaitLocked()
}

func (c *stepCall) awaitLocked() (*storedStep, error) {
	r := c.run
	if c.stored.hasOutcome() {
		r.sequencer.add(c)
		return c.receive()
	}
	if r.hasEnded() {
		r.noteLateCall(c)
		return nil, c.endError()
	}
	if c.stored == nil {
		r.newWaits = append(r.newWaits, c)
	}
	r.blockedWaits++
	c.block(nil, c.ctx.Done())
	r.blockedWaits--
	if !r.hasEnded() {
		r.newWaits = slices.DeleteFunc(r.newWaits, func(other *stepCall) bool { return other == c })
		r.sequencer.noteActivity()
	}
	return nil, c.interruption()
}

// receive waits for the call's turn. It ignores the call's context, so that every run sees the same outcomes.
func (c *stepCall) receive() (*storedStep, error) {
	r := c.run
	c.block(c.turn, nil)
	if r.hasEnded() {
		return nil, c.endError()
	}
	r.sequencer.noteDelivery(c.goroutine)
	if !c.stored.hasFailed() {
		return c.stored, nil
	}
	r.failedSteps = append(r.failedSteps, c.Name)
	return nil, &StepError{
		Step: c.Name, Message: c.stored.Error, TimedOut: c.stored.Status == stepTimeout, Children: slices.Clone(c.stored.results),
	}
}

// block releases the mutex until the run has ended, or until one of the optional channels is ready.
func (c *stepCall) block(turn, canceled <-chan struct{}) {
	c.run.unlock()
	defer c.run.mu.Lock()
	select {
	case <-turn:
	case <-canceled:
	case <-c.run.ended:
	case <-c.run.jobContext.Done():
	}
}

// interruption returns the reason why the call cannot continue, if any.
func (c *stepCall) interruption() error {
	if c.run.hasEnded() {
		return c.endError()
	}
	return c.ctx.Err()
}

func (c *stepCall) endError() error {
	c.run.informed[c.goroutine] = true
	return c.run.endCause
}
