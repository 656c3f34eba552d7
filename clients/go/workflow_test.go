package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

var flow = raftq.NewKind[string, string]("flow", raftq.Backoff(0, time.Millisecond))

type flowHandler = func(ctx context.Context, task *raftq.Task[string]) (string, error)

// A stepLog lists the step functions that have run.
type stepLog struct {
	mu    sync.Mutex
	names []string
}

// step runs a step that returns its name and err.
func (l *stepLog) step(ctx context.Context, name string, err error) (string, error) {
	return raftq.Step(ctx, name, func(context.Context) (string, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.names = append(l.names, name)
		return name, err
	})
}

func (l *stepLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.names, " ")
}

// workOnFlows runs flows and their children in a single slot.
func (e environment) workOnFlows(handler flowHandler) (stop func()) {
	return e.workOnFlowsWith(time.Second, handler)
}

func (e environment) workOnFlowsWith(pendingWorkTimeout time.Duration, handler flowHandler) (stop func()) {
	worker := e.newWorker(raftq.WorkerConfig{Slots: 1, GracePeriod: -1, StopTimeout: patience, PendingWorkTimeout: pendingWorkTimeout})
	flow.Handle(worker, handler)
	echo.Handle(worker, failOnEmpty)
	return e.run(worker)
}

func (e environment) submitFlow(args string, options ...raftq.Option) *raftq.Job[string] {
	return must(flow.Submit(e.ctx, e.client, args, append(options, raftq.Queue(e.queue))...))
}

func (e environment) awaitStatus(id int64, status raftq.Status) {
	e.Helper()
	eventually(e.T, func() bool { return must(e.client.JobInfo(e.ctx, id)).Status == status })
}

func (e environment) signal(job *raftq.Job[string], name string, value any) {
	e.Helper()
	assertIs(e.T, job.SendSignal(e.ctx, raftq.Signal{Name: name, Value: value}), nil)
}

func waitFor(ctx context.Context, name string) error {
	_, err := raftq.WaitFor[any](ctx, name, raftq.WaitOptions{})
	return err
}

func errorOf[T any](_ T, err error) error { return err }

func TestWorkflow_EveryTypeOfStep_RunsOnceInOneSlot(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var log stepLog
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		// Ignoring the errors must change nothing.
		defer log.step(ctx, "deferred", nil)
		first, _ := log.step(ctx, "first", nil)
		none, _ := raftq.All[string](ctx, "none")
		both, _ := raftq.All(ctx, "both", echo.Child("a", raftq.Queue(e.queue), raftq.Priority(1)), echo.Child("b", raftq.Queue(e.queue)))
		one, _ := echo.Call(ctx, "one", "c", raftq.Queue(e.queue))
		_ = raftq.Sleep(ctx, "nap", time.Millisecond)
		early, _ := raftq.WaitFor[int](ctx, "early", raftq.WaitOptions{Signal: "vote"})
		late, _ := raftq.WaitFor[int](ctx, "late", raftq.WaitOptions{Signal: "vote", Timeout: time.Hour})
		decoded, _ := raftq.Step(ctx, "decoded", func(context.Context) (any, error) { return 1, nil })
		return fmt.Sprintf("%v %T", []any{first, none, both, one, early, late}, decoded), nil
	})

	job := e.submitFlow("", raftq.AtMostOnce())
	for range 2 {
		assertIs(t, job.SendSignal(e.ctx, raftq.Signal{Name: "vote", Value: 1, Key: "once"}), nil)
	}
	e.signal(job, "vote", 2)

	assertEqual(t, must(job.Wait(e.ctx)), "[first [] [a b] c 1 2] json.Number")
	assertEqual(t, log.String(), "first deferred")
	assertIs(t, job.SendSignal(e.ctx, raftq.Signal{Name: "vote"}), raftq.ErrFinished)
}

func TestStep_Errors_UseRetriesThatEachRecordResets(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var log stepLog
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		_, flaky := log.step(ctx, "a", errors.New("down"))
		_, _ = log.step(ctx, "b", errors.New("down"))
		_, _ = log.step(ctx, "c", raftq.Permanent(errors.New("declined")))
		_, timeout := raftq.WaitFor[int](ctx, "wait", raftq.WaitOptions{Timeout: -1})
		return fmt.Sprint(flaky, "; ", timeout), nil
	})

	job := e.submitFlow("", raftq.Retries(1))

	assertEqual(t, must(job.Wait(e.ctx)), `raftq: step "a" failed: down; raftq: step "wait" timed out`)
	assertEqual(t, log.String(), "a a b b c")
}

