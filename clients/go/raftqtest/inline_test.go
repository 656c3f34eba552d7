package raftqtest_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

type echoHandler = func(context.Context, *raftq.Task[string]) (string, error)

func echoWorker(client *raftq.Client, handler echoHandler) *raftq.Worker {
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	echo.Handle(worker, handler)
	return worker
}

func submit(t *testing.T, client *raftq.Client, args string, options ...raftq.Option) *raftq.Job[string] {
	t.Helper()
	job, err := echo.Submit(context.Background(), client, args, options...)
	if err != nil {
		t.Fatal(err)
	}
	return job
}

func assertRefused(t *testing.T, outcome any) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(outcome), "raftqtest.StartNode") {
		t.Errorf("got %v, want a refusal that names the real fixture", outcome)
	}
}

func TestDrain_HandlerSubmitsJobs_RunsThemToo(t *testing.T) {
	cluster := raftqtest.New(t)
	client := cluster.Client()
	submit(t, client, "aaa")

	cluster.Drain(echoWorker(client, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		if task.Args == "" {
			return "", nil
		}
		_, err := echo.Submit(ctx, client, task.Args[1:])
		return "", err
	}))

	if jobs := raftqtest.Jobs(cluster, echo); len(jobs) != 4 || jobs[3].Status != raftq.StatusSuccess {
		t.Errorf("got %+v", jobs)
	}
}

func TestWait_PlainJobs_AgreesWithANode(t *testing.T) {
	ctx, stop := context.WithTimeout(context.Background(), 2*time.Minute)
	defer stop()
	handler := func(_ context.Context, task *raftq.Task[string]) (string, error) {
		failures := map[string]error{"error": errors.New("down"), "permanent": raftq.Permanent(errors.New("declined"))}
		description := fmt.Sprint(task.JobID, task.Queue, task.Meta, task.Attempt, task.Failures, task.Retries, "<>")
		return description, errors.Join(task.SetProgress(1), failures[task.Args])
	}
	runAll := func(client *raftq.Client) (outcomes []string) {
		go echoWorker(client, handler).Run(ctx)
		for retries, args := range []string{"error", "permanent", "success"} {
			job := submit(t, client, args, raftq.Retries(retries), raftq.Name("a b"), raftq.Meta("user", 1),
				raftq.Backoff(time.Second, time.Minute), raftq.TimeLimit(time.Hour), raftq.GracePeriod(0))
			info, err := client.Wait(ctx, job.ID)
			if info == nil {
				t.Fatal(err)
			}
			// Only a node has titles and times.
			info.Title, info.SubmittedAt, info.StartedAt, info.FinishedAt = "", time.Time{}, time.Time{}, time.Time{}
			outcomes = append(outcomes, fmt.Sprintf("%+v %v", *info, err))
		}
		return outcomes
	}

	if got, want := runAll(raftqtest.New(t).Client()), runAll(raftqtest.StartNode(t).Client()); !reflect.DeepEqual(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestClient_CallThatNeedsANode_IsRefused(t *testing.T) {
	ctx, cluster := context.Background(), raftqtest.New(t)
	client := cluster.Client()
	job := submit(t, client, "a", raftq.IdempotencyKey("a"))

	for _, option := range []raftq.Option{
		raftq.IdempotencyKey("a"), raftq.Delay(time.Second), raftq.Unique("a"), raftq.Priority(1), raftq.Limit("db", 1),
		raftq.Group("g"), raftq.Queue("bad queue"), raftq.Retries(-1), raftq.Field("lost_limit", 1),
	} {
		_, err := echo.Submit(ctx, client, "a", option)
		assertRefused(t, err)
	}
	assertRefused(t, job.SendSignal(ctx, raftq.Signal{Name: "go"}))
	assertRefused(t, job.Cancel(ctx))

	if jobs := raftqtest.Jobs(cluster, echo); len(jobs) != 1 {
		t.Errorf("got %+v", jobs)
	}
}

func TestDrain_HandlerNeedsANode_FailsTheTestAndHasNoResult(t *testing.T) {
	var hasStepRun atomic.Bool
	for name, handler := range map[string]echoHandler{
		"ignored step": func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
			_, _ = raftq.Step(ctx, "charge", func(context.Context) (bool, error) { return hasStepRun.Swap(true), nil })
			return "", nil
		},
		"ignored refusal": func(ctx context.Context, task *raftq.Task[string]) (string, error) {
			_, _ = task.Inputs(ctx)
			return "", nil
		},
		"sleep": func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
			return "", raftq.Sleep(ctx, "nap", 0)
		},
		"snooze": func(context.Context, *raftq.Task[string]) (string, error) { return "", raftq.Snooze(0) },
		"retry":  func(context.Context, *raftq.Task[string]) (string, error) { return "", errors.New("down") },
		"failure job": func(context.Context, *raftq.Task[string]) (string, error) {
			return "", raftq.Permanent(errors.New("declined"))
		},
		"timeout": func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
			<-ctx.Done()
			return "", nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			recorder := failureRecorder{t, make(chan string)}
			cluster := raftqtest.New(recorder)
			limit := map[string]time.Duration{"timeout": time.Millisecond}[name]
			job := submit(t, cluster.Client(), "a", raftq.Retries(1), raftq.TimeLimit(limit), raftq.OnFailureJob(echo))

			go func() {
				defer close(recorder.message)
				cluster.Drain(echoWorker(cluster.Client(), handler))
			}()

			assertRefused(t, <-recorder.message)
			_, err := job.Wait(context.Background())
			assertRefused(t, err)
		})
	}

	if hasStepRun.Load() {
		t.Error("the step's function has run")
	}
}
