package raftq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"time"
)

// maxDelay is the longest delay that the cluster accepts.
const maxDelay = 3660 * 24 * time.Hour

// The reasons of failures that the client tells apart.
const (
	reasonTime          = "time"
	reasonInvalidStep   = "invalid_step"
	reasonInvalidResult = "invalid_result"
)

// The causes of a release.
const (
	releaseUnstarted   = "unstarted"
	releaseSnoozed     = "snoozed"
	releaseInterrupted = "interrupted"
)

// The causes with which a handler's context is canceled. Use [context.Cause] to tell them apart.
var (
	// ErrJobCanceled means that a user canceled the job.
	ErrJobCanceled = errors.New("raftq: the job was canceled")
	// ErrJobTimedOut means that the job has exceeded its [TimeLimit]. It wraps [context.DeadlineExceeded]. The attempt fails
	// with the reason "time", even if the handler returns a result.
	ErrJobTimedOut = fmt.Errorf("raftq: the job exceeded its time limit: %w", context.DeadlineExceeded)
	// ErrLeaseLost means that another worker might already run the job. A result still counts if the cluster has kept the
	// lease, as it does during an outage.
	ErrLeaseLost = errors.New("raftq: the job's lease was lost")
	// ErrWorkerStopped means that the grace period of a shutdown has expired. The job is requeued without using a retry,
	// unless it is [AtMostOnce]. That also applies if the handler returns a result.
	ErrWorkerStopped = errors.New("raftq: the worker is stopping")
)

// A PermanentError fails a job without using its remaining retries. See [Permanent].
type PermanentError struct{ Err error }

// A RetryError fails an attempt and sets the delay before the retry. See [RetryAfter].
type RetryError struct {
	Delay time.Duration
	Err   error
}

// A SnoozeError postpones a job. See [Snooze].
type SnoozeError struct {
	Delay time.Duration
	limit *delayLimit
}

// A PanicError is the error that middleware receives after a handler panics.
type PanicError struct {
	Value any
	Stack []byte
}

// Permanent marks an error that a retry can't fix. Permanent returns nil if err is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &PermanentError{Err: err}
}

// RetryAfter marks an error whose retry should follow this delay instead of the job's [Backoff]. Unlike [Snooze], the failure
// uses a retry. RetryAfter returns nil if err is nil.
func RetryAfter(delay time.Duration, err error) error {
	if err == nil {
		return nil
	}
	return &RetryError{Delay: delay, Err: err}
}

// Snooze returns an error that makes the job run again after the delay, without using a retry.
func Snooze(delay time.Duration) error { return &SnoozeError{Delay: delay} }

// SnoozeLimit is like [Snooze], but also keeps every worker from starting jobs of one of the job's limit groups during the
// delay, for example after an HTTP 429. An empty name selects all of the job's limit groups. If the cluster cannot delay the
// group, only this job is snoozed.
func SnoozeLimit(group string, delay time.Duration) error {
	return &SnoozeError{Delay: delay, limit: &delayLimit{Name: group, DelayMs: *delayMillis(delay)}}
}

func (e *PermanentError) Error() string { return e.Err.Error() }
func (e *PermanentError) Unwrap() error { return e.Err }
func (e *RetryError) Error() string     { return e.Err.Error() }
func (e *RetryError) Unwrap() error     { return e.Err }
func (e *SnoozeError) Error() string    { return fmt.Sprintf("raftq: the job is snoozed for %s", e.Delay) }
func (e *PanicError) Error() string     { return fmt.Sprintf("panic: %v\n\n%s", e.Value, e.Stack) }

// A leaseCall is one item of POST /v1/leases.
type leaseCall struct {
	Job    int64  `json:"job"`
	Lease  int64  `json:"lease"`
	Action string `json:"do"`

	taskUpdates
	LogSequence int64 `json:"log_seq,omitempty"`

	Cause      string          `json:"cause,omitempty"`
	Outcome    string          `json:"outcome,omitempty"`
	Result     json.RawMessage `json:"result,omitempty"`
	FailReason string          `json:"fail_reason,omitempty"`
	Error      string          `json:"error,omitempty"`
	Summary    string          `json:"summary,omitempty"`
	Retryable  *bool           `json:"retryable,omitempty"`
	DelayMs    *int64          `json:"delay_ms,omitempty"`
	DelayLimit *delayLimit     `json:"delay_limit,omitempty"`

	Steps       []stepSpec `json:"steps,omitempty"`
	FailedSteps []string   `json:"failed_steps,omitempty"`
	workflowFields
}

type delayLimit struct {
	Name    string `json:"name,omitempty"`
	DelayMs int64  `json:"delay_ms"`
}

