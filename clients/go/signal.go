package raftq

import (
	"cmp"
	"context"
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

// SendSignal sends a signal to a job. A finished job rejects a new signal with [ErrFinished].
func (c *Client) SendSignal(ctx context.Context, id int64, signal Signal) error {
	signal.Key = cmp.Or(signal.Key, randomHex(16))
	return c.Do(ctx, http.MethodPost, fmt.Sprintf("/v1/jobs/%d/signals", id), signal, nil)
}

// SendSignal sends a signal to the job. See [Client.SendSignal].
func (j *Job[R]) SendSignal(ctx context.Context, signal Signal) error {
	return j.client.SendSignal(ctx, j.ID, signal)
}