func TestAll_FailedChild_ExposesEveryOutcomeAndIsRetriedWithItsParent(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	failures := make(chan *raftq.StepError, 2)
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		_, err := raftq.All(ctx, "both", echo.Child("a", raftq.Queue(e.queue)), echo.Child("", raftq.Queue(e.queue)))
		var failure *raftq.StepError
		if errors.As(err, &failure) {
			failures <- failure
		}
		return "", err
	})

	job := e.submitFlow("")
	assertContains(t, e.awaitFailure(job).Message, "1 of 2 children did not succeed")
	children := receive(t, failures).Children
	assertEqual(t, must(raftq.DecodeResults[string](children[:1])), []string{"a"})
	assertEqual(t, children[1].Status, raftq.StatusError)
	assertEqual(t, children[1].Message, "empty")

	assertIs(t, e.client.Retry(e.ctx, job.ID), nil)
	assertEqual(t, receive(t, failures).Children, children)
	for index, child := range children {
		assertEqual(t, must(e.client.JobInfo(e.ctx, child.JobID)).Attempts, index+1)
	}
}

func TestWorkflow_Misuse_FailsPermanentlyEvenIfIgnored(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var log stepLog
	nest := func(ctx context.Context, inner func(context.Context) error) {
		_, _ = raftq.Step(ctx, "outer", func(ctx context.Context) (int, error) { return 0, inner(ctx) })
	}
	cases := map[string]func(ctx context.Context){
		"twice in one run": func(ctx context.Context) { _, _ = raftq.All[int](ctx, "a"); _ = waitFor(ctx, "a") },
		"printable text":   func(ctx context.Context) { _, _ = log.step(ctx, "", nil) },
		`"own" inside`: func(ctx context.Context) {
			nest(ctx, func(ctx context.Context) error { return <-inBackground(func() error { return waitFor(ctx, "own") }) })
		},
		`"captured" inside`: func(ctx context.Context) {
			nest(ctx, func(context.Context) error { return waitFor(ctx, "captured") })
		},
		"cannot decode": func(ctx context.Context) {
			_, _ = raftq.All(ctx, "a", raftq.Child[int]{Spec: echo.Spec("text", raftq.Queue(e.queue))})
		},
		"is reserved": func(ctx context.Context) { _, _ = log.step(ctx, "undo(a)", nil) },
		"1 to 190 bytes": func(ctx context.Context) {
			_, _ = raftq.AllWith[int](ctx, strings.Repeat("a", 191), nil, raftq.Undo[[]int](nil))
		},
		`record step "cycle"`: func(ctx context.Context) {
			_, _ = echo.Call(ctx, "cycle", "a", raftq.Unique(`record step "cycle"`))
		},
		`record step "orphan"`: func(ctx context.Context) { _, _ = echo.Call(ctx, "orphan", "a", raftq.After(1<<40)) },
	}

	e.workOnFlows(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		cases[task.Args](ctx)
		_, _ = log.step(ctx, "afterward", nil)
		return "ignored", nil
	})

	for message := range cases {
		job := e.submitFlow(message, raftq.Retries(1), raftq.Backoff(time.Hour, time.Hour), raftq.Unique(message))
		assertContains(t, e.awaitFailure(job).Message, message)
	}

	assertEqual(t, log.String(), "")
	assertIs(t, waitFor(e.ctx, "outside"), raftq.ErrInvalid)
}

func TestStep_UnstorableResult_FailsOnlyTheStepAndUsesNoRetry(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	results := map[string]any{"cannot encode": math.NaN(), "the limit is": make([]byte, 2<<20)}
	var log stepLog
	e.workOnFlows(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		_, err := raftq.Step(ctx, "book", func(context.Context) (any, error) { return results[task.Args], nil })
		if errors.As(err, new(*raftq.StepError)) {
			_, _ = log.step(ctx, "undo", nil)
		}
		return "", err
	})

	for message := range results {
		job := e.submitFlow(message, raftq.Retries(1), raftq.Backoff(time.Hour, time.Hour))
		assertContains(t, e.awaitFailure(job).Message, message)
	}
	assertEqual(t, log.String(), "undo undo")
}

