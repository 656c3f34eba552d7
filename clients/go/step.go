package raftq

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// ErrSuspended is the error of a step after the job has decided to wait without a slot. Return it from the handler. The
// handler runs again from the top when a wait ends.
var ErrSuspended = errors.New("raftq: the job is suspended")

// A StepError is the stored failure of a step, and is the same in every run. It is the only error of a step that a handler
// can recover from. A handler that returns it, even wrapped, fails the job without a retry.
type StepError struct {
	Step string
	// Message is the error text of a [Step]. The original error value is not stored.
	Message string
	// TimedOut means that no signal arrived within the timeout of [WaitFor].
	TimedOut bool
	// Children has the outcome of every child of [All] or [Kind.Call], in input order.
	Children []Result
}

// A Child describes a job with the result type R, for [All]. [Kind.Child] builds a Child from a typed payload. To mix kinds
// with different result types, use Child[json.RawMessage].
type Child[R any] struct{ Spec Spec }

// WaitOptions configures [WaitFor]. The zero value is usable.
type WaitOptions struct {
	// Timeout limits the wait. Zero means no limit, and a negative timeout accepts only a signal that has already arrived.
	Timeout time.Duration
	// Signal is the name of the signal. The default is the name of the step.
	Signal string
}

// Step runs a function, stores its result under a name, and returns the result as decoded from JSON. In later runs of the
// handler, Step returns the stored outcome without calling the function. The context must come from the handler.
//
// While the job has retries left, an error ends the attempt. The last error, or a [Permanent] one, becomes a [*StepError].
// After any other error from a step, including [ErrSuspended], the handler should return. Further steps then run nothing,
// and the handler's outcome is ignored, unless the only cause was that the handler canceled its own context.
func Step[R any](ctx context.Context, name string, function func(ctx context.Context) (R, error)) (R, error) {
	var result R
	call, err := beginStep(ctx, stepSpec{Name: name, Type: stepRun})
	if err != nil {
		return result, err
	}
	stored, err := call.execute(func(ctx context.Context) (any, error) { return function(ctx) })
	if err != nil {
		return result, err
	}
	err = call.decode(stored.Result, &result)
	return result, err
}

// All submits child jobs, suspends the job until each child has succeeded, failed or been canceled, and returns their
// results in order. If any child did not succeed, the error is a [*StepError]. See [Step] for the other errors.
func All[R any](ctx context.Context, name string, children ...Child[R]) ([]R, error) {
	call, err := beginStep(ctx, stepSpec{Name: name, Type: stepChildren, children: len(children)})
	if err != nil {
		return nil, err
	}
	results := make([]R, len(children))
	if len(children) == 0 {
		return results, nil
	}
	specs := make([]Spec, len(children))
	for index, child := range children {
		specs[index] = child.Spec
	}
	stored, err := call.awaitChildren(specs)
	if err != nil {
		return nil, err
	}
	for index, child := range stored.results {
		if err := call.decode(child.value, &results[index]); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// Child describes a child job for [All].
func (k Kind[A, R]) Child(args A, options ...Option) Child[R] {
	return Child[R]{Spec: k.Spec(args, options...)}
}

// Call is like [All], for a single child of this kind.
func (k Kind[A, R]) Call(ctx context.Context, step string, args A, options ...Option) (R, error) {
	results, err := All(ctx, step, k.Child(args, options...))
	if err != nil {
		var zero R
		return zero, err
	}
	return results[0], nil
}

// Sleep suspends the job for a duration, which starts when the step is first reached. See [Step] for the errors.
func Sleep(ctx context.Context, name string, duration time.Duration) error {
	call, err := beginStep(ctx, stepSpec{Name: name, Type: stepSleep, Ms: delayMillis(duration)})
	if err == nil {
		_, err = call.await()
	}
	return err
}

// WaitFor suspends the job until it has received a [Signal], and returns the signal's value. After a timeout, the error is
// a [*StepError]. See [Step] for the other errors.
func WaitFor[V any](ctx context.Context, name string, options WaitOptions) (V, error) {
	var value V
	spec := stepSpec{Name: name, Type: stepSignal, Signal: cmp.Or(options.Signal, name)}
	if options.Timeout != 0 {
		spec.TimeoutMs = delayMillis(options.Timeout)
	}
	call, err := beginStep(ctx, spec)
	if err != nil {
		return value, err
	}
	stored, err := call.await()
	if err != nil {
		return value, err
	}
	err = call.decode(stored.Result, &value)
	return value, err
}

func (e *StepError) Error() string {
	if e.TimedOut {
		return fmt.Sprintf("raftq: step %q timed out", e.Step)
	}
	failed := slices.DeleteFunc(slices.Clone(e.Children), func(child Result) bool { return child.Status == StatusSuccess })
	if len(failed) == 0 {
		return fmt.Sprintf("raftq: step %q failed: %s", e.Step, e.Message)
	}
	first := failed[0]
	return fmt.Sprintf("raftq: step %q failed: %d of %d children did not succeed, including job %d: %s",
		e.Step, len(failed), len(e.Children), first.JobID, cmp.Or(first.Message, first.Reason, string(first.Status)))
}

// decode fails the job if a stored value doesn't fit its type, because every retry would read the same value.
func (c *stepCall) decode(data json.RawMessage, target any) error {
	if err := decodeJSON(data, target); err != nil {
		return c.run.fail(Permanent(fmt.Errorf("cannot decode the result of step %q: %w", c.Name, err)))
	}
	return nil
}
