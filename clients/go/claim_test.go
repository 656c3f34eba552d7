package raftq_test

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"raftq.invalid/raftq"
)

func TestRun_GrantArrivesAfterWithdrawal_ReleasesTheJobsAsUnstarted(t *testing.T) {
	var e environment
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	withdrawals := make(chan struct{}, 1)
	e = intercepted(t, func(r sentRequest) *http.Response {
		if strings.HasSuffix(r.URL.Path, "/offers") {
			raftq.Notify(withdrawals)
		}
		if !strings.Contains(r.body, `"start_rerunnable":true`) {
			return nil
		}
		e.submit("started")
		e.submit("reserved", raftq.AtMostOnce())
		response := e.forward(r.Request)
		stop()
		receive(t, withdrawals)
		receive(t, withdrawals)
		return response
	})
	worker := e.newWorker(raftq.WorkerConfig{})
	echo.Handle(worker, returnArgs)

	assertIs(t, worker.Run(ctx), nil)

	jobs := e.jobs("echo")
	assertEqual(t, jobs[0].Status, raftq.StatusQueued)
	assertEqual(t, jobs[0].Attempts, 0)
	assertEqual(t, jobs[1].Status, raftq.StatusQueued)
	assertEqual(t, jobs[1].Attempts, 0)
}

func TestRun_StartedJobArrivesDuringShutdown_ReleasesItAsUnstarted(t *testing.T) {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	leaseCalls := make(chan string, 1)
	e := scripted(t, func(r sentRequest) *http.Response {
		switch r.URL.Path {
		case "/v1/claim":
			stop()
			return respond(http.StatusOK, `{"jobs": [
				{"job": {"id": 1}, "op": {"kind": "echo", "attempts": 1}, "lease": 1, "lease_ms": 3600000, "started": true}]}`)
		case "/v1/leases":
			leaseCalls <- r.body
			return respond(http.StatusOK, `{"results": [{"ok": true}]}`)
		}
		return nil
	})
	worker := e.newWorker(raftq.WorkerConfig{GracePeriod: patience})
	echo.Handle(worker, returnArgs)

	assertIs(t, worker.Run(ctx), nil)

	assertContains(t, receive(t, leaseCalls), `"do":"release","cause":"unstarted"`)
}

func TestRun_StoppedWhileClaimsAreRejected_StopsRetrying(t *testing.T) {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var claims atomic.Int32
	e := scripted(t, func(r sentRequest) *http.Response {
		if r.URL.Path != "/v1/claim" {
			return nil
		}
		claims.Add(1)
		stop()
		return reject("no_leader")
	})
	worker := e.newWorker(raftq.WorkerConfig{})
	echo.Handle(worker, returnArgs)

	assertIs(t, worker.Run(ctx), nil)

	assertEqual(t, claims.Load(), 1)
}
