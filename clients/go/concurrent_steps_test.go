package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"raftq.invalid/raftq"
)

// inGroup behaves like errgroup.WithContext: it cancels the other branches at the first error, and returns that error.
func inGroup(ctx context.Context, branches ...func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var group sync.WaitGroup
	for _, branch := range branches {
		group.Add(1)
		go func() {
			defer group.Done()
			if err := branch(ctx); err != nil {
				cancel(err)
			}
		}()
	}

	group.Wait()
	return context.Cause(ctx)
}

func TestWorkflow_ConcurrentBranches_AllProgressBeforeTheSuspension(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var log stepLog
	branches := []func(context.Context) error{
		func(ctx context.Context) error { return waitFor(ctx, "approval") },
		func(ctx context.Context) error { return errorOf(echo.Call(ctx, "child", "a", raftq.Queue(e.queue))) },
	}
	for index := range 20 {
		branches = append(branches, func(ctx context.Context) error {
			_, _ = log.step(ctx, fmt.Sprint("a", index), nil)
			return errorOf(log.step(ctx, fmt.Sprint("b", index), nil))
		})
	}

	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		if err := inGroup(ctx, branches...); err != nil {
			return log.step(ctx, "fallback", nil)
		}
		return "done", nil
	})

	job := e.submitFlow("")
	e.awaitStatus(job.ID, raftq.StatusBlocked)
	assertEqual(t, len(strings.Fields(log.String())), 40)

	e.signal(job, "approval", nil)
	assertEqual(t, must(job.Wait(e.ctx)), "done")
	assertEqual(t, len(strings.Fields(log.String())), 40)
}

func TestWorkflow_HandlerOnAChannelReachesAStepAfterTheSuspension_RunsBeforeTheJobWaits(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var log stepLog
	suspended := make(chan struct{})
	markSuspended := sync.OnceFunc(func() { close(suspended) })
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		var approval sync.WaitGroup
		defer approval.Wait()
		approval.Add(1)
		go func() {
			defer approval.Done()
			_ = waitFor(ctx, "approval")
			markSuspended()
		}()
		<-suspended
		return log.step(ctx, "ask", nil)
	})

	e.awaitStatus(e.submitFlow("").ID, raftq.StatusBlocked)
	assertEqual(t, log.String(), "ask")
}

func TestAll_WhileAStepRuns_SubmitsTheChildrenWithoutSuspending(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.workOnFlows(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		return "done", inGroup(ctx,
			func(ctx context.Context) error { return errorOf(echo.Call(ctx, "child", "a", raftq.Queue(e.queue))) },
			func(ctx context.Context) error {
				return errorOf(raftq.Step(ctx, "slow", func(ctx context.Context) (any, error) {
					task.Logf("waiting")
					eventually(t, func() bool { return errorOf(e.client.JobInfo(e.ctx, task.JobID+1)) == nil })
					return nil, ctx.Err()
				}))
			})
	})

	assertEqual(t, must(e.submitFlow("").Wait(e.ctx)), "done")
}

func TestRetry_FailureAmongConcurrentSteps_RunsTheFailedAndCanceledStepsAgain(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.workOnFlows(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		started := make(chan struct{})
		return "done", inGroup(ctx,
			func(ctx context.Context) error {
				return errorOf(raftq.Step(ctx, "pay", func(context.Context) (any, error) {
					<-started
					if task.Attempt == 1 {
						return nil, errors.New("declined")
					}
					return nil, nil
				}))
			},
			func(ctx context.Context) error {
				return errorOf(raftq.Step(ctx, "reserve", func(ctx context.Context) (any, error) {
					close(started)
					if task.Attempt == 1 {
						<-ctx.Done()
					}
					return nil, ctx.Err()
				}))
			})
	})

	job := e.submitFlow("")
	assertContains(t, e.awaitFailure(job).Message, "declined")

	assertIs(t, e.client.Retry(e.ctx, job.ID), nil)
	assertEqual(t, must(job.Wait(e.ctx)), "done")
}
