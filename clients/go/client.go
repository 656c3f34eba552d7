package raftq

import (
	"context"
	"net/http"
	"slices"
	"strings"
)

// A Client talks to one raftq cluster with one set of credentials. A Client is safe for concurrent use. Share one Client
// across the application, because only the submissions of the same Client are merged.
type Client struct {
	transport  *transport
	submits    *batcher
	jobSubmits jobBatchers
	waiter     *jobWaiter
	middleware []SubmitMiddleware
	// outboxPolls has an element for each open poll.
	outboxPolls chan struct{}
}

// NewClient validates the configuration and returns a client. The first call opens the first connection.
func NewClient(config Config) (*Client, error) {
	if config.Timeout < 0 {
		return nil, newError(ErrInvalid, "cannot create a client: Timeout is negative; use 0 for the default")
	}
	transport, err := newTransport(config.withDefaults())
	if err != nil {
		return nil, err
	}
	return &Client{
		transport:   transport,
		submits:     newSubmitBatcher(transport, ""),
		waiter:      &jobWaiter{transport: transport},
		middleware:  slices.Clone(config.Middleware),
		outboxPolls: make(chan struct{}, maxOutboxPolls),
	}, nil
}

// Close closes idle connections. Pending calls are not affected.
func (c *Client) Close() { c.transport.closeIdleConnections() }

// Do calls any JSON route of the HTTP API, with the same leader discovery, retries and idempotency keys as the typed
// methods. The path includes the query string. Both body and result can be nil. A long poll's waiting time is added to
// [Config.Timeout]. Do doesn't support streams.
func (c *Client) Do(ctx context.Context, method, path string, body, result any) error {
	if !strings.HasPrefix(path, "/") {
		return newError(ErrInvalid, "cannot call %q: expected a path such as /v1/queues", path)
	}

	r := request{method: strings.ToUpper(method), path: path}
	if r.method == http.MethodGet || path == "/v1/jobs/bulk" {
		// In a run of a schedule, a group's name means that run's batch.
		r.parentJob = runningJob(ctx)
	}
	if body != nil {
		var err error
		if r.body, err = encodeJSON(body); err != nil {
			return newError(ErrInvalid, "cannot encode the request body: %w", err)
		}
	}

	r.longPoll = requestedWait(path, r.body)
	ctx, cancel := context.WithTimeout(ctx, c.transport.timeout+r.longPoll)
	defer cancel()
	return c.transport.do(ctx, r, result)
}

// post calls an action route that takes no parameters.
func (c *Client) post(ctx context.Context, path string, result any) error {
	return c.Do(ctx, http.MethodPost, path, struct{}{}, result)
}
