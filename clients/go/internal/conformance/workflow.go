package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"raftq.invalid/raftq"
)

// An instruction is one element of the workflow handler's payload.
type instruction struct {
	Run, All, Sleep, Wait            string
	Inputs                           bool
	Fail, Unless, Signal, Compensate string
	Result                           json.RawMessage
	Jobs                             []jobSpec
	Ms                               int64
	TimeoutMs                        int64 `json:"timeout_ms"`
	Catch, Swallow                   bool
}

type workflowTask = raftq.Task[[]instruction]

func workflow(ctx context.Context, t *workflowTask) ([]any, error) {
	results := []any{}
	for _, i := range t.Args {
		result, err := i.handleErrors(ctx, t)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}

func (i instruction) handleErrors(ctx context.Context, t *workflowTask) (any, error) {
	result, err := i.execute(ctx, t)
	var failure *raftq.StepError
	switch {
	case errors.As(err, &failure) && i.Catch:
		children := []raftq.Status{}
		for _, child := range failure.Children {
			children = append(children, child.Status)
		}
		return object{"failed": failure.Step, "timed_out": failure.TimedOut, "children": children}, nil
	case failure != nil && i.Compensate != "":
		if _, err := (instruction{Run: i.Compensate}).execute(ctx, t); err != nil {
			return nil, err
		}
	case err != nil && i.Swallow:
		return nil, nil
	}
	return result, err
}

func (i instruction) execute(ctx context.Context, t *workflowTask) (any, error) {
	switch {
	case i.Run != "":
		return raftq.Step(ctx, i.Run, func(context.Context) (any, error) { return i.runCode(t) })
	case i.All != "":
		var children []raftq.Child[any]
		for _, job := range i.Jobs {
			children = append(children, raftq.Child[any]{Spec: job.toSpec()})
		}
		return raftq.All(ctx, i.All, children...)
	case i.Sleep != "":
		return nil, raftq.Sleep(ctx, i.Sleep, millis(i.Ms))
	case i.Wait != "":
		return raftq.WaitFor[any](ctx, i.Wait, raftq.WaitOptions{Signal: i.Signal, Timeout: millis(i.TimeoutMs)})
	case i.Inputs:
		inputs, err := t.Inputs(ctx)
		if err != nil {
			return nil, err
		}
		return raftq.DecodeResults[any](inputs)
	}
	return nil, raftq.Permanent(fmt.Errorf("unknown instruction %+v", i))
}

func (i instruction) runCode(t *workflowTask) (any, error) {
	emit(object{"event": "step", "job": t.JobID, "name": i.Run, "lease": t.Lease})
	if i.Fail != "" && !exists(i.Unless) {
		return nil, newFailure("the step failed", i.Fail == "permanent")
	}
	if i.Result == nil {
		return t.Lease, nil
	}
	return i.Result, nil
}
