package raftq_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

func TestRun_StoppedDuringGracePeriod_FinishesWithoutClaimingMore(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	first, second := e.submit("first"), e.submit("second")
	ctx, stop := context.WithCancel(e.ctx)
	defer stop()
	worker := e.newWorker(raftq.WorkerConfig{Slots: 1, GracePeriod: patience})
	echo.Handle(worker, func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		stop()
		return "", ctx.Err()
	})

	assertIs(t, worker.Run(ctx), nil)
	assertEqual(t, must(first.Info(e.ctx)).Status, raftq.StatusSuccess)
	assertEqual(t, must(second.Info(e.ctx)).Status, raftq.StatusQueued)
}

func TestRun_GracePeriodExpires_RequeuesTheJob(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	job := e.submit("a")
	ctx, stop := context.WithCancel(e.ctx)
	defer stop()
	worker := e.newWorker(raftq.WorkerConfig{GracePeriod: -1, StopTimeout: patience})
	echo.Handle(worker, func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		stop()
		<-ctx.Done()
		assertIs(t, context.Cause(ctx), raftq.ErrWorkerStopped)
		return "", errors.New("an error that doesn't wrap the context's error")
	})

	assertIs(t, worker.Run(ctx), nil)
	assertEqual(t, must(job.Info(e.ctx)).Status, raftq.StatusQueued)
}

func TestRun_HandlerIgnoresShutdown_ReturnsWithoutReleasing(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	job := e.submit("a", raftq.Lease(time.Hour))
	ctx, stop := context.WithCancel(e.ctx)
	defer stop()
	worker := e.newWorker(raftq.WorkerConfig{GracePeriod: -1, StopTimeout: time.Millisecond})
	echo.Handle(worker, func(context.Context, *raftq.Task[string]) (string, error) {
		stop()
		<-e.ctx.Done()
		return "", nil
	})

	assertIs(t, worker.Run(ctx), nil)
	assertEqual(t, must(job.Info(e.ctx)).Status, raftq.StatusRunning)
}

func TestRun_ClaimForbidden_ReturnsTheError(t *testing.T) {
	e := scripted(t, func(sentRequest) *http.Response { return reject("forbidden") })
	worker := e.newWorker(raftq.WorkerConfig{})
	echo.Handle(worker, returnArgs)
	assertIs(t, worker.Run(e.ctx), raftq.ErrForbidden)
}

func TestRun_Backlog_ClaimsWithTheFinish(t *testing.T) {
	var claims atomic.Int32
	var isDone atomic.Bool
	e := intercepted(t, func(r sentRequest) *http.Response {
		if r.URL.Path == "/v1/claim" && !isDone.Load() {
			claims.Add(1)
		}
		return nil
	})

	for range 19 {
		e.submit("a")
	}
	last := e.submit("last")
	worker := e.newWorker(raftq.WorkerConfig{Slots: 1})
	echo.Handle(worker, func(_ context.Context, task *raftq.Task[string]) (string, error) {
		isDone.Store(task.Args == "last")
		return "", nil
	})

	e.run(worker)
	must(last.Wait(e.ctx))
	assertEqual(t, claims.Load(), 1)
}

func TestWork_LeaseRevoked_SignalsHandlerAndDiscardsOutcome(t *testing.T) {
	e := intercepted(t, func(r sentRequest) *http.Response {
		if strings.Contains(r.body, `"do":"touch"`) {
			return respond(http.StatusOK, `{"results": [{"ok": false, "error": {"code": "stale_lease"}}]}`)
		}
		return nil
	})

	cause := make(chan error, 1)
	worker := e.newWorker(raftq.WorkerConfig{})
	echo.Handle(worker, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		task.Logf("a log line causes an early renewal")
		<-ctx.Done()
		cause <- context.Cause(ctx)
		return "late result", nil
	})

	job := e.submit("a")
	stop := e.run(worker)
	assertIs(t, receive(t, cause), raftq.ErrLeaseLost)

	stop()
	assertEqual(t, must(job.Info(e.ctx)).Status, raftq.StatusRunning)
}

