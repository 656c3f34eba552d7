package raftq

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"time"
)

const (
	// longPollDuration also bounds how long a frozen node can delay a claim or a result.
	longPollDuration = 10 * time.Second
	logPageSize      = 1000
)

// A State is what is happening to a job. The CLI and the web UI show the same states.
type State string

// The states of a job.
const (
	StateWaiting   State = "waiting"   // Waits for a worker or for other jobs, or is suspended.
	StateScheduled State = "scheduled" // Waits for its start time, or was snoozed.
	StateRetrying  State = "retrying"  // Has failed an attempt, and waits for the next one.
	StateRunning   State = "running"   // Is held by a worker.
	StateSucceeded State = "succeeded" // Has succeeded.
	StateFailed    State = "failed"    // Has failed with no retries left.
	StateOnHold    State = "on_hold"   // Was set aside.
	StateCanceled  State = "canceled"  // Was canceled.
)

// A Status is the stage of a job in the queue. Prefer [State], which tells a failure from a hold.
type Status string

// The statuses of a job.
const (
	StatusQueued    Status = "queued"    // Waits for a worker.
	StatusDelayed   Status = "delayed"   // Waits for its start time or a retry.
	StatusBlocked   Status = "blocked"   // Waits for other jobs, or is suspended.
	StatusReserved  Status = "reserved"  // Is claimed, but not started.
	StatusRunning   Status = "running"   // Runs on a worker.
	StatusCanceling Status = "canceling" // Runs, but was told to stop.
	StatusBuried    Status = "buried"    // Has failed or is on hold.
	StatusSuccess   Status = "success"   // Has succeeded.
	StatusError     Status = "error"     // Has finished with a failure.
	StatusCanceled  Status = "canceled"  // Was canceled.
)

// usualState returns the state of a record that has only a status.
func (s Status) usualState() State {
	switch s {
	case StatusQueued, StatusBlocked:
		return StateWaiting
	case StatusDelayed:
		return StateScheduled
	case StatusReserved, StatusCanceling:
		return StateRunning
	case StatusSuccess:
		return StateSucceeded
	case StatusBuried, StatusError:
		return StateFailed
	}
	return State(s)
}

// A Job is a handle for a submitted job with the result type R.
type Job[R any] struct {
	ID int64
	// Existed means that the submission matched an earlier job with the same [Unique] key.
	Existed bool
	// Outcome is empty for a handle that does not come from a submission.
	Outcome SubmitOutcome

	client *Client
}

// JobInfo is a snapshot of a job.
type JobInfo struct {
	ID       int64
	Kind     string
	Queue    string
	Name     string
	Status   Status
	Attempts int
	Meta     map[string]any
	Args     json.RawMessage
	Progress json.RawMessage
	Result   json.RawMessage
	State    State
	// Title is one line, such as mail(to="ann").
	Title string
	// Index and Params are nil unless the job belongs to a sweep.
	Index  *int64
	Params json.RawMessage
	// FailReason, Error and its one-line Summary describe the latest failure.
	FailReason string
	Error      string
	Summary    string
	// A time is zero if the event has not happened.
	SubmittedAt, StartedAt, FinishedAt time.Time
}

// A LogLine is a line that a handler wrote with [RawTask.Logf].
type LogLine struct {
	Time time.Time
	Text string
}

// Wait blocks until the job succeeds and returns the result. If the job fails, is canceled or is on hold, the error is a
// [*JobError]. Only ctx limits the wait, which continues through failovers and outages. All waits of a client
// share at most four connections. Inside a handler, use [All] or [Kind.Call], which don't hold a slot.
//
// If the job continues as a new job, Wait returns the outcome of the last job in that chain.
func (j *Job[R]) Wait(ctx context.Context) (R, error) {
	var result R
	info, err := j.client.wait(ctx, j.ID, false)
	if err != nil {
		return result, err
	}
	if err := decodeResult(info.Result, &result); err != nil {
		return result, fmt.Errorf("raftq: cannot decode the result of job %d as %T: %w", j.ID, result, err)
	}
	return result, nil
}

