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

type signalResponse struct {
	ID      int64
	Created bool
	State   State
	// Job replaces ID in the response to a signal by ID.
	Job struct{ ID int64 }
}

// SendSignal sends a signal to a job, or to the successor that has its mailbox. A finished job without a successor rejects a
// new signal with [ErrFinished]. A failed job stores the signal for its retry, and the client logs a warning.
func (c *Client) SendSignal(ctx context.Context, id int64, signal Signal) error {
	signal, err := signal.prepare()
	if err != nil {
		return err
	}
	_, err = c.postSignal(ctx, fmt.Sprintf("/v1/jobs/%d/signals", id), signal)
	return err
}

// SendSignal sends a signal to the job. See [Client.SendSignal].
func (j *Job[R]) SendSignal(ctx context.Context, signal Signal) error {
	return j.client.SendSignal(ctx, j.ID, signal)
}

// SignalUnique sends a signal to the unfinished job that has a [Unique] key. If there is none, it submits job under that key
// and signals it in one step, or returns [ErrNotFound] if job is nil. The result tells which job received the signal,
// whether it existed, and its state.
func (c *Client) SignalUnique(ctx context.Context, unique string, signal Signal, job *Spec) (SubmitResult, error) {
	signal, err := signal.prepare()
	if err != nil {
		return SubmitResult{}, err
	}

	body := uniqueSignal{Signal: signal, Unique: unique}
	if job == nil {
		return c.sendUniqueSignal(ctx, body)
	}

	var result SubmitResult
	_, err = c.runMiddleware(ctx, Batch{Jobs: []Spec{*job}}, func(ctx context.Context, batch *Batch) ([]SubmitResult, error) {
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

// prepare returns the signal with a key and an encoded value.
func (s Signal) prepare() (Signal, error) {
	value, err := encodeValue(s.Value)
	if err != nil {
		return s, newError(ErrInvalid, "cannot encode the value of signal %q: %w", s.Name, err)
	}
	return Signal{Name: s.Name, Value: value, Key: cmp.Or(s.Key, randomHex(16))}, nil
}

func (c *Client) sendUniqueSignal(ctx context.Context, body uniqueSignal) (SubmitResult, error) {
	response, err := c.postSignal(ctx, "/v1/signals", body)
	if err != nil {
		return SubmitResult{}, err
	}
	outcome := OutcomeExisting
	if response.Created {
		outcome = OutcomeCreated
	}
	return SubmitResult{ID: response.ID, Existed: !response.Created, Outcome: outcome, State: response.State}, nil
}

func (c *Client) postSignal(ctx context.Context, path string, body any) (signalResponse, error) {
	var response signalResponse
	if err := checkSubmission(ctx, "send a signal"); err != nil {
		return response, err
	}
	err := c.Do(ctx, http.MethodPost, path, body, &response)
	if err == nil && response.State == StateFailed {
		recipient := cmp.Or(response.ID, response.Job.ID)
		c.transport.logger.Warn("raftq: the signal's recipient has failed, and reads the signal only after a retry", "job", recipient)
	}
	return response, err
}
