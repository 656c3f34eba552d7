package raftq_test

import (
	"context"
	"database/sql"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

// An acceptingDatabase serves the tests of the client's own checks. The module outboxtest uses PostgreSQL.
type acceptingDatabase struct{}

func (acceptingDatabase) ExecContext(context.Context, string, ...any) (sql.Result, error) {
	return nil, nil
}

func TestSubmitTx_Job_GetsVersion7UUID(t *testing.T) {
	job := must(echo.SubmitTx(context.Background(), raftqtest.New(t).Client(), acceptingDatabase{}, ""))

	pattern := regexp.MustCompile(`^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$`)
	assertEqual(t, pattern.FindString(job.ID), job.ID)
}

func TestSubmitTx_OptionThatWouldLoseItsMeaning_IsRefused(t *testing.T) {
	client := raftqtest.New(t).Client()
	member := echo.Spec("", raftq.Group("album"), raftq.Label("first"))
	for _, c := range []struct {
		option raftq.Option
		want   string
	}{
		{raftq.After(-1), "cannot depend on another one"},
		{raftq.AfterLabel("first"), "cannot depend on another one"},
		{raftq.AfterGroup("album", raftq.AnyOutcome), "cannot depend on another one"},
		{raftq.IdempotencyKey("key"), "repeat the transaction"},
		{raftq.Name(strings.Repeat("x", 1<<20)), "limit is 1 MiB"},
	} {
		if _, err := client.SubmitTx(context.Background(), acceptingDatabase{}, member, echo.Spec("", c.option)); err == nil {
			t.Errorf("got no error, want %q", c.want)
		} else {
			assertContains(t, err.Error(), c.want)
		}
	}
}

func TestOutboxJob_BehindManyMissingRows_ArrivesOverFewConnections(t *testing.T) {
	const missing, present = "00000000-0000-0000-0000-000000000000", "00000000-0000-0000-0000-000000000001"
	var open atomic.Int32
	e := scripted(t, func(r sentRequest) *http.Response {
		if open.Add(1) > 32 {
			t.Error("too many connections are open")
		}
		defer open.Add(-1)
		if strings.HasSuffix(r.URL.Path, present) {
			return respond(http.StatusOK, `{"job": 7}`)
		}
		if r.URL.Query().Get("wait_ms") == "10000" {
			<-r.Context().Done()
		}
		return respond(http.StatusOK, `{}`)
	})
	for range 50 {
		go e.client.OutboxJob(missing).Job(e.ctx)
	}
	eventually(t, func() bool { return open.Load() > 0 })

	assertEqual(t, must(e.client.OutboxJob(present).Job(e.ctx)).ID, 7)
}
