package raftq_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

func TestSuspend_MightLeaveABranchBehind_SuspendsAfterTheTimeout(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	nap := func(ctx context.Context) error { return raftq.Sleep(ctx, "nap", time.Hour) }
	cases := map[string]func(context.Context) error{
		"group": func(ctx context.Context) error {
			return inGroup(ctx, nap, func(ctx context.Context) error { <-ctx.Done(); return nil })
		},
		"channel": func(ctx context.Context) error { return <-inBackground(func() error { return nap(ctx) }) },
		"derived context": func(ctx context.Context) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			return nap(ctx)
		},
	}
	e.workOnFlowsWith(time.Millisecond, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		return "", cases[task.Args](ctx)
	})

	for name := range cases {
		e.awaitStatus(e.submitFlow(name).ID, raftq.StatusBlocked)
	}
}

func TestSuspend_BackgroundGoroutineAndFinishedGroup_KeepNoSlot(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.workOnFlowsWith(time.Hour, func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		go func() { <-e.ctx.Done() }()
		_ = inGroup(ctx, func(ctx context.Context) error { return errorOf(new(stepLog).step(ctx, "branch", nil)) })
		return "", raftq.Sleep(ctx, "nap", 3*time.Hour)
	})

	job := e.submitFlow("")
	e.awaitStatus(job.ID, raftq.StatusBlocked)
	assertEqual(t, e.logOf(job), nil)
}

func TestSuspend_BranchesWaitForChildren_YieldTheOnlySlot(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	child := func(name string) func(context.Context) error {
		return func(ctx context.Context) error { return errorOf(echo.Call(ctx, name, name, raftq.Queue(e.queue))) }
	}
	e.workOnFlowsWith(time.Hour, func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		return "done", inGroup(ctx, child("a"), child("b"))
	})

	assertEqual(t, must(e.submitFlow("").Wait(e.ctx)), "done")
}

func TestSuspend_UnknownBranchCallsAStepAfterTheHandlerReturned_ResumesTheJob(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	suspended := make(chan struct{})
	e.workOnFlowsWith(time.Hour, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		asked := make(chan struct{})
		go func() {
			defer close(asked)
			select {
			case <-suspended:
			case <-ctx.Done():
				return
			}
			_, _ = raftq.Step(ctx, "ask", func(ctx context.Context) (any, error) {
				return nil, e.client.SendSignal(ctx, task.JobID, raftq.Signal{Name: "answer", Value: "yes"})
			})
		}()
		answer, err := raftq.WaitFor[string](ctx, "answer", raftq.WaitOptions{})
		if err == nil {
			<-asked
		}
		return answer, err
	})

	job := e.submitFlow("")
	e.awaitStatus(job.ID, raftq.StatusBlocked)
	close(suspended)
	assertEqual(t, must(job.Wait(e.ctx)), "yes")
}

func TestSuspend_JoinedBranchCallsAStepLate_RunsItBeforeTheJobWaits(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var log stepLog
	suspended := make(chan struct{})
	markSuspended := sync.OnceFunc(func() { close(suspended) })
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		branch := inBackground(func() error { <-suspended; return errorOf(log.step(ctx, "ask", nil)) })
		_ = raftq.Sleep(ctx, "nap", time.Hour)
		markSuspended()
		return "", <-branch
	})

	e.awaitStatus(e.submitFlow("").ID, raftq.StatusBlocked)
	assertEqual(t, log.String(), "ask")
}
