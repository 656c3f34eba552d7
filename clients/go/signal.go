package raftq

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// A Signal is a message for a job's [WaitFor] step. The job stores a signal that arrives before its wait.
type Signal struct {
	Name string `json:"name"`
	// Value is encoded with encoding/json.
	Value any `json:"value"`
	// Key identifies the signal, and a job accepts only the first signal with each key. The default is a random key.
	Key string `json:"key"`
}

type uniqueSignal struct {
	Signal
	Unique string          `json:"unique"`
	Job    json.RawMessage `json:"job,omitempty"`
}

// SendSignal sends a signal to a job. A finished job rejects a new signal with [ErrFinished].
func (c *Client) SendSignal(ctx context.Context, id int64, signal Signal) error {
	signal.Key = cmp.Or(signal.Key, randomHex(16))
	return c.Do(ctx, http.MethodPost, fmt.Sprintf("/v1/jobs/%d/signals", id), signal, nil)
}

// SendSignal sends a signal to the job. See [Client.SendSignal].
func (j *Job[R]) SendSignal(ctx context.Context, signal Signal) error {
	return j.client.SendSignal(ctx, j.ID, signal)
}

// SignalUnique sends a signal to the unfinished job that has a [Unique] key. If there is none, it submits job under that key
// and signals it in one step, or returns [ErrNotFound] if job is nil. The result tells which job received the signal, and
// whether it existed. SignalUnique needs feature level 13.
func (c *Client) SignalUnique(ctx context.Context, unique string, signal Signal, job *Spec) (SubmitResult, error) {
	body := uniqueSignal{Signal: signal, Unique: unique}
	body.Key = cmp.Or(body.Key, randomHex(16))
	if job == nil {
		return c.sendUniqueSignal(ctx, body)
	}
	var result SubmitResult
	_, err := c.runMiddleware(ctx, Batch{Jobs: []Spec{*job}}, func(ctx context.Context, batch *Batch) ([]SubmitResult, error) {
		if len(batch.Jobs) != 1 {
			return nil, newError(ErrInvalid, "cannot submit the job of a signal: middleware changed the number of jobs")
		}
		var err error
		if body.Job, err = encodeSpec(batch.Jobs[0]); err != nil {
			return nil, err
		}
		if result, err = c.sendUniqueSignal(ctx, body); err != nil {
			return nil, err
		}
		return []SubmitResult{result}, nil
	})
	return result, err
}

func (c *Client) sendUniqueSignal(ctx context.Context, body uniqueSignal) (SubmitResult, error) {
	var response struct {
		ID      int64
		Created bool
	}
	if err := c.Do(ctx, http.MethodPost, "/v1/signals", body, &response); err != nil {
		return SubmitResult{}, err
	}
	return c.toSubmitResult(itemResult{ID: response.ID, Existed: !response.Created}), nil
}
