package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

func (e environment) logOf(job *raftq.Job[string]) []string {
	var texts []string
	for _, line := range must(e.client.JobLog(e.ctx, job.ID)) {
		texts = append(texts, line.Text)
	}
	return texts
}

func TestStep_ContextEnds_IsAbandonedAndReturnsTheSameErrorInAReplay(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var charges atomic.Int32
	e.workOnFlows(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		cardContext, cancel := context.WithCancel(ctx)
		defer cancel()
		_, card := raftq.Step(cardContext, "card", func(ctx context.Context) (any, error) {
			charges.Add(1)
			cancel()
			return nil, ctx.Err()
		})

		// Only the first run has a short timeout, so a replay has to take the error from the history.
		waitContext, cancel := context.WithTimeout(ctx, time.Duration(task.Attempt-1)*time.Hour+time.Millisecond)
		defer cancel()
		early := errorOf(raftq.WaitFor[string](waitContext, "early", raftq.WaitOptions{Signal: "vote"}))
		vote, err := raftq.WaitFor[string](ctx, "late", raftq.WaitOptions{Signal: "vote"})
		return fmt.Sprint(card, "; ", early, "; ", vote), err
	})

	job := e.submitFlow("")
	e.awaitStatus(job.ID, raftq.StatusBlocked)

	e.signal(job, "vote", "yes")
	assertEqual(t, must(job.Wait(e.ctx)), "context canceled; context deadline exceeded; yes")
	assertEqual(t, charges.Load(), 1)
}

func TestStep_IgnoresItsTimeLimitOrLosesARace_DoesNotHoldUpTheHandler(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	ignoreContext := func(context.Context) (string, error) { <-e.ctx.Done(); return "late", nil }
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		var failure *raftq.StepError
		if _, err := raftq.StepWith(ctx, "limited", ignoreContext, raftq.StepTimeLimit(time.Millisecond)); !errors.As(err, &failure) {
			return "", err
		}
		winner, _ := raftq.Race(ctx, raftq.StepCase("loser", ignoreContext, nil), raftq.SleepCase("nap", 0))
		return failure.Reason + " " + winner, waitFor(ctx, "approval")
	})

	job := e.submitFlow("")
	e.awaitStatus(job.ID, raftq.StatusBlocked)

	e.signal(job, "approval", nil)
	assertEqual(t, must(job.Wait(e.ctx)), "time nap")
	assertEqual(t, e.logOf(job), nil)
}

func TestStep_TypedError_KeepsItsTypeReasonAndDataButNotItsValue(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	failures := make(chan error, 1)
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		_, err := raftq.Step(ctx, "read", func(context.Context) (any, error) {
			return nil, raftq.WithReason(&os.PathError{Op: "open", Path: "a", Err: io.EOF}, "missing", []int{1})
		})
		failures <- err
		return "", nil
	})

	e.submitFlow("")

	assertEqual[error](t, receive(t, failures), &raftq.StepError{
		Step: "read", Message: "open a: EOF", Type: "fs.PathError", Reason: "missing", Data: []byte("[1]"),
	})
}

func TestSleep_JobWithATimeLimit_MovesTheDeadline(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		before, _ := ctx.Deadline()
		err := raftq.Sleep(ctx, "nap", 0)
		after, _ := ctx.Deadline()
		return fmt.Sprint(after.After(before)), err
	})

	assertEqual(t, must(e.submitFlow("", raftq.TimeLimit(time.Hour)).Wait(e.ctx)), "true")
}

func TestSignalUnique_FailedRecipient_ReturnsItsState(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.workOnFlows(func(context.Context, *raftq.Task[string]) (string, error) { return "", io.EOF })
	e.awaitFailure(e.submitFlow("", raftq.Unique("chat")))
	assertEqual(t, must(e.client.SignalUnique(e.ctx, "chat", raftq.Signal{Name: "message"}, nil)).State, raftq.StateFailed)
}

func TestRun_StoppedWithoutGracePeriodWhileLingering_KeepsAnAtMostOnceJob(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	handler := func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		return "done", waitFor(ctx, "approval")
	}

	stop := e.workOnFlows(handler)
	job := e.submitFlow("", raftq.AtMostOnce())
	eventually(t, func() bool {
		var page struct{ Steps []any }
		assertIs(t, e.client.Do(e.ctx, http.MethodGet, fmt.Sprintf("/v1/jobs/%d/steps", job.ID), nil, &page), nil)
		return len(page.Steps) > 0
	})

	stop()
	e.signal(job, "approval", nil)
	e.workOnFlows(handler)
	assertEqual(t, must(job.Wait(e.ctx)), "done")
}
