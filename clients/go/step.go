package raftq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

var (
	// ErrSuspended is the error of a step after the job has decided to wait without a slot, to continue on another worker,
	// or to undo its steps. Return it from the handler. The handler then runs again from the top.
	ErrSuspended = errors.New("raftq: the job is suspended")
	// ErrStepTimedOut is the cause with which a function's context ends at its [StepTimeLimit]. It wraps
	// [context.DeadlineExceeded]. It also matches the [*StepError] of an expired time limit or [WaitFor] timeout.
	ErrStepTimedOut = fmt.Errorf("raftq: the step exceeded its time limit: %w", context.DeadlineExceeded)
)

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

// A StepOption configures a step in [StepWith], [AllWith], [StepCase] or [AllCase].
type StepOption func(*stepOptions)

type stepOptions struct {
	timeLimit time.Duration
	retries   *int
	undo      func(context.Context, *storedStep) error
}

// A Case describes one step of a [Race], and where to store the step's result if it wins. A nil target discards the result.
type Case struct {
	// step is a template, because a Case can be used in several runs.
	step   step
	decode func(*storedStep) error
}

// StepTimeLimit limits each run of the step's function. At the limit, the function's context ends, and the step fails with
// the reason "time" without waiting for the function.
func StepTimeLimit(limit time.Duration) StepOption {
	return func(o *stepOptions) { o.timeLimit = limit }
}

// StepRetries replaces the job's [Retries] during the step. A lost worker or an interruption also uses one of these
// retries, so a step with zero retries runs at most once.
func StepRetries(count int) StepOption { return func(o *stepOptions) { o.retries = &count } }

// Undo declares the function that undoes a step. After a cancellation, or after the handler has returned a [*StepError],
// the undos of all started steps run in reverse order, as durable steps.
//
// R is the step's result type, which is a slice for [AllWith]. The result is nil if the step has not succeeded, and may
// then have had all, part or none of its effect. If only some children have succeeded, the slice has zero values for the
// others. To tell them apart, let R be a slice of pointers.
func Undo[R any](function func(ctx context.Context, result *R) error) StepOption {
	return func(o *stepOptions) {
		o.undo = func(ctx context.Context, stored *storedStep) error {
			if stored.Status != stepSuccess && !stored.hasSuccessfulChild() {
				return function(ctx, nil)
			}
			result := new(R)
			if err := decodeJSON(stored.value(), result); err != nil {
				return Permanent(fmt.Errorf("cannot decode the step's result: %w", err))
			}
			return function(ctx, result)
		}
	}
}

// Changed reports whether the workflow takes the new path of a code change. It is false for a workflow that has already
// passed this point, and gives the same answer in every run. See [Step] for the errors.
func Changed(ctx context.Context, name string) (bool, error) {
	r, err := runOf(ctx, fmt.Sprintf("check the change %q", name))
	if err != nil {
		return false, err
	}
	answer, _ := r.changes.LoadOrStore(name, sync.OnceValues(func() (bool, error) { return r.decideChange(ctx, name) }))
	return answer.(func() (bool, error))()
}

// Step runs a function, stores its result under a name, and returns the result as decoded from JSON. In later runs of the
// handler, Step returns the stored outcome without calling the function. The context must come from the handler.
//
// While retries are left, an error ends the attempt. The last error, or a [Permanent] one, becomes a [*StepError]. If the
// handler cancels the context and the function then fails, the step is abandoned, and returns [context.Canceled] in every
// run. After any other error from a step, including [ErrSuspended], the handler should return. Further steps then run
// nothing, and the handler's outcome is ignored.
//
// A result that is not JSON of at most 2 MiB becomes a [*StepError] with the reason "invalid_result".
func Step[R any](ctx context.Context, name string, function func(ctx context.Context) (R, error)) (R, error) {
	return StepWith(ctx, name, function)
}

// StepWith is a [Step] with options.
func StepWith[R any](ctx context.Context, name string, function func(ctx context.Context) (R, error), options ...StepOption) (R, error) {
	var result R
	_, err := Race(ctx, StepCase(name, function, &result, options...))
	return result, err
}

