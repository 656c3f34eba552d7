package raftq_test

import (
	"testing"
	"time"

	"raftq.invalid/raftq"
)

func TestListAndCountJobs_SeveralPages_ApplyTheFilter(t *testing.T) {
	e := onNode(t)
	var batch raftq.Batch
	for range 1001 {
		batch.Jobs = append(batch.Jobs, echo.Spec("a", raftq.Queue(e.queue), raftq.Group("a&b")))
	}
	must(e.client.SubmitBatch(e.ctx, batch))
	e.submit("later", raftq.Delay(time.Hour))

	for _, test := range []struct {
		filter raftq.JobFilter
		want   int
	}{
		{raftq.JobFilter{}, 1002},
		{raftq.JobFilter{Queue: e.queue, Limit: 1001}, 1001},
		{raftq.JobFilter{Queue: "other"}, 0},
		{raftq.JobFilter{Group: "a&b"}, 1001},
		{raftq.JobFilter{Statuses: []raftq.Status{raftq.StatusDelayed, raftq.StatusBuried}}, 1},
		{raftq.JobFilter{States: []raftq.State{raftq.StateScheduled, raftq.StateFailed}}, 1},
		{raftq.JobFilter{States: []raftq.State{raftq.StateRetrying}}, 0},
		{raftq.JobFilter{Expression: `kind = "other"`}, 0},
	} {
		assertEqual(t, len(must(e.client.ListJobs(e.ctx, test.filter))), test.want)
		assertEqual(t, must(e.client.CountJobs(e.ctx, test.filter)), test.want)
	}
	for _, filter := range []raftq.JobFilter{{Limit: -1}, {Expression: "="}, {Statuses: []raftq.Status{"tired"}}} {
		_, err := e.client.CountJobs(e.ctx, filter)
		assertIs(t, err, raftq.ErrInvalid)
	}
}

func TestListJobs_FinishedJobs_HaveAllFieldsUntilDeleted(t *testing.T) {
	e := onNode(t)
	failed, succeeded := e.submit(""), e.submit("a", raftq.Name("first"), raftq.Meta("user", 7))
	e.work(failOnEmpty)
	e.awaitFailure(failed)
	must(succeeded.Wait(e.ctx))
	want := []*raftq.JobInfo{must(succeeded.Info(e.ctx)), must(failed.Info(e.ctx))}
	assertEqual(t, must(e.client.ListJobs(e.ctx, raftq.JobFilter{NewestFirst: true})), want)
	assertEqual(t, []raftq.State{want[0].State, want[1].State}, []raftq.State{raftq.StateSucceeded, raftq.StateFailed})
	assertEqual(t, want[0].Title, want[0].Kind+`("a")`)

	assertIs(t, e.client.Delete(e.ctx, failed.ID), nil)
	assertEqual(t, must(e.client.ListJobs(e.ctx, raftq.JobFilter{})), want[:1])
	assertIs(t, e.client.Delete(e.ctx, failed.ID), raftq.ErrNotFound)
}
