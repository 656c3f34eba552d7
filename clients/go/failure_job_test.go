package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"raftq.invalid/raftq"
)

func TestOnFailureJob_FinalFailure_PassesThePayloadTheFailureAndTheContext(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.client = e.node.Client(func(next raftq.SubmitFunc) raftq.SubmitFunc {
		return func(ctx context.Context, batch *raftq.Batch) ([]raftq.SubmitResult, error) {
			batch.Jobs[0].Meta["customer"] = "acme"
			batch.Jobs[0].Args = fmt.Sprint("/data/", batch.Jobs[0].Args)
			return next(ctx, batch)
		}
	})
	report := raftq.NewKind[string, raftq.NoResult]("report", raftq.Queue(e.queue))
	reports := make(chan string, 2)
	worker := e.newWorker(raftq.WorkerConfig{})
	echo.Handle(worker, func(context.Context, *raftq.Task[string]) (string, error) { return "", errors.New("no file") })
	report.Handle(worker, func(ctx context.Context, task *raftq.Task[string]) (raftq.NoResult, error) {
		failed := must(task.Inputs(ctx))[0]
		reports <- fmt.Sprintln(task.Args, task.Meta["customer"], failed.JobID, failed.Reason, failed.Message)
		return nil, nil
	})
	e.run(worker)

	for payload, failureJob := range map[string]raftq.FailureJob{"/data/own": report, "/data/other": report.Spec("other")} {
		job := e.submit("own", raftq.OnFailureJob(failureJob))
		assertEqual(t, receive(t, reports), fmt.Sprintln(payload, "acme", job.ID, "error", "no file"))
	}
}

func TestOnFailureJob_WithUniqueKey_IsRefused(t *testing.T) {
	_, err := echo.Spec("", raftq.OnFailureJob(echo.Spec("", raftq.Unique("key")))).MarshalJSON()

	assertContains(t, fmt.Sprint(err), "cannot have a key")
}
