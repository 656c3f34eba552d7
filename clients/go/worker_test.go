package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

func TestWork_HandlerPanics_FailsOnlyThatJob(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.work(func(_ context.Context, task *raftq.Task[string]) (string, error) {
		switch task.Args {
		case "panic":
			panic("boom")
		case "exit":
			runtime.Goexit()
		case "nil error":
			return "", (*raftq.JobError)(nil)
		}
		return task.Args, nil
	})

	for args, text := range map[string]string{"panic": "worker_test.go", "exit": "Goexit", "nil error": "nil pointer"} {
		failure := e.awaitFailure(e.submit(args))
		assertEqual(t, failure.Reason, "panic")
		assertContains(t, failure.Message, text)
	}

	assertEqual(t, must(e.submit("fine").Wait(e.ctx)), "fine")
}

func TestWork_HandlerFails_UsesRetriesUnlessPermanent(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.work(func(_ context.Context, task *raftq.Task[string]) (string, error) {
		err := fmt.Errorf("attempt %d", task.Attempt)
		if task.Args == "permanent" {
			err = fmt.Errorf("wrapped %w", raftq.Permanent(err))
		}
		return "", err
	})

	for args, want := range map[string]string{"temporary": "attempt 3", "permanent": "wrapped attempt 1"} {
		job := e.submit(args, raftq.Retries(2), raftq.Backoff(0, time.Millisecond))
		expected := raftq.JobError{JobID: job.ID, State: raftq.StateFailed, Status: raftq.StatusBuried, Reason: "error", Message: want, Summary: want}
		assertEqual(t, *e.awaitFailure(job), expected)
	}
}

func TestWork_LongInvalidErrorText_IsTruncatedToValidUTF8(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.work(func(context.Context, *raftq.Task[string]) (string, error) {
		return "", errors.New("\xff" + strings.Repeat("😀", 2000))
	})

	message := e.awaitFailure(e.submit("a")).Message
	assertEqual(t, len(message), 4095)
	assertEqual(t, utf8.ValidString(message), true)
}

func TestWork_UnusablePayloadOrResult_FailsPermanently(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	worker := e.newWorker(raftq.WorkerConfig{})
	raftq.NewKind[int, float64]("echo").Handle(worker, func(context.Context, *raftq.Task[int]) (float64, error) {
		return math.NaN(), nil
	})
	e.run(worker)

	assertContains(t, e.awaitFailure(e.submit("text", raftq.Retries(5))).Message, "cannot decode the payload as int")

	id := must(e.client.Submit(e.ctx, raftq.Spec{Kind: "echo", Queue: e.queue, Args: 1, Retries: 5})).ID
	assertContains(t, e.awaitFailure(echo.Job(e.client, id)).Message, "cannot encode the result")
}

func TestWork_ServerRejectsResult_FailsPermanently(t *testing.T) {
	e := onNode(t)
	e.work(func(context.Context, *raftq.Task[string]) (string, error) { return strings.Repeat("x", 3<<20), nil })
	assertContains(t, e.awaitFailure(e.submit("a", raftq.Retries(5))).Message, "too_large")
}

func TestWork_Snooze_KeepsUpdatesAndUsesNoRetry(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.work(func(_ context.Context, task *raftq.Task[string]) (string, error) {
		checkpoint := "none"
		assertIs(t, task.LoadCheckpoint(&checkpoint), nil)
		task.Logf("checkpoint %s", checkpoint)
		if checkpoint != "none" {
			return fmt.Sprint("attempt ", task.Attempt), nil
		}
		return "", errors.Join(task.SaveCheckpoint("saved"), raftq.Snooze(time.Hour))
	})

	job := e.submit("a")
	eventually(t, func() bool { return must(job.Info(e.ctx)).Status == raftq.StatusDelayed })
	assertIs(t, e.client.Retry(e.ctx, job.ID), nil)

	assertEqual(t, must(job.Wait(e.ctx)), "attempt 2")
	lines := must(e.client.JobLog(e.ctx, job.ID))
	assertEqual(t, lines[0].Text, "checkpoint none")
	assertEqual(t, lines[1].Text, "checkpoint saved")
}

