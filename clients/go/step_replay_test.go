package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

func (e environment) divergedSteps(id int64) []string {
	var summary struct{ Diverged struct{ Steps []string } }
	assertIs(e.T, e.client.Do(e.ctx, http.MethodGet, fmt.Sprintf("/v1/jobs/%d/steps/summary", id), nil, &summary), nil)
	return summary.Diverged.Steps
}

func TestUndo_WrappedStepError_GetsTypedResultsAndTheValuesOfTheStepsContext(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	type tenantKey struct{}
	undone := make(chan string, 2)
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		ctx, cancel := context.WithCancel(context.WithValue(ctx, tenantKey{}, "acme"))
		defer cancel()
		children := []raftq.Child[string]{echo.Child("a", raftq.Queue(e.queue))}
		_, _ = raftq.AllWith(ctx, "book", children, raftq.Undo(func(ctx context.Context, seats *[]string) error {
			undone <- fmt.Sprint(*seats, " ", ctx.Value(tenantKey{}))
			return ctx.Err()
		}))
		decline := func(context.Context) (int, error) { return 0, errors.New("declined") }
		_, err := raftq.StepWith(ctx, "pay", decline, raftq.Undo(func(_ context.Context, amount *int) error {
			undone <- fmt.Sprint(amount)
			return nil
		}))
		return "", fmt.Errorf("order: %w", err)
	})

	assertContains(t, e.awaitFailure(e.submitFlow("")).Message, "declined")
	assertEqual(t, []string{receive(t, undone), receive(t, undone)}, []string{"<nil>", "[a] acme"})
}

func TestUndo_FunctionOutlastsItsStep_FollowsTheFunction(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	events := make(chan string, 2)
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		book := func(ctx context.Context) (string, error) {
			<-ctx.Done()
			time.Sleep(200 * time.Millisecond) // An undo that does not wait gets the time to overtake this function.
			events <- "booked"
			return "", nil
		}
		undo := raftq.Undo(func(context.Context, *string) error { events <- "undone"; return nil })
		return raftq.StepWith(ctx, "book", book, undo, raftq.StepTimeLimit(time.Millisecond))
	})

	e.awaitFailure(e.submitFlow(""))
	assertEqual(t, []string{receive(t, events), receive(t, events)}, []string{"booked", "undone"})
}

func TestReplay_TimerHasWonAgainstAStep_TakesTheSamePath(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.workOnFlowsWith(time.Hour, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		notified := make(chan struct{})
		card := inBackground(func() error {
			return errorOf(raftq.Step(ctx, "card", func(context.Context) (any, error) { <-notified; return nil, nil }))
		})
		select {
		case err := <-card:
			_, _ = new(stepLog).step(ctx, "notify", nil)
			return "card", err
		case <-time.After(300 * time.Millisecond):
		}

		_, _ = new(stepLog).step(ctx, "notify", nil)
		close(notified)
		if err := <-card; err != nil || task.Attempt > 1 {
			return "timer", err
		}
		return "", raftq.Snooze(0)
	})

	assertEqual(t, must(e.submitFlow("").Wait(e.ctx)), "timer")
}

func TestWaitFor_DeadlineBeyondThePendingWorkTimeout_Expires(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	e.workOnFlowsWith(time.Nanosecond, func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		return fmt.Sprint(waitFor(ctx, "approval")), nil
	})

	assertEqual(t, must(e.submitFlow("").Wait(e.ctx)), "context deadline exceeded")
}

func TestReplay_UnknownBranchReachesItsStoredStepLate_Recovers(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var log stepLog
	diverged := make(chan struct{})
	e.workOnFlowsWith(time.Hour, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		if task.Attempt == 1 {
			_, _ = log.step(ctx, "branch", nil)
			return "", raftq.Snooze(0)
		}
		branch := inBackground(func() error { <-diverged; return errorOf(log.step(ctx, "branch", nil)) })
		if _, err := log.step(ctx, "next", nil); err != nil {
			return "", err
		}
		return "done", <-branch
	})

	job := e.submitFlow("")
	eventually(t, func() bool { return len(e.divergedSteps(job.ID)) > 0 })
	close(diverged)

	assertEqual(t, must(job.Wait(e.ctx)), "done")
	assertEqual(t, log.String(), "branch next")
}

func TestChanged_CalledByTwoBranches_GivesOneAnswer(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	var newPaths atomic.Int32
	branch := func(ctx context.Context) error {
		isChanged, err := raftq.Changed(ctx, "v2")
		if isChanged {
			newPaths.Add(1)
		}
		return err
	}
	e.workOnFlows(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		return "", inGroup(ctx, branch, branch)
	})

	must(e.submitFlow("").Wait(e.ctx))
	assertEqual(t, newPaths.Load(), 2)
}
