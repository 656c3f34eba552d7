package raftq

import (
	"context"
	"errors"
	"reflect"
	"runtime"
)

// A callerKind tells from where a step is called. A context can't tell, because goroutines and closures share it.
type callerKind int

const (
	callerHandler callerKind = iota
	// callerBranch is any goroutine that the application has started. Go offers no way to tell two of them apart.
	callerBranch
	callerStep
)

// callerByFunction has this package's functions that call the application's code.
var callerByFunction = map[string]callerKind{
	functionName((*workflowRun).callHandler): callerHandler,
	functionName((*step).callFunction):       callerStep,
}

func functionName(function any) string {
	return runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name()
}

func currentCaller() callerKind {
	counters := make([]uintptr, 32)
	count := runtime.Callers(2, counters)
	for count == len(counters) {
		counters = make([]uintptr, 4*count)
		count = runtime.Callers(2, counters)
	}

	frames := runtime.CallersFrames(counters[:count])
	for {
		frame, hasMore := frames.Next()
		if kind, found := callerByFunction[frame.Function]; found {
			return kind
		}
		if !hasMore {
			return callerBranch
		}
	}
}

// observeHandler wraps a handler inside its middleware, whose goroutines and contexts are not the handler's.
func observeHandler(next HandlerFunc) HandlerFunc {
	return func(ctx context.Context, task *RawTask) (any, error) {
		if r, found := ctx.Value(workflowRunKey{}).(*workflowRun); found {
			return r.callHandler(ctx, next, task)
		}
		return next(ctx, task)
	}
}

func (r *workflowRun) callHandler(ctx context.Context, handler HandlerFunc, task *RawTask) (any, error) {
	r.update(func() { r.handlerScope = ctx })
	result, err := handler(context.WithValue(ctx, handlerRunKey{}, r), task)

	// Only middleware gets the original error. The handler must not depend on something that is unavailable in a replay.
	var failure *StepError
	if errors.As(err, &failure) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if s := r.steps[failure.Step]; s != nil {
			failure.original = s.result.err
		}
	}
	return result, err
}

func (s *step) callFunction(ctx context.Context, _ *RawTask) (any, error) { return s.function(ctx) }
