package raftq

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"time"
)

// maxOutboxPolls bounds the connections, because a request can name only one row.
const maxOutboxPolls = 32

var uuidPattern = regexp.MustCompile(`^(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// An OutboxJob is a handle for a job in the outbox, with the result type R. The job exists only after the commit, so wait
// for it outside the transaction.
type OutboxJob[R any] struct {
	// ID is the row's UUID, from which [Kind.OutboxJob] restores the handle.
	ID string

	client *Client
}

// OutboxJob returns the handle that has this ID, without contacting the cluster.
func (k Kind[A, R]) OutboxJob(client *Client, id string) *OutboxJob[R] {
	return &OutboxJob[R]{ID: id, client: client}
}

// OutboxJob is the untyped form of [Kind.OutboxJob].
func (c *Client) OutboxJob(id string) *OutboxJob[json.RawMessage] {
	return &OutboxJob[json.RawMessage]{ID: id, client: c}
}

// Job blocks until the relay has submitted the job, and returns its handle or the cluster's rejection. Only ctx limits the
// wait, and a job that was rolled back never arrives.
func (j *OutboxJob[R]) Job(ctx context.Context) (*Job[R], error) {
	if !uuidPattern.MatchString(j.ID) {
		return nil, newError(ErrInvalid, "cannot find outbox row %q: expected the ID of a handle from SubmitTx", j.ID)
	}
	for {
		id, err := j.client.pollOutbox(ctx, j.ID)
		switch {
		case id != 0:
			return &Job[R]{ID: id, client: j.client}, nil
		case ctx.Err() != nil:
			return nil, fmt.Errorf("raftq: cannot wait any longer for outbox row %s: %w", j.ID, ctx.Err())
		case err != nil:
			return nil, err
		}
	}
}

// Wait calls [OutboxJob.Job], and then [Job.Wait].
func (j *OutboxJob[R]) Wait(ctx context.Context) (result R, err error) {
	job, err := j.Job(ctx)
	if err != nil {
		return result, err
	}
	return job.Wait(ctx)
}

// pollOutbox returns 0 if the row has not arrived.
func (c *Client) pollOutbox(ctx context.Context, id string) (int64, error) {
	select {
	case c.outboxPolls <- struct{}{}:
		defer func() { <-c.outboxPolls }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}

	// Half of the connections rotate, so that rows that never arrive don't delay the others.
	duration := longPollDuration
	if len(c.outboxPolls) > maxOutboxPolls/2 {
		duration = rotationPeriod
	}

	var arrival struct {
		Job   int64
		Error *Error
	}
	path, sentAt := fmt.Sprintf("/v1/outbox/%s?wait_ms=%d", id, duration.Milliseconds()), time.Now()
	if err := c.transport.do(ctx, request{method: http.MethodGet, path: path, longPoll: duration, persistent: true}, &arrival); err != nil {
		return 0, err
	}
	if arrival.Error != nil {
		return 0, arrival.Error
	}
	if arrival.Job == 0 {
		// A node that is shutting down responds without waiting.
		sleep(ctx, rotationPeriod-time.Since(sentAt))
	}
	return arrival.Job, nil
}