// Info returns the current state of the job, or of its latest continuation. [Client.JobInfo] reads one job of a chain.
func (j *Job[R]) Info(ctx context.Context) (*JobInfo, error) {
	record, err := followContinuations(ctx, j.ID, j.client.readJob)
	if err != nil {
		return nil, err
	}
	return record.toInfo(), nil
}

// Cancel cancels the job. See [Client.Cancel].
func (j *Job[R]) Cancel(ctx context.Context) error { return j.client.Cancel(ctx, j.ID) }

// Wait is the untyped form of [Job.Wait]. A [*JobError] comes with the job's final state.
func (c *Client) Wait(ctx context.Context, id int64) (*JobInfo, error) {
	return c.wait(ctx, id, true)
}

// wait returns only the job's ID, status and outcome unless needsInfo is set, because arguments can be large.
func (c *Client) wait(ctx context.Context, id int64, needsInfo bool) (*JobInfo, error) {
	record, err := followContinuations(ctx, id, func(ctx context.Context, id int64) (*jobRecord, error) {
		return c.waiter.wait(ctx, id, needsInfo)
	})
	if err != nil {
		return nil, err
	}
	if record.stuck != "" {
		info, err := c.JobInfo(ctx, record.ID)
		if err != nil {
			return nil, err
		}
		return info, &JobError{JobID: info.ID, State: StateWaiting, Status: StatusBlocked, Reason: "dependency", Summary: record.stuck}
	}

	info := record.toInfo()
	if info.Status != StatusSuccess {
		return info, &JobError{
			JobID: info.ID, State: cmp.Or(info.State, info.Status.usualState()), Status: info.Status,
			Reason: info.FailReason, Message: info.Error, Summary: info.Summary,
		}
	}
	return info, nil
}

// JobInfo returns the current state of a job.
func (c *Client) JobInfo(ctx context.Context, id int64) (*JobInfo, error) {
	record, err := c.readJob(ctx, id)
	if err != nil {
		return nil, err
	}
	return record.toInfo(), nil
}

func (c *Client) readJob(ctx context.Context, id int64) (*jobRecord, error) {
	var record jobRecord
	err := c.Do(ctx, http.MethodGet, fmt.Sprintf("/v1/jobs/%d", id), nil, &record)
	return &record, err
}

// followContinuations returns the latest job of a workflow.
func followContinuations(ctx context.Context, id int64, read func(context.Context, int64) (*jobRecord, error)) (*jobRecord, error) {
	record, err := read(ctx, id)
	for err == nil && record.ContinuedAs != 0 {
		record, err = read(ctx, cmp.Or(record.LatestJob, record.ContinuedAs))
	}
	return record, err
}

// JobLog returns the stored log lines of a job, oldest first.
func (c *Client) JobLog(ctx context.Context, id int64) ([]LogLine, error) {
	var lines []LogLine
	var after int64
	for {
		var page struct {
			Log []struct {
				Serial, At int64
				Text       string
			}
			LatestSerial int64 `json:"log_serial"`
		}
		path := fmt.Sprintf("/v1/jobs/%d/log?after=%d&limit=%d", id, after, logPageSize)
		if err := c.Do(ctx, http.MethodGet, path, nil, &page); err != nil {
			return nil, err
		}

		for _, line := range page.Log {
			lines = append(lines, LogLine{Time: fromTimestamp(line.At), Text: line.Text})
			after = line.Serial
		}
		if len(page.Log) == 0 || after >= page.LatestSerial {
			return lines, nil
		}
	}
}

// Cancel cancels a job. If the job is running, the handler's context ends with the cause [ErrJobCanceled].
func (c *Client) Cancel(ctx context.Context, id int64) error {
	return c.Do(ctx, http.MethodPost, fmt.Sprintf("/v1/jobs/%d/cancel", id), map[string]bool{"kill": true}, nil)
}

// Retry runs a failed or canceled job again under its ID, or starts a retrying or scheduled job now. A job on hold is
// rejected with [ErrConflict].
func (c *Client) Retry(ctx context.Context, id int64) error {
	return c.post(ctx, fmt.Sprintf("/v1/jobs/%d/retry", id), nil)
}

