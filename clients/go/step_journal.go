package raftq

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
)

// maxStepBytesPerCall leaves room in a request for the calls of other jobs. A larger step is sent by itself.
const maxStepBytesPerCall = 4 << 20

type (
	stepType   string
	stepStatus string
)

const (
	stepRun      stepType = "run"
	stepChildren stepType = "children"
	stepSleep    stepType = "sleep"
	stepSignal   stepType = "signal"

	stepWaiting stepStatus = "waiting"
	stepSuccess stepStatus = "success"
	stepFailure stepStatus = "error"
	stepTimeout stepStatus = "timeout"
)

// A stepSpec is a step in a record or suspend call.
type stepSpec struct {
	Name      string            `json:"name"`
	Type      stepType          `json:"type"`
	Result    json.RawMessage   `json:"result,omitempty"`
	Error     *string           `json:"error,omitempty"`
	WallMs    int64             `json:"wall_ms,omitempty"`
	Jobs      []json.RawMessage `json:"jobs,omitempty"`
	Ms        *int64            `json:"ms,omitempty"`
	Signal    string            `json:"signal,omitempty"`
	TimeoutMs *int64            `json:"timeout_ms,omitempty"`

	children int
}

// A storedStep is a step that the cluster has.
type storedStep struct {
	Name     string
	Type     stepType
	Status   stepStatus
	Order    uint64
	Result   json.RawMessage
	Error    string
	Children int

	// position is the index of the outcome in the order of delivery.
	position int
	results  []Result
}

type stepPage struct {
	Steps    []*storedStep
	Children []struct {
		resultRecord
		Step string
	}
	Next string
}

// A stepJournal mirrors the steps that the cluster has for one attempt.
type stepJournal struct {
	steps    map[string]*storedStep
	outcomes int
	// hasRecorded means that this attempt has reset the job's count of failures.
	hasRecorded bool
}

// loadJournal starts with the page of the grant, which is nil if the job has no steps.
func loadJournal(ctx context.Context, task *RawTask, page *stepPage) (*stepJournal, error) {
	journal := &stepJournal{steps: map[string]*storedStep{}}
	var ended []*storedStep
	for page != nil {
		for _, step := range page.Steps {
			journal.steps[step.Name] = step
			if step.hasOutcome() {
				ended = append(ended, step)
			}
		}
		// All steps come before the children, which are sorted by their index.
		for _, child := range page.Children {
			if step := journal.steps[child.Step]; step != nil {
				step.results = append(step.results, child.toResult())
			}
		}
		if page.Next == "" {
			break
		}
		path := fmt.Sprintf("/v1/jobs/%d/replay?lease=%d&after=%s", task.JobID, task.Lease, url.QueryEscape(page.Next))
		page = &stepPage{}
		if err := task.client.transport.do(ctx, request{method: http.MethodGet, path: path, persistent: true}, page); err != nil {
			return nil, err
		}
	}
	slices.SortStableFunc(ended, func(a, b *storedStep) int { return cmp.Compare(a.Order, b.Order) })
	for position, step := range ended {
		if len(step.results) != step.Children {
			return nil, newError(ErrUnexpectedResponse, "step %q has %d of %d children", step.Name, len(step.results), step.Children)
		}
		step.position = position
	}
	journal.outcomes = len(ended)
	return journal, nil
}

func (j stepJournal) clone() *stepJournal {
	j.steps = maps.Clone(j.steps)
	return &j
}

// add stores a step whose record has committed.
func (j *stepJournal) add(spec stepSpec) *storedStep {
	step := &storedStep{Name: spec.Name, Type: spec.Type, Status: stepWaiting, Children: spec.children}
	if spec.Type == stepRun {
		step.Status, step.Result, step.position = stepSuccess, spec.Result, j.outcomes
		j.outcomes++
	}
	if spec.Error != nil {
		step.Status, step.Error = stepFailure, *spec.Error
	}
	j.steps[spec.Name], j.hasRecorded = step, true
	return step
}

func (s *storedStep) hasOutcome() bool { return s != nil && s.Status != stepWaiting }
func (s *storedStep) hasFailed() bool  { return s.hasOutcome() && s.Status != stepSuccess }

// splitSteps returns as many steps as fit in one lease call, and the remaining steps.
func splitSteps(calls []*stepCall) (first, rest []*stepCall) {
	bytes, children := 0, 0
	for index, c := range calls {
		bytes += len(c.Name) + len(c.Result)
		if c.Error != nil {
			bytes += len(*c.Error)
		}
		for _, job := range c.Jobs {
			bytes += len(job)
		}
		children += len(c.Jobs)
		if index > 0 && (index == maxBatchItems || bytes > maxStepBytesPerCall || children > maxChildrenPerCall) {
			return calls[:index], calls[index:]
		}
	}
	return calls, nil
}

func stepsCall(action string, calls []*stepCall) leaseCall {
	call := leaseCall{Action: action}
	for _, c := range calls {
		call.Steps = append(call.Steps, c.stepSpec)
	}
	return call
}

// unrecordedStepsCall returns the outcome of an attempt whose record or suspend call has failed.
func unrecordedStepsCall(steps []stepSpec, err error) leaseCall {
	if _, isResponse := err.(*Error); !isResponse || hasCode(err, ErrCanceling) {
		return leaseCall{Action: "release", Cause: releaseInterrupted}
	}
	subject := "the job's steps"
	if len(steps) == 1 {
		subject = fmt.Sprintf("step %q", steps[0].Name)
	}
	failure := fmt.Errorf("cannot record %s: %w", subject, err)
	if isRejection(err) || hasCode(err, ErrForbidden) {
		return permanentFailureCall(failure)
	}
	return failureCall("error", failure)
}