// runHandler sends exactly one outcome, whatever the application's code does. That code includes middleware, and the
// MarshalJSON and Error methods of the returned values.
func runHandler(ctx context.Context, handler HandlerFunc, task *RawTask, outcomes chan<- leaseCall) {
	outcome := failureCall("panic", errors.New("the handler called runtime.Goexit"))
	defer func() {
		if value := recover(); value != nil {
			outcome = failureCall("panic", &PanicError{Value: value, Stack: debug.Stack()})
		}
		outcomes <- outcome
	}()
	result, err := handler(context.WithValue(ctx, runningJobKey{}, task), task)
	outcome = handlerOutcome(ctx, result, err)
}

func handlerOutcome(ctx context.Context, result any, err error) leaseCall {
	if err == nil {
		err = interruptionOf(ctx)
	}
	if err != nil && hasTimedOut(ctx) {
		return timeoutCall(ctx, err)
	}
	return outcomeCall(ctx, result, err)
}

// interruptionOf returns the cause that invalidates a result, if any. Code that returns after a shutdown or a time limit might
// have ignored the context's error, and skipped the rest of its work.
func interruptionOf(ctx context.Context) error {
	if hasTimedOut(ctx) || context.Cause(ctx) == ErrWorkerStopped {
		return context.Cause(ctx)
	}
	return nil
}

// hasTimedOut also looks at the clock, because a library that copies the deadline can fail just before the context ends.
func hasTimedOut(ctx context.Context) bool {
	if deadline, found := ctx.Deadline(); found && !time.Now().Before(deadline) {
		<-ctx.Done()
	}
	return context.Cause(ctx) == ErrJobTimedOut
}

// recoverPanics is the innermost middleware, so that the application's middleware sees a panic as an error.
func recoverPanics(next HandlerFunc) HandlerFunc {
	return func(ctx context.Context, task *RawTask) (result any, err error) {
		defer func() {
			if value := recover(); value != nil {
				err = &PanicError{Value: value, Stack: debug.Stack()}
			}
		}()
		return next(ctx, task)
	}
}

func outcomeCall(ctx context.Context, result any, err error) leaseCall {
	var snooze *SnoozeError
	var panicked *PanicError
	var retry *RetryError
	var stepErr *StepError

	switch {
	case err == nil:
		encoded, err := encodeValue(result)
		if err != nil {
			return permanentFailureCall(fmt.Errorf("cannot encode the result: %w", err))
		}
		return leaseCall{Action: "finish", Outcome: "success", Result: encoded}
	case isPermanent(ctx, err):
		call := permanentFailureCall(err)
		call.StepFailed = errors.As(err, &stepErr)
		if call.StepFailed && stepErr.Reason == reasonTime {
			call.FailReason = reasonTime
		}
		return call
	case errors.As(err, &snooze):
		return leaseCall{Action: "release", Cause: releaseSnoozed, DelayMs: delayMillis(snooze.Delay), DelayLimit: snooze.limit}
	case errors.As(err, &panicked):
		return failureCall("panic", err)
	case ctx.Err() != nil:
		// Many libraries don't wrap the context's error, so any error after the signal counts as an interruption.
		return leaseCall{Action: "release", Cause: releaseInterrupted}
	case errors.As(err, &retry):
		call := failureCall("error", err)
		call.DelayMs = delayMillis(retry.Delay)
		return call
	default:
		return failureCall("error", err)
	}
}

func timeoutCall(ctx context.Context, err error) leaseCall {
	call := failureCall(reasonTime, err)
	if !errors.Is(err, ErrJobTimedOut) {
		call = failureCall(reasonTime, fmt.Errorf("the job exceeded its time limit: %w", err))
	}
	if isPermanent(ctx, err) {
		call.Retryable = new(bool)
	}
	return call
}

// isPermanent excludes the context's own error, which a handler can wrap by accident.
func isPermanent(ctx context.Context, err error) bool {
	isMarked := errors.As(err, new(*PermanentError)) || errors.As(err, new(*StepError))
	return isMarked && !errors.Is(err, ctx.Err()) && !errors.Is(err, context.Cause(ctx))
}

// delayMillis returns a pointer, because a delay of zero overrides the backoff and an absent delay doesn't.
func delayMillis(delay time.Duration) *int64 {
	millis := toMillis(min(max(delay, 0), maxDelay))
	return &millis
}

func failureCall(reason string, err error) leaseCall {
	return leaseCall{Action: "finish", Outcome: "failure", FailReason: reason, Error: truncateText(err.Error()), Summary: summarize(err)}
}

func permanentFailureCall(err error) leaseCall {
	call := failureCall("error", err)
	call.Retryable = new(bool)
	return call
}
