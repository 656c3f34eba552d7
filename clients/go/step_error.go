package raftq

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// A StepError is the stored failure of a step, and is the same in every run. The original error value is not stored. A
// handler that returns a StepError, even wrapped, fails the job without a retry, and starts its [Undo] functions.
type StepError struct {
	Step string
	// Message is the error text of a [Step], on one line.
	Message string
	// Type is the name of the original error's type, such as "net.OpError", or "error" for a plain error.
	Type string
	// Reason comes from [WithReason], and is otherwise "error", "panic", "time" or "invalid_result". In a final run, it
	// tells what ended the job's attempts, such as "time" or "lost_contact".
	Reason string
	// Data is the JSON from [WithReason], or nil.
	Data json.RawMessage
	// TimedOut means that no signal arrived within the timeout of [WaitFor].
	TimedOut bool
	// Children has the outcome of every child of [All] or [Kind.Call], in input order.
	Children []Result

	original error
}

type detailedError struct {
	err    error
	reason string
	data   any
}

// WithReason attaches a short identifier and optional data to the error of a [Step]'s function. The handler finds both in
// the [*StepError]. The data can have up to 64 KiB of JSON. WithReason returns nil if err is nil.
func WithReason(err error, reason string, data any) error {
	if err == nil {
		return nil
	}
	return &detailedError{err: err, reason: reason, data: data}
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
		e.Step, len(failed), len(e.Children), first.JobID, cmp.Or(first.Summary, first.Message, first.Reason, string(first.Status)))
}

// Is matches [ErrStepTimedOut].
func (e *StepError) Is(target error) bool {
	return target == ErrStepTimedOut && (e.TimedOut || e.Reason == reasonTime)
}

// Unwrap gives [Middleware] the function's own error, if the step has failed in this run. Inside the handler, it returns nil.
func (e *StepError) Unwrap() error { return e.original }

func newStepError(stored *storedStep) *StepError {
	message := stored.Error
	if stored.ErrorType != "" && stored.ErrorType != plainErrorType {
		message = strings.TrimPrefix(message, stored.ErrorType+": ")
	}

	// A step that its children have not decided lists them only for its undo.
	var children []Result
	if stored.Status == stepFailure && stored.Error == "" {
		children = slices.Clone(stored.results)
	}
	return &StepError{
		Step: stored.Name, Message: message, Type: stored.ErrorType, Reason: stored.Reason, Data: slices.Clone(stored.Data),
		TimedOut: stored.Status == stepTimeout, Children: children,
	}
}

func (e *detailedError) Error() string { return e.err.Error() }
func (e *detailedError) Unwrap() error { return e.err }