// withShortLeases is like intercepted, but the worker takes a lease of an hour for one of 300 ms. So the lease runs out only
// for the worker, as during an outage.
func withShortLeases(t *testing.T, intercept interceptor) (e environment) {
	e = intercepted(t, func(r sentRequest) *http.Response {
		if response := intercept(r); response != nil {
			return response
		}
		response := e.forward(r.Request)
		if response == nil {
			return nil
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body) // The client retries after an incomplete body.
		return respond(response.StatusCode, strings.ReplaceAll(string(body), `"lease_ms":3600000`, `"lease_ms":300`))
	})
	return e
}

func TestWork_OutageOutlastsLease_SignalsHandlerAndDeliversUpdatesAndResult(t *testing.T) {
	for name, lines := range map[string][]string{"plain renewal": {"after"}, "renewal with updates": {"before", "after"}} {
		t.Run(name, func(t *testing.T) {
			var outage atomic.Bool
			e := withShortLeases(t, func(r sentRequest) *http.Response {
				if outage.Load() && r.URL.Path == "/v1/leases" {
					return reject("no_space")
				}
				return nil
			})

			job := e.submit("a", raftq.Lease(time.Hour))
			e.work(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
				outage.Store(true)
				if len(lines) > 1 {
					task.Logf("before")
				}
				<-ctx.Done()
				assertIs(t, context.Cause(ctx), raftq.ErrLeaseLost)
				task.Logf("after")
				outage.Store(false)
				return "late", nil
			})

			assertEqual(t, must(job.Wait(e.ctx)), "late")
			var logged []string
			for _, line := range must(e.client.JobLog(e.ctx, job.ID)) {
				logged = append(logged, line.Text)
			}
			assertEqual(t, logged, lines)
		})
	}
}

func TestWork_OutageInterruptsHandler_ReleasesTheJob(t *testing.T) {
	var outage atomic.Bool
	var releases atomic.Int32
	e := withShortLeases(t, func(r sentRequest) *http.Response {
		if outage.Load() && r.URL.Path == "/v1/leases" {
			return reject("no_space")
		}
		if strings.Contains(r.body, `"cause":"interrupted"`) {
			releases.Add(1)
		}
		return nil
	})

	job := e.submit("a", raftq.Lease(time.Hour))
	e.work(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		if task.Attempt > 1 {
			return "rerun", nil
		}
		outage.Store(true)
		<-ctx.Done()
		assertIs(t, context.Cause(ctx), raftq.ErrLeaseLost)
		outage.Store(false)
		return "", ctx.Err()
	})

	assertEqual(t, must(job.Wait(e.ctx)), "rerun")
	assertEqual(t, releases.Load(), 1)
}

func TestRun_TokenRevokedWhileAllSlotsAreBusy_ReturnsTheError(t *testing.T) {
	var revoked atomic.Bool
	e := intercepted(t, func(sentRequest) *http.Response {
		if revoked.Load() {
			return reject("unauthorized")
		}
		return nil
	})

	e.submit("a", raftq.Lease(300*time.Millisecond))
	worker := e.newWorker(raftq.WorkerConfig{Slots: 1})
	echo.Handle(worker, func(context.Context, *raftq.Task[string]) (string, error) {
		revoked.Store(true)
		return "", nil
	})

	assertIs(t, worker.Run(e.ctx), raftq.ErrUnauthorized)
}

func TestWork_UpdateRejected_StillFinishesTheJob(t *testing.T) {
	e := intercepted(t, func(r sentRequest) *http.Response {
		if strings.Contains(r.body, `"progress"`) {
			return reject("too_large")
		}
		return nil
	})
	e.work(func(_ context.Context, task *raftq.Task[string]) (string, error) { return "done", task.SetProgress(1) })

	assertEqual(t, must(e.submit("a").Wait(e.ctx)), "done")
}
