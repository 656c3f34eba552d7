package raftq

import (
	"cmp"
	"fmt"
	"slices"
)

// An ErrorCode is the stable identifier of an [Error]. Each code is also a target for [errors.Is]:
//
//	if errors.Is(err, raftq.ErrQueueFull) { ... }
//
// Later servers can return codes that are not listed here.
type ErrorCode string

// The error codes. The HTTP API reference describes the codes that come from the server.
const (
	// ErrOutcomeUnknown means that a write might or might not have been applied.
	ErrOutcomeUnknown ErrorCode = "outcome_unknown"
	// ErrUnreachable means that no node accepted a connection or presented a trusted certificate.
	ErrUnreachable ErrorCode = "unreachable"
	// ErrUnexpectedResponse means that the response did not come from raftq, but for example from a proxy.
	ErrUnexpectedResponse ErrorCode = "unexpected_response"
	// ErrNoOutbox means that the database has no table raftq_outbox, which `raftq relay` creates.
	ErrNoOutbox ErrorCode = "no_outbox"

	ErrAborted       ErrorCode = "aborted"
	ErrBusy          ErrorCode = "busy"
	ErrCanceling     ErrorCode = "canceling"
	ErrConflict      ErrorCode = "conflict"
	ErrDrained       ErrorCode = "drained"
	ErrFinished      ErrorCode = "finished"
	ErrForbidden     ErrorCode = "forbidden"
	ErrInternal      ErrorCode = "internal"
	ErrInvalid       ErrorCode = "invalid"
	ErrKeyExpired    ErrorCode = "key_expired"
	ErrNoLeader      ErrorCode = "no_leader"
	ErrNoSpace       ErrorCode = "no_space"
	ErrNotCancelable ErrorCode = "not_cancelable"
	ErrNotFound      ErrorCode = "not_found"
	ErrQueueFull     ErrorCode = "queue_full"
	ErrTimeout       ErrorCode = "timeout"
	ErrTLSRequired   ErrorCode = "tls_required"
	ErrTooLarge      ErrorCode = "too_large"
	ErrUnauthorized  ErrorCode = "unauthorized"
	ErrUnavailable   ErrorCode = "unavailable"

	errClaimed    ErrorCode = "claimed"
	errNotClaimed ErrorCode = "not_claimed"
	errNotFinal   ErrorCode = "not_final"
	errNotLeader  ErrorCode = "not_leader"
	errStaleLease ErrorCode = "stale_lease"
)

func (c ErrorCode) Error() string { return string(c) }

// An Error describes a failed call. A write that fails with any code other than [ErrOutcomeUnknown] was not applied.
type Error struct {
	Code    ErrorCode      `json:"code"`
	Message string         `json:"message"`
	Details map[string]any `json:"details"`
	// IdempotencyKey is the key of the write, if the code is [ErrOutcomeUnknown].
	IdempotencyKey string `json:"-"`

	causes []error
}

func (e *Error) Error() string { return fmt.Sprintf("raftq: %s (%s)", e.Message, e.Code) }

// Is reports whether target is the error's code.
func (e *Error) Is(target error) bool { return target == error(e.Code) }

// Unwrap returns the underlying network and context errors.
func (e *Error) Unwrap() []error { return e.causes }

// A JobError reports that an awaited job did not succeed.
type JobError struct {
	JobID int64
	// State is [StateFailed], [StateCanceled] or [StateOnHold], or [StateWaiting] if the job needs a job that has failed
	// or is on hold. For a [Result], it can be any unfinished state.
	State  State
	Status Status
	// Reason is a short identifier such as "error", "panic", "time" or "lost_contact".
	Reason string
	// Message is the error text of the last attempt.
	Message string
	// Summary is that error on one line.
	Summary string
}

func (e *JobError) Error() string {
	text := fmt.Sprintf("raftq: job %d did not succeed (%s)", e.JobID, e.State)
	if cause := cmp.Or(e.Summary, e.Message, e.Reason); cause != "" {
		return text + ": " + cause
	}
	return text
}

func newError(code ErrorCode, format string, args ...any) *Error {
	formatted := fmt.Errorf(format, args...)
	return &Error{Code: code, Message: formatted.Error(), causes: []error{formatted}}
}

// hasCode looks only at err itself, because a cause can have a different code.
func hasCode(err error, codes ...ErrorCode) bool {
	failure, ok := err.(*Error)
	return ok && slices.Contains(codes, failure.Code)
}

// isStored reports whether the cluster stores this error under the idempotency key. Receiving such an error on a retry
// proves that no earlier try succeeded.
func (e *Error) isStored() bool {
	if e.Code == ErrNotFound {
		return len(e.Details) > 0
	}
	return hasCode(e, ErrConflict, errStaleLease, errNotClaimed, errClaimed, ErrNotCancelable, ErrCanceling, ErrFinished,
		errNotFinal, ErrAborted, ErrQueueFull, ErrDrained)
}
