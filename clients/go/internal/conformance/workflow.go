package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"

	"raftq.invalid/raftq"
)

// An instruction is one element of the workflow handler's payload.
type instruction struct {
	Run, All, Sleep, Wait, Pause, Log string
	Emit, If, Changed, Bug, Until     string
	Try, Except, Then, Else, Spawn    []instruction
	Version                           *int
	Submit                            *jobSpec
	Inputs                            bool
	Race                              []instruction
	Parallel                          [][]instruction

	Fail, Unless, Hold, Reason string
	Signal, Compensate, Note   string
	Result, Data               json.RawMessage
	Jobs                       []jobSpec
	Ms                         int64
	TimeoutMs                  int64 `json:"timeout_ms"`
	Retries                    *int
	Catch, Swallow             bool
	Undo                       *instruction
}

type workflowTask = raftq.Task[[]instruction]

func workflow(ctx context.Context, t *workflowTask) ([]any, error) { return follow(ctx, t, t.Args) }

// workflowClient is the client with which handlers submit jobs.
var workflowClient *raftq.Client

func follow(ctx context.Context, t *workflowTask, instructions []instruction) ([]any, error) {
	results := []any{}
	for _, i := range instructions {
		result, err := i.handleErrors(ctx, t)
		if err != nil {
			return nil, err
		}
		if i.Note != "" {
			emit(object{"event": "noted", "job": t.JobID, "lease": t.Lease, "label": i.Note, "value": result})
		}
		results = append(results, result)
	}
	return results, nil
}

