package raftq_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

func awaitSignal(ctx context.Context, _ *raftq.Task[string]) (string, error) {
	<-ctx.Done()
	return "", context.Cause(ctx)
}

func isStopsPoll(r sentRequest) bool { return strings.HasSuffix(r.URL.Path, "/stops") }

func TestSpec_TimeLimitAndGracePeriod_AreSentOnlyIfSet(t *testing.T) {
	encode := func(options ...raftq.Option) string { return string(must(json.Marshal(echo.Spec("a", options...)))) }
	assertEqual(t, encode(), `{"args":"a","kind":"echo"}`)
	assertEqual(t, encode(raftq.GracePeriod(0)), `{"args":"a","grace_s":0,"kind":"echo"}`)
	assertEqual(t, encode(raftq.TimeLimit(1500*time.Millisecond), raftq.GracePeriod(time.Minute)),
		`{"args":"a","grace_s":60,"kind":"echo","timeout_s":1.5}`)
}

func TestWork_TimeLimitExpires_EndsContextAndUsesRetries(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.work(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		_, hasDeadline := ctx.Deadline()
		assertEqual(t, hasDeadline, true)
		<-ctx.Done()
		assertIs(t, context.Cause(ctx), raftq.ErrJobTimedOut, context.DeadlineExceeded)
		return "late", map[string]error{
			"error": errors.New("broken pipe"), "snooze": raftq.Snooze(time.Hour),
			"wrapped": raftq.Permanent(context.Cause(ctx)), "permanent": raftq.Permanent(errors.New("corrupt")),
		}[task.Args]
	})

	options := []raftq.Option{
		raftq.TimeLimit(100 * time.Millisecond), raftq.GracePeriod(time.Hour), raftq.Retries(1), raftq.Backoff(0, time.Millisecond),
	}
	for args, attempts := range map[string]int{"error": 2, "snooze": 2, "wrapped": 2, "permanent": 1, "success": 2} {
		job := e.submit(args, options...)
		failure := e.awaitFailure(job)
		info := must(job.Info(e.ctx))
		e.Run(args, func(t *testing.T) {
			assertEqual(t, failure.Reason, "time")
			assertEqual(t, info.Attempts, attempts)
		})
	}
}

func TestAdvance_PastTheTimeLimit_StopsTheRunningJob(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	job := e.submit("a", raftq.TimeLimit(time.Hour), raftq.AtMostOnce())
	e.work(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		e.node.Advance(time.Hour)
		return awaitSignal(ctx, task)
	})

	failure := e.awaitFailure(job)

	assertEqual(t, failure.Reason, "time")
	assertEqual(t, failure.Message, raftq.ErrJobTimedOut.Error())
}

func TestAdvance_PastTheTimeLimit_ChangesTheReasonOfAnyFailure(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.work(func(context.Context, *raftq.Task[string]) (string, error) {
		e.node.Advance(time.Hour)
		return "", errors.New("failed before the signal")
	})
	assertEqual(t, e.awaitFailure(e.submit("a", raftq.TimeLimit(time.Hour))).Reason, "time")
}

func TestWork_CanceledWithLongLeaseAndNoFreeSlot_EndsContextWithCause(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	cause := make(chan error, 1)
	worker := e.newWorker(raftq.WorkerConfig{Slots: 1})
	echo.Handle(worker, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		assertIs(t, e.client.Cancel(e.ctx, task.JobID), nil)
		_, err := awaitSignal(ctx, task)
		cause <- err
		return "", err
	})

	e.run(worker)
	failure := e.awaitFailure(e.submit("a", raftq.Lease(time.Hour)))
	assertEqual(t, failure.Status, raftq.StatusCanceled)
	assertEqual(t, failure.Reason, "killed")
	assertIs(t, receive(t, cause), raftq.ErrJobCanceled)
}