// Rerun submits a copy of a job, even if the job has succeeded, and returns the copy's ID.
func (c *Client) Rerun(ctx context.Context, id int64) (int64, error) {
	var response struct{ ID int64 }
	err := c.post(ctx, fmt.Sprintf("/v1/jobs/%d/rerun", id), &response)
	return response.ID, err
}

// Hold keeps a job from starting until [Client.Unhold].
func (c *Client) Hold(ctx context.Context, id int64) error {
	return c.post(ctx, fmt.Sprintf("/v1/jobs/%d/hold", id), nil)
}

// Unhold lifts a job's hold. A failed job is rejected with [ErrConflict].
func (c *Client) Unhold(ctx context.Context, id int64) error {
	return c.post(ctx, fmt.Sprintf("/v1/jobs/%d/unhold", id), nil)
}

// RetryFrom retries a workflow, and runs the named step and all later steps again.
func (c *Client) RetryFrom(ctx context.Context, id int64, step string) error {
	return c.Do(ctx, http.MethodPost, fmt.Sprintf("/v1/jobs/%d/retry", id), map[string]string{"from_step": step}, nil)
}

// AcceptCode continues a workflow that has diverged with the workers' current code, which then need not repeat the stored
// steps. Steps that the code has added or renamed will run.
func (c *Client) AcceptCode(ctx context.Context, id int64) error {
	return c.Do(ctx, http.MethodPost, fmt.Sprintf("/v1/jobs/%d/retry", id), map[string]bool{"accept_code": true}, nil)
}

// Delete deletes a job, unless a worker holds it.
func (c *Client) Delete(ctx context.Context, id int64) error {
	return c.Do(ctx, http.MethodDelete, fmt.Sprintf("/v1/jobs/%d", id), nil, nil)
}

// jobFields lists the fields of a jobRecord, because a list contains only the fields that the request names.
const jobFields = "id,kind,queue,name,state,status,title,index,params,attempts,meta,progress,fail_reason," +
	"received_at,started_at,ended_at,ops"

const outcomeFields = "id,state,status,fail_reason,outcome"

// A jobRecord is a job in the format of the HTTP API.
type jobRecord struct {
	// stuck names the failed or held job that keeps an awaited job blocked. Such a record has only its ID.
	stuck string

	ID                int64
	Missing           bool
	Kind, Queue, Name string
	Status            Status
	State             State
	Title             string
	Index             *int64
	Params            *json.RawMessage
	Attempts          int
	Meta              map[string]any
	Progress          json.RawMessage
	FailReason        string `json:"fail_reason"`
	ContinuedAs       int64  `json:"continued_as"`
	LatestJob         int64  `json:"latest_continuation"`
	ReceivedAt        int64  `json:"received_at"`
	StartedAt         int64  `json:"started_at"`
	EndedAt           int64  `json:"ended_at"`
	Outcome           struct {
		Result         json.RawMessage
		Error, Summary string
	}
	Ops []struct {
		Status       Status
		Args, Result json.RawMessage
		History      []struct{ Error, Summary string }
	}
}

func (r *jobRecord) toInfo() *JobInfo {
	info := &JobInfo{
		ID: r.ID, Kind: r.Kind, Queue: r.Queue, Name: r.Name, Status: r.Status, Attempts: r.Attempts, Meta: maps.Clone(r.Meta),
		Progress: r.Progress, FailReason: r.FailReason, State: r.State, Title: r.Title, Index: r.Index,
		Result: r.Outcome.Result, Error: r.Outcome.Error, Summary: r.Outcome.Summary,
		SubmittedAt: fromTimestamp(r.ReceivedAt), StartedAt: fromTimestamp(r.StartedAt), FinishedAt: fromTimestamp(r.EndedAt),
	}
	if r.Params != nil {
		info.Params = *r.Params
	}
	if len(r.Ops) > 0 {
		info.Args, info.Result = r.Ops[0].Args, r.Ops[len(r.Ops)-1].Result
	}

	for _, op := range r.Ops {
		if op.Status != StatusSuccess && len(op.History) > 0 {
			latest := op.History[len(op.History)-1]
			info.Error, info.Summary = latest.Error, latest.Summary
			break
		}
	}
	return info
}