func (i instruction) handleErrors(ctx context.Context, t *workflowTask) (any, error) {
	result, err := i.execute(ctx, t)
	var failure *raftq.StepError
	if errors.As(err, &failure) && (i.Catch || i.Compensate != "") {
		emitCaught(t, failure)
	}

	switch {
	case failure != nil && i.Catch:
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

func emitCaught(t *workflowTask, failure *raftq.StepError) {
	class := "failed"
	if errors.Is(failure, raftq.ErrStepTimedOut) {
		class = "timeout"
	}
	emit(object{
		"event": "caught", "job": t.JobID, "name": failure.Step, "class": class,
		"error": failure.Message, "error_type": failure.Type, "reason": failure.Reason, "data": failure.Data,
	})
}

func (i instruction) tryOrExcept(ctx context.Context, t *workflowTask) (any, error) {
	results, err := follow(ctx, t, i.Try)
	var failure *raftq.StepError
	if errors.As(err, &failure) {
		emitCaught(t, failure)
		if _, err := follow(ctx, t, i.Except); err != nil {
			return nil, err
		}
	}
	return results, err
}

func (i instruction) execute(ctx context.Context, t *workflowTask) (any, error) {
	switch {
	case i.Run != "":
		return raftq.StepWith(ctx, i.Run, i.code(t), i.stepOptions(t)...)
	case i.All != "":
		return raftq.AllWith(ctx, i.All, i.children(), i.stepOptions(t)...)
	case i.Sleep != "":
		return nil, raftq.Sleep(ctx, i.Sleep, millis(i.Ms))
	case i.Wait != "":
		return raftq.WaitFor[any](ctx, i.Wait, i.waitOptions())
	case i.Race != nil:
		return race(ctx, t, i.Race)
	case i.Parallel != nil:
		return followInParallel(ctx, t, i.Parallel)
	case i.Try != nil:
		return i.tryOrExcept(ctx, t)
	case i.If != "":
		return i.choose(ctx, t, exists(i.If))
	case i.Version != nil:
		version, _ := strconv.Atoi(os.Getenv("CONFORMANCE_VERSION"))
		return i.choose(ctx, t, version >= *i.Version)
	case i.Changed != "":
		isChanged, err := raftq.Changed(ctx, i.Changed)
		if err != nil {
			return nil, err
		}
		return i.choose(ctx, t, isChanged)
	case i.Submit != nil:
		return nil, i.submit(ctx)
	case i.Bug != "":
		return nil, errors.New(i.Bug)
	case i.Spawn != nil:
		go func() { _, _ = follow(ctx, t, i.Spawn) }()
		return nil, awaitFile(ctx, i.Until)
	case i.Emit != "":
		// The library has no streams. A replay treats a log line like an emitted value.
		t.Logf("%s", i.Emit)
		return nil, nil
	case i.Pause != "":
		return nil, awaitFile(ctx, i.Pause)
	case i.Log != "":
		t.Logf("%s", i.Log)
		return nil, t.SetProgress(i.Log)
	case i.Inputs:
		inputs, err := t.Inputs(ctx)
		if err != nil {
			return nil, err
		}
		return raftq.DecodeResults[any](inputs)
	}
	return nil, raftq.Permanent(fmt.Errorf("unknown instruction %+v", i))
}

func (i instruction) choose(ctx context.Context, t *workflowTask, condition bool) (any, error) {
	if condition {
		return follow(ctx, t, i.Then)
	}
	return follow(ctx, t, i.Else)
}

func (i instruction) submit(ctx context.Context) (err error) {
	if i.Submit != nil {
		_, err = workflowClient.Submit(ctx, i.Submit.toSpec())
	}
	return err
}

func race(ctx context.Context, t *workflowTask, instructions []instruction) (any, error) {
	var value any
	var childResults []any
	var cases []raftq.Case
	for _, i := range instructions {
		switch {
		case i.Run != "":
			cases = append(cases, raftq.StepCase(i.Run, i.code(t), &value, i.stepOptions(t)...))
		case i.All != "":
			cases = append(cases, raftq.AllCase(i.All, i.children(), &childResults, i.stepOptions(t)...))
		case i.Sleep != "":
			cases = append(cases, raftq.SleepCase(i.Sleep, millis(i.Ms)))
		default:
			cases = append(cases, raftq.WaitCase(i.Wait, i.waitOptions(), &value))
		}
	}

	winner, err := raftq.Race(ctx, cases...)
	if childResults != nil {
		value = childResults
	}
	return object{"winner": winner, "value": value}, err
}

// followInParallel behaves like an errgroup.
func followInParallel(ctx context.Context, t *workflowTask, branches [][]instruction) (any, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	results := make([][]any, len(branches))
	var group sync.WaitGroup
	for index, branch := range branches {
		group.Add(1)
		go func() {
			defer group.Done()
			var err error
			if results[index], err = follow(ctx, t, branch); err != nil {
				cancel(err)
			}
		}()
	}

	group.Wait()
	return results, context.Cause(ctx)
}

func (i instruction) stepOptions(t *workflowTask) []raftq.StepOption {
	options := []raftq.StepOption{raftq.StepTimeLimit(millis(i.TimeoutMs))}
	if i.Undo != nil {
		options = append(options, raftq.Undo(func(ctx context.Context, result *json.RawMessage) error {
			name := i.Run + i.All
			emit(object{"event": "undo", "job": t.JobID, "name": name, "lease": t.Lease, "result": result})
			_, err := i.Undo.work(ctx, t, "undo("+name+")")
			return err
		}))
	}
	if i.Retries != nil {
		options = append(options, raftq.StepRetries(*i.Retries))
	}
	return options
}

func (i instruction) waitOptions() raftq.WaitOptions {
	return raftq.WaitOptions{Signal: i.Signal, Timeout: millis(i.TimeoutMs)}
}

func (i instruction) children() []raftq.Child[any] {
	var children []raftq.Child[any]
	for _, job := range i.Jobs {
		children = append(children, raftq.Child[any]{Spec: job.toSpec()})
	}
	return children
}

func (i instruction) code(t *workflowTask) func(context.Context) (any, error) {
	return func(ctx context.Context) (any, error) {
		emit(object{"event": "step", "job": t.JobID, "name": i.Run, "lease": t.Lease})
		if err := i.submit(ctx); err != nil {
			return nil, err
		}
		return i.work(ctx, t, i.Run)
	}
}

func (i instruction) work(ctx context.Context, t *workflowTask, name string) (any, error) {
	if i.Hold != "" {
		if err := awaitFile(ctx, i.Hold); err != nil {
			emit(object{"event": "step_interrupted", "job": t.JobID, "name": name})
			return nil, err
		}
	}

	if i.Fail != "" && !exists(i.Unless) {
		return i.fail()
	}
	if i.Result == nil {
		return t.Lease, nil
	}
	return i.Result, nil
}

func (i instruction) fail() (any, error) {
	switch i.Fail {
	case "exit":
		os.Exit(exitHandlerStatus)
	case "oversized":
		return strings.Repeat("x", 3<<20), nil
	case "unencodable":
		return make(chan int), nil
	}
	err := newFailure("the step failed", i.Fail == "permanent")
	if i.Reason != "" {
		return nil, raftq.WithReason(err, i.Reason, i.Data)
	}
	return nil, err
}