// All submits child jobs, waits until each child has succeeded, failed or been canceled, and returns their results in
// order. If any child did not succeed, the error is a [*StepError]. See [Step] for the other errors.
func All[R any](ctx context.Context, name string, children ...Child[R]) ([]R, error) {
	return AllWith(ctx, name, children)
}

// AllWith is like [All], and accepts an [Undo].
func AllWith[R any](ctx context.Context, name string, children []Child[R], options ...StepOption) ([]R, error) {
	var results []R
	_, err := Race(ctx, AllCase(name, children, &results, options...))
	return results, err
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

// Sleep waits for a duration, which starts when the step is first reached. See [Step] for the errors.
func Sleep(ctx context.Context, name string, duration time.Duration) error {
	_, err := Race(ctx, SleepCase(name, duration))
	return err
}

// WaitFor waits until the job has received a [Signal], and returns the signal's value. After a timeout, the error is a
// [*StepError]. See [Step] for the other errors.
func WaitFor[V any](ctx context.Context, name string, options WaitOptions) (V, error) {
	var value V
	_, err := Race(ctx, WaitCase(name, options, &value))
	return value, err
}

// Race is the durable form of a select statement. It starts all cases, and returns the name of the step that has the first
// outcome. If that outcome is a failure, the name comes with a [*StepError]. The winner is the same in every run.
//
// The other steps are abandoned: their contexts are canceled, they never run again, they consume no signal, and their
// children are canceled. Race doesn't wait for their functions to return. See [Step] for the errors.
func Race(ctx context.Context, cases ...Case) (winner string, err error) {
	if len(cases) == 0 {
		return "", Permanent(newError(ErrInvalid, "cannot run a race without cases"))
	}
	r, err := runOf(ctx, fmt.Sprintf("run step %q", cases[0].step.Name))
	if err != nil {
		return "", err
	}

	steps := make([]*step, len(cases))
	for index, c := range cases {
		steps[index] = &c.step
	}

	s, stored, err := r.callSteps(ctx, steps)
	if s == nil {
		return "", err
	}
	if err == nil {
		if err = cases[slices.Index(steps, s)].decode(stored); err != nil {
			// Every retry would read the same value.
			err = r.fail(Permanent(fmt.Errorf("cannot decode the result of step %q: %w", s.Name, err)))
		}
	}
	return s.Name, err
}

// StepCase describes a [Step] for a [Race].
func StepCase[R any](name string, function func(ctx context.Context) (R, error), result *R, options ...StepOption) Case {
	c := newCase(stepSpec{Name: name, Type: stepRun}, result, options...)
	c.step.function = func(ctx context.Context) (any, error) { return function(ctx) }
	return c
}

// AllCase describes an [All] step with at least one child, for a [Race].
func AllCase[R any](name string, children []Child[R], results *[]R, options ...StepOption) Case {
	c := newCase(stepSpec{Name: name, Type: stepChildren}, results, options...)
	for _, child := range children {
		c.step.children = append(c.step.children, child.Spec)
	}
	c.step.Digest = digestOf(c.step.children)
	return c
}

// SleepCase describes a [Sleep] for a [Race].
func SleepCase(name string, duration time.Duration) Case {
	return newCase[any](stepSpec{Name: name, Type: stepSleep, Ms: delayMillis(duration)}, nil)
}

// WaitCase describes a [WaitFor] step for a [Race].
func WaitCase[V any](name string, options WaitOptions, value *V) Case {
	spec := stepSpec{Name: name, Type: stepSignal, Signal: cmp.Or(options.Signal, name)}
	if options.Timeout != 0 {
		spec.TimeoutMs = delayMillis(options.Timeout)
	}
	return newCase(spec, value)
}

func newCase[T any](spec stepSpec, target *T, options ...StepOption) Case {
	c := Case{step: step{stepSpec: spec}, decode: decodeInto(target)}
	for _, option := range options {
		option(&c.step.stepOptions)
	}
	return c
}

func decodeInto[T any](target *T) func(*storedStep) error {
	return func(stored *storedStep) error {
		if target == nil {
			return nil
		}
		return decodeResult(stored.value(), target)
	}
}
