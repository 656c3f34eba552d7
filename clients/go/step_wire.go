package raftq

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
)

// The server's limits. Checking them here keeps a bad step from running, or from taking other steps' records with it.
const (
	maxStepNameBytes    = 200
	maxWrappedNameBytes = 190
	maxStepResultBytes  = 2 << 20
	maxStepDataBytes    = 64 << 10
	maxChildrenPerCall  = 10000
	maxRunningSteps     = 100
	// maxStepBytesPerCall leaves room in a request for the calls of other jobs. A larger step is sent alone.
	maxStepBytesPerCall = 4 << 20
)

type (
	stepType   string
	stepStatus string
)

const (
	stepRun      stepType = "run"
	stepChildren stepType = "children"
	stepSleep    stepType = "sleep"
	stepSignal   stepType = "signal"

	stepStarted   stepStatus = "started"
	stepWaiting   stepStatus = "waiting"
	stepSuccess   stepStatus = "success"
	stepFailure   stepStatus = "error"
	stepTimeout   stepStatus = "timeout"
	stepAbandoned stepStatus = "abandoned"
	stepCanceled  stepStatus = "canceled"
	stepReopened  stepStatus = "reopened"

	undoPending = "pending"
	undoDone    = "done"
	// undoUnknown marks a step from before undos were stored, which has one if the handler says so.
	undoUnknown = "unknown"
)

// A stepSpec is a step in a record or suspend call.
type stepSpec struct {
	Name      string            `json:"name"`
	Type      stepType          `json:"type"`
	Result    json.RawMessage   `json:"result,omitempty"`
	WallMs    int64             `json:"wall_ms,omitempty"`
	Jobs      []json.RawMessage `json:"jobs,omitempty"`
	Digest    string            `json:"digest,omitempty"`
	Ms        *int64            `json:"ms,omitempty"`
	Signal    string            `json:"signal,omitempty"`
	TimeoutMs *int64            `json:"timeout_ms,omitempty"`

	Error     *string `json:"error,omitempty"`
	Abandoned bool    `json:"abandoned,omitempty"`
	// Children replaces Jobs in a failure or an abandonment.
	Children int `json:"children,omitempty"`
	failureDetails
}

// failureDetails is what a failed step has besides its text. An abandoned step has only a reason.
type failureDetails struct {
	ErrorType string          `json:"error_type,omitempty"`
	Reason    string          `json:"reason,omitempty"`
	Data      json.RawMessage `json:"data,omitempty"`
}

// workflowFields holds the fields of a lease call that only a workflow sends.
type workflowFields struct {
	Since string `json:"since,omitempty"`
	// Running is a pointer, because an empty list clears the announcement and an absent one keeps it.
	Running         *[]runningStep `json:"running,omitempty"`
	Reached         *int           `json:"reached,omitempty"`
	Undos           []string       `json:"undos,omitempty"`
	Diverged        *divergence    `json:"diverged,omitempty"`
	StepFailed      bool           `json:"step_failed,omitempty"`
	Resume          bool           `json:"resume,omitempty"`
	RaisedByHandler bool           `json:"raised_by_handler,omitempty"`
	Receipt         *receipt       `json:"receipt,omitempty"`
}

type runningStep struct {
	Name    string `json:"name"`
	Retries *int   `json:"retries,omitempty"`
}

// A finalRun tells why a job has no attempts left.
type finalRun struct{ Reason, Error string }

// A storedStep is a step that the cluster has. It never changes once it is part of a history.
type storedStep struct {
	Name     string
	Type     stepType
	Status   stepStatus
	Order    uint64
	Result   json.RawMessage
	Error    string
	Signal   string
	Children int
	Digest   string
	Undo     string
	// Position ascends in the order in which the steps began.
	Position uint64
	// Optional means that a replay need not call the step.
	Optional bool
	// Until is when an open wait expires, in Unix milliseconds.
	Until int64
	failureDetails

	results []Result
}

type stepPage struct {
	Steps    []*storedStep
	Children []struct {
		resultRecord
		Step string
	}
	Next, Version    string
	Reset, Contended bool
}

// isNew reports whether the step has yet to run or open.
func (s *storedStep) isNew() bool      { return s == nil || s.Status == stepStarted }
func (s *storedStep) hasOutcome() bool { return !s.isNew() && !s.isOpen() }
func (s *storedStep) isOpen() bool     { return s != nil && s.Status == stepWaiting }
func (s *storedStep) hasFailed() bool {
	return s != nil && (s.Status == stepFailure || s.Status == stepTimeout)
}

func (s *storedStep) hasSuccessfulChild() bool {
	return slices.ContainsFunc(s.results, func(child Result) bool { return child.Status == StatusSuccess })
}

// value returns the result as JSON, which is a list for a step with children.
func (s *storedStep) value() []byte {
	if s.Type != stepChildren {
		return s.Result
	}
	values := make([][]byte, len(s.results))
	for index, child := range s.results {
		if values[index] = child.value; len(child.value) == 0 {
			values[index] = []byte("null")
		}
	}
	return fmt.Appendf(nil, "[%s]", bytes.Join(values, []byte(",")))
}

func (s *storedStep) holdsSignal() bool {
	return s != nil && s.Type == stepSignal && s.Status == stepSuccess
}

func (s stepSpec) hasOutcome() bool { return s.Type == stepRun || s.Error != nil || s.Abandoned }

// digestOf identifies the work of a step's children. It ignores errors, which the submission reports.
func digestOf(children []Spec) string {
	var work [][][2]any
	for _, child := range children {
		args := child.Args
		for _, field := range []string{"args", "argv", "script", "ops"} {
			if value, found := child.Fields[field]; found {
				args = value
			}
		}
		work = append(work, [][2]any{{child.Kind, args}})
	}

	// Structs become maps, whose keys are encoded in order.
	var sorted any
	encoded, _ := encodeJSON(work)
	_ = decodeJSON(encoded, &sorted)
	encoded, _ = encodeJSON(sorted)
	return fmt.Sprintf("%.16x", sha256.Sum256(encoded))
}

func withoutStep(specs []stepSpec, name string) []stepSpec {
	return slices.DeleteFunc(specs, func(spec stepSpec) bool { return spec.Name == name })
}

// splitSteps returns as many steps as fit in one lease call, and the remaining steps.
func splitSteps(specs []stepSpec) (first, rest []stepSpec) {
	size, children := 0, 0
	for index, spec := range specs {
		size += len(spec.Name) + len(spec.Result) + len(spec.Data)
		if spec.Error != nil {
			size += len(*spec.Error)
		}
		for _, job := range spec.Jobs {
			size += len(job)
		}
		children += len(spec.Jobs)

		if index > 0 && (index == maxBatchItems || size > maxStepBytesPerCall || children > maxChildrenPerCall) {
			return specs[:index], specs[index:]
		}
	}
	return specs, nil
}

// unrecordedStepsCall returns the outcome of an attempt whose record or suspend call has failed.
func unrecordedStepsCall(steps []stepSpec, err error) leaseCall {
	if _, isResponse := err.(*Error); !isResponse || hasCode(err, ErrCanceling) {
		return leaseCall{Action: "release", Cause: releaseInterrupted}
	}
	failure := unrecordedStepsError(steps, err)
	if isRejection(err) || hasCode(err, ErrForbidden) {
		return permanentFailureCall(failure)
	}
	return failureCall("error", failure)
}

func unrecordedStepsError(steps []stepSpec, err error) error {
	if len(steps) == 1 {
		return fmt.Errorf("cannot record step %q: %w", steps[0].Name, err)
	}
	return fmt.Errorf("cannot record the job's steps: %w", err)
}
