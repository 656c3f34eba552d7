package raftq

import (
	"cmp"
	"context"
	"fmt"
	"slices"
)

const defaultQueue = "default"

// NoResult is the result type of a job that returns nothing. A handler returns nil as its NoResult.
type NoResult = *struct{}

// A Kind is a job type with the payload type A and the result type R. Both types are encoded with encoding/json and have
// no envelope, so a client in any language can submit or run the same kind.
type Kind[A, R any] struct {
	name     string
	defaults []Option
}

// NewKind declares a job type, typically in a package-level variable. The defaults apply to every job of this kind.
func NewKind[A, R any](name string, defaults ...Option) Kind[A, R] {
	return Kind[A, R]{name: name, defaults: slices.Clone(defaults)}
}

// Name returns the name under which raftq stores jobs of this kind.
func (k Kind[A, R]) Name() string { return k.name }

// Spec describes a job without submitting it, for a [Batch] or a [Schedule]. It copies args, so the caller can reuse them.
func (k Kind[A, R]) Spec(args A, options ...Option) Spec { return k.spec(snapshot(args), options) }

func (k Kind[A, R]) spec(args any, options []Option) Spec {
	spec := Spec{Kind: k.name, Args: args}
	for _, option := range slices.Concat(k.defaults, options) {
		option(&spec)
	}
	return spec
}

// Submit creates a job, and returns after a majority of the nodes has stored the job. See [Client.Submit].
func (k Kind[A, R]) Submit(ctx context.Context, client *Client, args A, options ...Option) (*Job[R], error) {
	result, err := client.Submit(ctx, k.spec(args, options))
	if err != nil {
		return nil, err
	}
	return &Job[R]{ID: result.ID, Existed: result.Existed, Outcome: result.Outcome, client: client}, nil
}

// Job returns a handle for an existing job of this kind, without contacting the cluster.
func (k Kind[A, R]) Job(client *Client, id int64) *Job[R] {
	return &Job[R]{ID: id, client: client}
}

// Handle registers the function that runs jobs of this kind. Register all handlers before [Worker.Run]. Handle panics if
// the worker already has a handler for this kind.
//
// An error or a panic fails the attempt, and raftq retries the job if it has retries left. See also [Permanent] and
// [Snooze]. The context ends with the cause [ErrJobCanceled], [ErrLeaseLost] or [ErrWorkerStopped].
func (k Kind[A, R]) Handle(worker *Worker, handler func(ctx context.Context, task *Task[A]) (R, error)) {
	queue := cmp.Or(k.spec(nil, nil).Queue, defaultQueue)
	worker.register(k.name, queue, func(ctx context.Context, raw *RawTask) (any, error) {
		task := &Task[A]{RawTask: raw}
		if err := decodeJSON(raw.RawArgs, &task.Args); err != nil {
			return nil, Permanent(fmt.Errorf("cannot decode the payload as %T: %w", task.Args, err))
		}
		return handler(ctx, task)
	})
}
