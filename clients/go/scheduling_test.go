package raftq_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

func failOnEmpty(_ context.Context, task *raftq.Task[string]) (string, error) {
	if task.Args == "" {
		return "", raftq.Permanent(errors.New("empty"))
	}
	return task.Args, nil
}

func TestSubmit_WithConflictPolicies_ReportsEachOutcome(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	key := raftq.Unique(e.queue)
	created, existing := e.submit("a", key), e.submit("b", key)
	replaced := e.submit("", key, raftq.OnConflict(raftq.ConflictReplace))

	e.work(failOnEmpty)
	e.awaitFailure(created)

	retried := e.submit("c", key)
	assertEqual(t, must(created.Wait(e.ctx)), "c")
	assertEqual(t, []raftq.SubmitOutcome{created.Outcome, existing.Outcome, replaced.Outcome, retried.Outcome},
		[]raftq.SubmitOutcome{raftq.OutcomeCreated, raftq.OutcomeExisting, raftq.OutcomeReplaced, raftq.OutcomeRetried})
}

func TestWaitGroup_MaxFailsReached_HoldsTheRestAndRunsTheErrorCallback(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.submit("", raftq.Group(e.queue), raftq.MaxFails(1))
	e.submit("later", raftq.Group(e.queue), raftq.MaxFails(1), raftq.Delay(time.Hour))
	callback := e.submit("alert", raftq.AfterGroup(e.queue, raftq.StatusError))

	e.work(failOnEmpty)
	group := must(e.client.WaitGroup(e.ctx, e.queue))

	assertEqual(t, group.Counts, raftq.GroupCounts{Failed: 1, OnHold: 1})
	assertEqual(t, group.Outcome, raftq.StatusError)
	assertEqual(t, must(callback.Wait(e.ctx)), "alert")
}

func TestWaitGroup_BehindOutsideJobs_EndsWhenNoMemberCanRun(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	for _, input := range []string{"good", ""} {
		e.submit("member", raftq.Group(e.queue), raftq.After(e.submit(input).ID))
	}

	counts := make(chan raftq.GroupCounts, 1)
	go func() { counts <- must(e.client.WaitGroup(e.ctx, e.queue)).Counts }()
	assertEqual(t, must(e.client.GroupInfo(e.ctx, e.queue)).Settled, true)
	e.work(failOnEmpty)

	assertEqual(t, <-counts, raftq.GroupCounts{Succeeded: 1, Waiting: 1})
}

func TestWork_ClaimedJob_HasTenantRetriesAndScheduledTime(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	start := time.UnixMilli(time.Now().Add(-time.Hour).UnixMilli())
	gpu := e.submit("gpu", raftq.Resource("gpu", 0.5))
	job := e.submit("a", raftq.Tenant("acme"), raftq.Retries(2), raftq.RunAt(start))
	e.work(func(_ context.Context, task *raftq.Task[string]) (string, error) {
		assertEqual(t, task.Failures, 0)
		assertEqual(t, task.Retries, 2)
		assertEqual(t, task.ScheduledAt.Equal(start), true)
		return task.Tenant, nil
	})

	assertEqual(t, must(job.Wait(e.ctx)), "acme")
	assertEqual(t, must(gpu.Info(e.ctx)).Attempts, 0)
}

func TestWork_SnoozeLimit_DelaysTheOtherJobsOfTheGroup(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	limit := raftq.Limit(e.queue, 1)
	e.submit("throttled", limit)
	blocked, last := e.submit("blocked", limit), e.submit("last")

	worker := e.newWorker(raftq.WorkerConfig{Slots: 1})
	echo.Handle(worker, func(_ context.Context, task *raftq.Task[string]) (string, error) {
		if task.Args == "throttled" {
			return "", raftq.SnoozeLimit(e.queue, time.Hour)
		}
		return task.Args, nil
	})

	e.run(worker)
	must(last.Wait(e.ctx))
	assertEqual(t, must(blocked.Info(e.ctx)).Attempts, 0)
}

func TestWork_SnoozeLimitRejected_SnoozesOnlyTheJob(t *testing.T) {
	e := intercepted(t, func(r sentRequest) *http.Response {
		if strings.Contains(r.body, "delay_limit") {
			return reject("invalid")
		}
		return nil
	})
	job := e.submit("a")
	worker := e.newWorker(raftq.WorkerConfig{})
	echo.Handle(worker, func(context.Context, *raftq.Task[string]) (string, error) {
		return "", raftq.SnoozeLimit("", time.Hour)
	})

	e.run(worker)

	e.awaitStatus(job.ID, raftq.StatusDelayed)
}

func TestSubmit_SeveralRates_ApplyTheStrictest(t *testing.T) {
	e := onNode(t)

	e.submit("a", raftq.RateLimit(e.queue, 9, time.Second))
	e.submit("a", raftq.RateLimit(e.queue, 5, time.Second), raftq.RateLimit(e.queue, 6, time.Second))

	var group struct{ Rate string }
	assertIs(t, e.client.Do(e.ctx, "GET", "/v1/limits/"+e.queue, nil, &group), nil)
	assertEqual(t, group.Rate, "5/s")
}
