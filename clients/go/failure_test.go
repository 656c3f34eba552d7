package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

func TestHold_Retry_IsRejectedUntilUnhold(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	job := e.submit("a")

	assertIs(t, e.client.Hold(e.ctx, job.ID), nil)
	assertEqual(t, e.awaitFailure(job).State, raftq.StateOnHold)
	assertIs(t, e.client.Retry(e.ctx, job.ID), raftq.ErrConflict)
	assertIs(t, e.client.Unhold(e.ctx, job.ID), nil)

	e.work(failOnEmpty)
	assertEqual(t, must(job.Wait(e.ctx)), "a")
	assertEqual(t, must(e.client.Rerun(e.ctx, job.ID)) > job.ID, true)
}

func TestOnFailure_Error_FreesTheKeyAndUnblocksTheGroup(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	options := []raftq.Option{raftq.OnFailure(raftq.FailureError), raftq.Unique(e.queue)}
	child := e.submit("", append(options, raftq.Group(e.queue))...)
	parent := e.submit("parent", raftq.AfterGroup(e.queue, raftq.AnyOutcome))

	e.work(failOnEmpty)

	assertEqual(t, e.awaitFailure(child).Status, raftq.StatusError)
	assertEqual(t, must(parent.Wait(e.ctx)), "parent")
	assertEqual(t, e.submit("again", options...).Existed, false)
}

func TestAfter_FailedJob_StartsOnlyACleanupJob(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	failed := e.submit("")
	anyOutcome := e.submit("any", raftq.After(failed.ID, raftq.StatusSuccess, raftq.StatusError))
	cleanup := e.submit("cleanup", raftq.After(failed.ID, raftq.StateFailed))

	e.work(failOnEmpty)

	assertEqual(t, must(cleanup.Wait(e.ctx)), "cleanup")
	assertEqual(t, must(anyOutcome.Info(e.ctx)).Status, raftq.StatusBlocked)
}

func TestWork_RetryAfter_ReplacesTheBackoffAndUsesARetry(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.work(func(_ context.Context, task *raftq.Task[string]) (string, error) {
		delays := map[string]time.Duration{"now": 0, "never": math.MaxInt64}
		return "", fmt.Errorf("attempt %d: %w", task.Attempt, raftq.RetryAfter(delays[task.Args], errors.New("busy")))
	})

	now := e.submit("now", raftq.Retries(1), raftq.Backoff(time.Hour, time.Hour))
	assertEqual(t, e.awaitFailure(now).Message, "attempt 2: busy")

	never := e.submit("never", raftq.Retries(1), raftq.Backoff(0, time.Millisecond))
	eventually(t, func() bool { return must(never.Info(e.ctx)).Error != "" })
	info := must(never.Info(e.ctx))
	assertEqual(t, info.Status, raftq.StatusDelayed)
	assertEqual(t, info.Attempts, 1)

	assertEqual(t, raftq.RetryAfter(time.Second, nil), nil)
}

func TestWork_AtMostOnceJob_SurvivesASnoozeButNotAnInterruption(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	job := e.submit("a", raftq.AtMostOnce(), raftq.Retries(3))
	ctx, stop := context.WithCancel(e.ctx)
	defer stop()

	worker := e.newWorker(raftq.WorkerConfig{GracePeriod: -1, StopTimeout: patience})
	echo.Handle(worker, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		if task.Attempt == 1 {
			return "", raftq.Snooze(0)
		}
		stop()
		return awaitSignal(ctx, task)
	})

	assertIs(t, worker.Run(ctx), nil)
	info := must(job.Info(e.ctx))
	assertEqual(t, info.Status, raftq.StatusBuried)
	assertEqual(t, info.FailReason, "lost_contact")
	assertEqual(t, info.Attempts, 2)
}

func TestCancelAndRetry_FinishedJobs_ChangeNothing(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	canceled, succeeded := e.submit("a", raftq.Delay(time.Hour)), e.submit("b")

	assertIs(t, canceled.Cancel(e.ctx), nil)
	assertIs(t, canceled.Cancel(e.ctx), raftq.ErrFinished)

	e.work(returnArgs)
	must(succeeded.Wait(e.ctx))

	assertIs(t, e.client.Retry(e.ctx, succeeded.ID), nil)
	assertEqual(t, must(succeeded.Info(e.ctx)).Status, raftq.StatusSuccess)
}

func TestSetSchedule_PausedSchedule_StaysPaused(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	schedule := raftq.Schedule{Name: "digest", Every: time.Hour, Job: echo.Spec("a")}
	assertIs(t, e.client.SetSchedule(e.ctx, schedule), nil)
	assertIs(t, e.client.PauseSchedule(e.ctx, schedule.Name), nil)
	assertIs(t, e.client.SetSchedule(e.ctx, schedule), nil)
	assertEqual(t, must(e.client.Schedules(e.ctx))[0].Paused, true)
}

func TestWait_BehindFailedJob_EndsAndNamesThatJob(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	member := e.submit("", raftq.Group(e.queue))
	callback := e.submit("callback", raftq.AfterGroup(e.queue, raftq.StateSucceeded))

	e.work(failOnEmpty)

	failure := e.awaitFailure(callback)
	assertEqual(t, failure.Status, raftq.StatusBlocked)
	assertEqual(t, failure.Summary, fmt.Sprintf("job %d waits for job %d, which has failed", callback.ID, member.ID))
}

func TestAfterGroup_UnknownGroupOrUnstatedOutcome_IsRejected(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	submit := func(options ...raftq.Option) error {
		return errorOf(echo.Submit(e.ctx, e.client, "", append(options, raftq.Queue(e.queue))...))
	}

	assertIs(t, submit(raftq.AfterGroup(e.queue, raftq.StateSucceeded)), raftq.ErrInvalid)
	assertIs(t, e.client.StartBatch(e.ctx, e.queue), nil)
	assertIs(t, submit(raftq.AfterGroup(e.queue, raftq.StateSucceeded)), nil)
	assertIs(t, submit(raftq.AfterGroup(e.queue)), raftq.ErrInvalid)
	assertIs(t, submit(raftq.AfterGroup(e.queue), raftq.Group(e.queue)), nil)
}