func TestWork_ProgressAndLogs_ArriveWhileRunningAndInOrder(t *testing.T) {
	const lineCount = 1200
	t.Parallel()
	e := onNode(t)
	proceed := make(chan struct{})
	e.work(func(_ context.Context, task *raftq.Task[string]) (string, error) {
		assertIs(t, task.SetProgress(strings.Repeat("x", 5000)), raftq.ErrTooLarge)
		assertIs(t, task.SetProgress(50), nil)
		<-proceed
		for index := range lineCount {
			task.Logf("%d", index)
		}
		return "", nil
	})

	job := e.submit("a", raftq.Lease(time.Hour))
	eventually(t, func() bool { return string(must(job.Info(e.ctx)).Progress) == "50" })
	close(proceed)
	must(job.Wait(e.ctx))

	lines := must(e.client.JobLog(e.ctx, job.ID))
	assertEqual(t, len(lines), lineCount)
	for index, line := range lines {
		assertEqual(t, line.Text, fmt.Sprint(index))
	}
}

func TestWork_RenewalReportsCancellation_EndsContext(t *testing.T) {
	e := intercepted(t, func(r sentRequest) *http.Response {
		if strings.Contains(r.body, `"do":"touch"`) {
			return respond(http.StatusOK, `{"results": [{"ok": true, "cancel": "term", "stop": "canceled"}]}`)
		}
		return nil
	})
	e.work(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		task.Logf("a log line causes an early renewal")
		<-ctx.Done()
		return context.Cause(ctx).Error(), nil
	})

	assertEqual(t, must(e.submit("a").Wait(e.ctx)), raftq.ErrJobCanceled.Error())
}

func TestWork_Backlog_NeverExceedsSlotsOrLimits(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var running, limited atomic.Int32
	worker := e.newWorker(raftq.WorkerConfig{Slots: 3})
	echo.Handle(worker, func(_ context.Context, task *raftq.Task[string]) (string, error) {
		defer running.Add(-1)
		assertEqual(t, running.Add(1) <= 3, true)
		if task.Args == "limited" {
			defer limited.Add(-1)
			assertEqual(t, limited.Add(1), 1)
		}
		_, err := e.client.JobInfo(e.ctx, task.JobID)
		return "", err
	})

	var batch raftq.Batch
	for range 10 {
		batch.Jobs = append(batch.Jobs,
			echo.Spec("free", raftq.Queue(e.queue)), echo.Spec("limited", raftq.Queue(e.queue), raftq.Limit(e.queue, 1)))
	}
	results := must(e.client.SubmitBatch(e.ctx, batch))
	e.run(worker)

	for _, result := range results {
		assertEqual(t, must(e.client.Wait(e.ctx, result.ID)).Attempts, 1)
	}
}

func TestWork_Middleware_RunsInOrderAndSeesPanicsAsErrors(t *testing.T) {
	cluster := raftqtest.New(t)
	client := cluster.Client()
	var events []string
	trace := func(name string) raftq.Middleware {
		return func(next raftq.HandlerFunc) raftq.HandlerFunc {
			return func(ctx context.Context, task *raftq.RawTask) (any, error) {
				result, err := next(ctx, task)
				var panicked *raftq.PanicError
				events = append(events, fmt.Sprint(name, " ", errors.As(err, &panicked)))
				return result, err
			}
		}
	}

	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	echo.Handle(worker, func(context.Context, *raftq.Task[string]) (string, error) { panic("boom") })
	worker.Use(trace("outer"), trace("inner"))

	must(echo.Submit(context.Background(), client, "a"))
	cluster.Drain(worker)
	assertEqual(t, events, []string{"inner true", "outer true"})
}

func TestRun_Misconfigured_ReturnsErrInvalid(t *testing.T) {
	client := raftqtest.New(t).Client()
	assertIs(t, raftq.NewWorker(client, raftq.WorkerConfig{}).Run(context.Background()), raftq.ErrInvalid)
	worker := raftq.NewWorker(client, raftq.WorkerConfig{Slots: -1})
	echo.Handle(worker, returnArgs)
	assertIs(t, worker.Run(context.Background()), raftq.ErrInvalid)
}

func TestHandle_DuplicateKind_Panics(t *testing.T) {
	worker := raftq.NewWorker(raftqtest.New(t).Client(), raftq.WorkerConfig{})
	echo.Handle(worker, returnArgs)
	defer func() { assertContains(t, fmt.Sprint(recover()), "second handler") }()
	echo.Handle(worker, returnArgs)
}
