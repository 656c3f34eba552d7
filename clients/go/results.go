package raftq

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
)

// A Result is the outcome of a dependency, a group member or a child.
type Result struct {
	JobID int64
	// Name is the job's [Name]. It is empty for a child.
	Name string
	// State and Status are empty if the job was deleted.
	State  State
	Status Status
	// Reason, Message and Summary describe a failure, as in a [JobError].
	Reason, Message, Summary string

	value json.RawMessage
}

type resultRecord struct {
	ID          int64
	Name, Error string
	Summary     string
	State       State
	Status      Status
	Result      json.RawMessage
	FailReason  string `json:"fail_reason"`
}

// Err returns nil if the job has succeeded, [ErrNotFound] if the job was deleted, and otherwise a [*JobError].
func (r Result) Err() error {
	switch r.Status {
	case StatusSuccess:
		return nil
	case "":
		return missingJobError(r.JobID)
	}
	return &JobError{JobID: r.JobID, State: r.State, Status: r.Status, Reason: r.Reason, Message: r.Message, Summary: r.Summary}
}

// Decode stores the job's result in target, or returns the error of [Result.Err].
func (r Result) Decode(target any) error {
	if err := r.Err(); err != nil {
		return err
	}
	if err := decodeResult(r.value, target); err != nil {
		return fmt.Errorf("raftq: cannot decode the result of job %d: %w", r.JobID, err)
	}
	return nil
}

// decodeResult decodes a result, or the list of a step's children. A Python worker stores a marker instead of a result
// that it cannot encode, which would decode as a struct of zero values.
func decodeResult(data []byte, target any) error {
	if bytes.Contains(data, []byte(`"$raftq"`)) {
		var values []json.RawMessage
		if json.Unmarshal(data, &values) != nil {
			values = []json.RawMessage{data}
		}
		for _, value := range values {
			var marker map[string]any
			if json.Unmarshal(value, &marker) == nil && marker["$raftq"] == "discarded" {
				return fmt.Errorf("the job's Python worker could not encode it: %v", marker["value"])
			}
		}
	}
	return decodeJSON(data, target)
}

// DecodeResults decodes all results, and fails unless every job has succeeded.
func DecodeResults[R any](results []Result) ([]R, error) {
	values := make([]R, len(results))
	for index, result := range results {
		if err := result.Decode(&values[index]); err != nil {
			return nil, err
		}
	}
	return values, nil
}

// Inputs reads the results of the job's dependencies in their order. A group contributes its finished and failed members.
// If members were deleted, the remaining results come with [ErrNotFound].
func (t *RawTask) Inputs(ctx context.Context) ([]Result, error) {
	var results []Result
	path, query := fmt.Sprintf("/v1/jobs/%d/inputs", t.JobID), url.Values{"lease": {fmt.Sprint(t.Lease)}}
	err := t.client.readResults(ctx, path, query, func(result Result) error {
		results = append(results, result)
		return nil
	})
	return results, err
}

// GroupResults calls visit for each job of a group's current batch, including unfinished jobs, and stops at the first error.
// It holds only one page in memory. If the group is unknown or members were deleted, it ends with [ErrNotFound].
func (c *Client) GroupResults(ctx context.Context, name string, visit func(Result) error) error {
	isEmpty := true
	err := c.readResults(ctx, groupPath(name)+"/results", url.Values{}, func(result Result) error {
		isEmpty = false
		return visit(result)
	})
	if err == nil && isEmpty {
		_, err = c.GroupInfo(ctx, name)
	}
	return err
}

func (c *Client) readResults(ctx context.Context, path string, query url.Values, visit func(Result) error) error {
	var deleted int64
	for {
		var page struct {
			Results []resultRecord
			Deleted int64
			Next    string
		}
		if err := c.Do(ctx, http.MethodGet, path+"?"+query.Encode(), nil, &page); err != nil {
			return err
		}

		for _, record := range page.Results {
			if err := visit(record.toResult()); err != nil {
				return err
			}
		}
		deleted += page.Deleted

		if page.Next == "" {
			break
		}
		query.Set("after", page.Next)
	}

	if deleted > 0 {
		return newError(ErrNotFound, "cannot read the results of %d deleted jobs of the group; keep finished jobs longer", deleted)
	}
	return nil
}

func (r resultRecord) toResult() Result {
	return Result{
		JobID: r.ID, Name: r.Name, State: cmp.Or(r.State, r.Status.usualState()), Status: r.Status,
		Reason: r.FailReason, Message: r.Error, Summary: r.Summary, value: r.Result,
	}
}

func missingJobError(id int64) error {
	failure := newError(ErrNotFound, "cannot find job %d: it doesn't exist, was deleted or is hidden from this token", id)
	failure.Details = map[string]any{"id": json.Number(fmt.Sprint(id))}
	return failure
}
