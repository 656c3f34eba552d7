package outboxtest

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/lib/pq"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

type tenantKey struct{}

var (
	greet = raftq.NewKind[string, string]("greet")
	crawl = raftq.NewKind[int, int64]("crawl", raftq.Unique("crawl"))
)

type environment struct {
	ctx    context.Context
	client *raftq.Client
	db     *sql.DB
}

func setTenant(next raftq.SubmitFunc) raftq.SubmitFunc {
	return func(ctx context.Context, batch *raftq.Batch) ([]raftq.SubmitResult, error) {
		for index := range batch.Jobs {
			batch.Jobs[index].Tenant, _ = ctx.Value(tenantKey{}).(string)
		}
		return next(ctx, batch)
	}
}

// The cases share one database, because its start takes longer than all of them.
func TestSubmitTx(t *testing.T) {
	node := raftqtest.StartNode(t)
	ctx, stop := context.WithTimeout(context.Background(), 2*time.Minute)
	defer stop()
	e := environment{ctx: ctx, client: node.Client(setTenant), db: startOutbox(t, node)}
	worker := raftq.NewWorker(e.client, raftq.WorkerConfig{})
	greet.Handle(worker, func(_ context.Context, task *raftq.Task[string]) (string, error) {
		return task.Args + " of " + task.Tenant, nil
	})
	crawl.Handle(worker, e.submitNextPage)
	go worker.Run(ctx)

	t.Run("Commit_RunsTheJobInTheCallersContext", e.testCommit)
	t.Run("Rollback_SubmitsNothing", e.testRollback)
	t.Run("RejectedJob_FailsAlone", e.testRejection)
	t.Run("InHandler_DoesNotMatchItsOwnKeyAndRefusesAGroup", e.testHandler)
	t.Run("DatabaseError_IsWrapped", e.testDatabaseError)
}

func (e environment) testCommit(t *testing.T) {
	tx := must(e.db.BeginTx(e.ctx, nil))
	job := must(greet.SubmitTx(context.WithValue(e.ctx, tenantKey{}, "acme"), e.client, tx, "ann\x00"))
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}

	if result, err := greet.OutboxJob(e.client, job.ID).Wait(e.ctx); result != "ann\x00 of acme" {
		t.Errorf("got %q, %v", result, err)
	}
}

func (e environment) testRollback(t *testing.T) {
	tx := must(e.db.BeginTx(e.ctx, nil))
	dropped := must(greet.SubmitTx(e.ctx, e.client, tx, "dropped", raftq.Queue("rollback")))
	if err := tx.Rollback(); err != nil {
		t.Fatal(err)
	}
	kept := must(must(greet.SubmitTx(e.ctx, e.client, e.db, "kept", raftq.Queue("rollback"))).Job(e.ctx))

	if jobs := must(e.client.ListJobs(e.ctx, raftq.JobFilter{Queue: "rollback"})); len(jobs) != 1 || jobs[0].ID != kept.ID {
		t.Errorf("got the jobs %v, want only %d", jobs, kept.ID)
	}
	ctx, cancel := context.WithTimeout(e.ctx, 10*time.Millisecond)
	defer cancel()
	if _, err := dropped.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want the context's error", err)
	}
}

func (e environment) testRejection(t *testing.T) {
	connection := must(e.db.Conn(e.ctx))
	defer connection.Close()
	plain := raftq.Spec{Kind: "greet", Args: "bob", Queue: "unserved"}

	jobs := must(e.client.SubmitTx(e.ctx, connection, greet.Spec("ann", raftq.Retries(-1)), plain))

	if _, err := jobs[0].Wait(e.ctx); !errors.Is(err, raftq.ErrInvalid) {
		t.Errorf("got %v, want ErrInvalid", err)
	}
	if info := must(must(jobs[1].Job(e.ctx)).Info(e.ctx)); string(info.Args) != `"bob"` {
		t.Errorf("got the payload %s", info.Args)
	}
}

func (e environment) submitNextPage(ctx context.Context, _ *raftq.Task[int]) (int64, error) {
	if _, err := crawl.SubmitTx(ctx, e.client, e.db, 2, raftq.Group("site")); !errors.Is(err, raftq.ErrInvalid) {
		return 0, errors.New("the group was not refused")
	}
	return must(must(crawl.SubmitTx(ctx, e.client, e.db, 2, raftq.Queue("unserved"))).Job(ctx)).ID, nil
}

func (e environment) testHandler(t *testing.T) {
	job := must(crawl.Submit(e.ctx, e.client, 1))

	if next, err := job.Wait(e.ctx); err != nil || next == job.ID {
		t.Errorf("got the job %d and %v, want a new job", next, err)
	}
}

func (e environment) testDatabaseError(t *testing.T) {
	tx := must(e.db.BeginTx(e.ctx, nil))
	defer tx.Rollback()
	must(tx.ExecContext(e.ctx, "SET LOCAL search_path = nowhere"))

	if _, err := greet.SubmitTx(e.ctx, e.client, tx, "ann"); !errors.Is(err, raftq.ErrNoOutbox) {
		t.Errorf("got %v, want ErrNoOutbox", err)
	}
	var aborted *pq.Error
	if _, err := greet.SubmitTx(e.ctx, e.client, tx, "ann"); !errors.As(err, &aborted) || errors.Is(err, raftq.ErrNoOutbox) {
		t.Errorf("got %v, want the driver's error", err)
	}
}