func TestStep_Fails_OnlyMiddlewareSeesTheOriginalError(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	declined := errors.New("declined")
	var matches []bool
	worker := e.newWorker(raftq.WorkerConfig{})
	worker.Use(func(next raftq.HandlerFunc) raftq.HandlerFunc {
		return func(ctx context.Context, task *raftq.RawTask) (any, error) {
			result, err := next(ctx, task)
			matches = append(matches, errors.Is(err, declined))
			return result, err
		}
	})

	flow.Handle(worker, func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		_, err := new(stepLog).step(ctx, "pay", declined)
		matches = append(matches, errors.Is(err, declined))
		return "", err
	})

	stop := e.run(worker)
	e.awaitFailure(e.submitFlow(""))
	stop()
	assertEqual(t, matches, []bool{false, true})
}

func TestStep_SnoozeShutdownOrTimeLimit_EndsTheAttempt(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	started := make(chan struct{}, 1)
	var isRepaired atomic.Bool
	handler := func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		result, err := raftq.Step(ctx, "work", func(ctx context.Context) (string, error) {
			if task.Attempt == 1 {
				return "", raftq.Snooze(0)
			} else if isRepaired.Load() {
				return "done", nil
			}
			raftq.Notify(started)
			<-ctx.Done()
			return "", errors.New("broken pipe")
		})
		if errors.As(err, new(*raftq.StepError)) {
			return "", err // This is the final run.
		}
		return result, nil
	}

	stop := e.workOnFlows(handler)
	limited := e.submitFlow("", raftq.TimeLimit(time.Second), raftq.GracePeriod(time.Hour))
	assertEqual(t, e.awaitFailure(limited).Reason, "time")
	select {
	case <-started:
	default: // On a slow machine, the limit expires before the step starts.
	}

	interrupted := e.submitFlow("")
	receive(t, started)
	stop()

	isRepaired.Store(true)
	e.workOnFlows(handler)
	assertEqual(t, must(interrupted.Wait(e.ctx)), "done")
}

func TestReplay_StepsBeyondTheGrant_AreReadInPages(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	large := strings.Repeat("x", 100<<10)
	var calls atomic.Int32
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		text, _ := raftq.Step(ctx, "large", func(context.Context) (string, error) { calls.Add(1); return large, nil })
		return echo.Call(ctx, "child", text, raftq.Queue(e.queue))
	})

	assertEqual(t, must(e.submitFlow("").Wait(e.ctx)) == large, true)
	assertEqual(t, calls.Load(), 1)
}

func TestSuspend_Rejected_EndsTheAttemptAccordingToTheCode(t *testing.T) {
	for code, want := range map[string]raftq.Status{
		"queue_full": raftq.StatusDelayed, "busy": raftq.StatusDelayed, "forbidden": raftq.StatusBuried, "too_large": raftq.StatusBuried,
	} {
		t.Run(code, func(t *testing.T) {
			e := intercepted(t, func(r sentRequest) *http.Response {
				if !strings.Contains(r.body, `"do":"suspend"`) {
					return nil
				}
				return respond(http.StatusOK, fmt.Sprintf(`{"results": [{"error": {"code": %q, "message": "injected"}}]}`, code))
			})
			e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) { return echo.Call(ctx, "child", "a") })

			job := e.submitFlow("", raftq.Retries(1), raftq.Backoff(time.Hour, time.Hour))
			e.awaitStatus(job.ID, want)
			assertContains(t, must(job.Info(e.ctx)).Error, "injected")
		})
	}
}

func TestAll_SubmitMiddleware_ChangesTheChildren(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	client := e.node.Client(func(next raftq.SubmitFunc) raftq.SubmitFunc {
		return func(ctx context.Context, batch *raftq.Batch) ([]raftq.SubmitResult, error) {
			batch.Jobs[0].Meta["trace"] = "t"
			return next(ctx, batch)
		}
	})
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	flow.Handle(worker, func(ctx context.Context, _ *raftq.Task[string]) (string, error) { return echo.Call(ctx, "child", "a") })

	echo.Handle(worker, func(_ context.Context, task *raftq.Task[string]) (string, error) {
		return fmt.Sprint(task.Meta["trace"], " ", task.Tenant), nil
	})
	e.run(worker)

	job := must(flow.Submit(e.ctx, e.client, "", raftq.Tenant("acme")))
	assertEqual(t, must(job.Wait(e.ctx)), "t acme")
}