func TestWork_StopRequestsBeforeGrants_ApplyOnlyToTheirLeases(t *testing.T) {
	var e environment
	var polls atomic.Int32
	var firstLease, secondLease atomic.Int64
	isGranted, isApplied := make(chan struct{}), make(chan struct{})
	markApplied := sync.OnceFunc(func() { close(isApplied) })

	// The grant of the second job reaches the worker only after the list that cancels it.
	holdGrant := func(r sentRequest) *http.Response {
		response := e.forward(r.Request)
		if response == nil {
			return nil
		}
		defer response.Body.Close()
		body := must(io.ReadAll(response.Body))
		var claimed struct{ Jobs []struct{ Lease int64 } }
		assertIs(t, json.Unmarshal(body, &claimed), nil)
		if len(claimed.Jobs) > 0 {
			secondLease.Store(claimed.Jobs[0].Lease)
			close(isGranted)
			receive(t, isApplied)
		}
		return respond(response.StatusCode, string(body))
	}
	e = intercepted(t, func(r sentRequest) *http.Response {
		switch {
		case strings.Contains(r.body, `"start_rerunnable"`) && secondLease.Load() == 0:
			return holdGrant(r)
		case !isStopsPoll(r):
			return nil
		}

		switch polls.Add(1) {
		case 1:
			return reject("forbidden")
		case 2:
			receive(t, isGranted)
			return respond(http.StatusOK, fmt.Sprintf(`{"version": 18446744073709551615, "stops": [
				{"job": 1, "lease": %d, "stop": "future"}, {"job": 1, "lease": 1000000, "stop": "canceled"},
				{"job": 2, "lease": %d, "stop": "canceled"}]}`, firstLease.Load(), secondLease.Load()))
		}

		assertEqual(t, r.URL.Query().Get("since"), "18446744073709551615")
		markApplied()
		<-r.Context().Done()
		return nil
	})

	secondRan := make(chan struct{})
	first := e.submit("first")
	e.work(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		if task.Args == "first" {
			firstLease.Store(task.Lease)
			e.submit("second")
			<-secondRan
			return "undisturbed", ctx.Err()
		}
		// The node knows of no cancellation, so it grants the released job again.
		assertEqual(t, task.Lease > secondLease.Load(), true)
		assertEqual(t, task.Attempt, 1)
		close(secondRan)
		return "", nil
	})

	assertEqual(t, must(first.Wait(e.ctx)), "undisturbed")
}

func TestWork_RenewalRejectedAfterGracePeriod_StillReportsTheOutcome(t *testing.T) {
	e := intercepted(t, func(r sentRequest) *http.Response {
		if strings.Contains(r.body, `"do":"touch"`) {
			return respond(http.StatusOK, `{"results": [{"ok": false, "error": {"code": "stale_lease"}}]}`)
		}
		return nil
	})
	e.work(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		<-ctx.Done()
		task.Logf("the cluster rejects this line")
		return "late", nil
	})

	job := e.submit("a", raftq.TimeLimit(time.Millisecond), raftq.Lease(time.Hour))
	assertEqual(t, e.awaitFailure(job).Message, raftq.ErrJobTimedOut.Error())
}

func TestRun_JobGracePeriodExceedsStopTimeout_WaitsForTheHandler(t *testing.T) {
	renewals := make(chan struct{}, 1)
	e := intercepted(t, func(r sentRequest) *http.Response {
		if strings.Contains(r.body, "cleaning up") {
			raftq.Notify(renewals)
		}
		return nil
	})

	job := e.submit("a", raftq.GracePeriod(time.Hour))
	ctx, stop := context.WithCancel(e.ctx)
	defer stop()
	worker := e.newWorker(raftq.WorkerConfig{GracePeriod: -1, StopTimeout: time.Nanosecond})
	echo.Handle(worker, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		stop()
		<-ctx.Done()
		task.Logf("cleaning up")
		<-renewals
		return "", nil
	})

	assertIs(t, worker.Run(ctx), nil)
	assertEqual(t, must(job.Info(e.ctx)).Status, raftq.StatusQueued)
}

func TestStep_ReturnsAfterShutdown_RunsAgain(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	started := make(chan struct{})
	handler := func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		return raftq.Step(ctx, "send", func(ctx context.Context) (string, error) {
			if task.Attempt > 1 {
				return "complete", nil
			}
			close(started)
			<-ctx.Done()
			return "partial", nil
		})
	}
	job := e.submitFlow("")
	stop := e.workOnFlows(handler)
	receive(t, started)

	stop()
	e.workOnFlows(handler)

	assertEqual(t, must(job.Wait(e.ctx)), "complete")
}

func TestStep_ReturnsAfterTheJobsTimeLimit_IsNotRecorded(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		return raftq.Step(ctx, "send", func(ctx context.Context) (string, error) {
			<-ctx.Done()
			return "partial", nil
		})
	})

	job := e.submitFlow("", raftq.TimeLimit(time.Second), raftq.GracePeriod(time.Hour))

	assertEqual(t, e.awaitFailure(job).Reason, "time")
}
