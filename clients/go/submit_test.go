package raftq_test

import (
	"context"
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

func TestSubmit_LargeIntegersAndNUL_RoundTripExactly(t *testing.T) {
	type payload struct {
		Min     int64
		Untyped any
		Text    string
	}

	t.Parallel()
	e := onNode(t)
	kind := raftq.NewKind[payload, payload]("exact", raftq.Queue(e.queue))
	worker := raftq.NewWorker(e.client, raftq.WorkerConfig{})
	kind.Handle(worker, func(_ context.Context, task *raftq.Task[payload]) (payload, error) { return task.Args, nil })
	e.run(worker)

	sent := payload{math.MinInt64, json.Number("18446744073709551615"), "a\x00<😀>"}
	assertEqual(t, must(must(kind.Submit(e.ctx, e.client, sent)).Wait(e.ctx)), sent)
}

func TestSubmit_AllOptions_ReachTheServer(t *testing.T) {
	e := onNode(t)
	first := e.submit("first")
	job := e.submit("second", raftq.Name("n"), raftq.Group("g"), raftq.Priority(-3), raftq.Delay(time.Minute),
		raftq.RunAt(time.Now().Add(time.Hour)), raftq.Retries(2), raftq.Backoff(time.Second, time.Minute), raftq.Lease(time.Hour),
		raftq.AtMostOnce(), raftq.Limit("db", 2), raftq.After(first.ID), raftq.Meta("k", "v"), raftq.Field("comment", "c"))

	var got, want map[string]any
	fields := "name,groups,priority,retries,backoff,lease_ms,rerun_on_loss,limits,meta,comment"
	assertIs(t, e.client.Do(e.ctx, "GET", "/v1/jobs/"+string(must(json.Marshal(job.ID)))+"?fields="+fields, nil, &got), nil)
	assertIs(t, json.Unmarshal([]byte(`{"name": "n", "groups": ["g"], "priority": -3, "retries": 2, "lease_ms": 3600000,
		"backoff": {"base_ms": 1000, "cap_ms": 60000}, "rerun_on_loss": false, "limits": ["db"], "meta": {"k": "v"},
		"comment": "c"}`), &want), nil)
	assertEqual(t, string(must(json.Marshal(got))), string(must(json.Marshal(want))))
}

func TestSubmit_DuplicateUniqueKey_ReturnsExistingJob(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	first, second := e.submit("a", raftq.Unique(e.queue)), e.submit("b", raftq.Unique(e.queue))
	assertEqual(t, first.Existed, false)
	assertEqual(t, second.Existed, true)
	assertEqual(t, second.ID, first.ID)
}

func TestSubmit_RepeatedIdempotencyKey_ReplaysOrConflicts(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	key := raftq.IdempotencyKey(e.queue)
	assertEqual(t, e.submit("a", key).ID, e.submit("a", key).ID)
	_, err := echo.Submit(e.ctx, e.client, "different", key)
	assertIs(t, err, raftq.ErrConflict)
}

func TestSubmit_UnusableInput_FailsLocally(t *testing.T) {
	client := raftqtest.New(t).Client()

	for _, test := range []struct {
		spec raftq.Spec
		want error
	}{
		{raftq.Spec{Kind: "k", Args: math.NaN()}, raftq.ErrInvalid},
		{raftq.Spec{Kind: "k", Args: strings.Repeat("x", 16<<20)}, raftq.ErrTooLarge},
	} {
		_, err := client.Submit(context.Background(), test.spec)
		assertIs(t, err, test.want)
	}
}

func TestSubmit_Middleware_RunsInOrderOnACopy(t *testing.T) {
	tag := func(name string) raftq.SubmitMiddleware {
		return func(next raftq.SubmitFunc) raftq.SubmitFunc {
			return func(ctx context.Context, batch *raftq.Batch) ([]raftq.SubmitResult, error) {
				batch.Jobs[0].Meta["path"] = batch.Jobs[0].Meta["path"].(string) + name
				return next(ctx, batch)
			}
		}
	}
	cluster := raftqtest.New(t)
	spec := echo.Spec("a", raftq.Meta("path", "/"))

	must(cluster.Client(tag("outer/"), tag("inner")).Submit(context.Background(), spec))

	assertEqual(t, raftqtest.Jobs(cluster, echo)[0].Meta["path"], any("/outer/inner"))
	assertEqual(t, spec.Meta["path"], any("/"))
}

func TestSubmitBatch_InvalidJob_FailsAloneUnlessAtomic(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	jobs := []raftq.Spec{echo.Spec("valid", raftq.Queue(e.queue)), {Queue: e.queue}}
	results := must(e.client.SubmitBatch(e.ctx, raftq.Batch{Jobs: jobs}))
	assertIs(t, results[0].Err, nil)
	assertIs(t, results[1].Err, raftq.ErrInvalid)

	results, err := e.client.SubmitBatch(e.ctx, raftq.Batch{Jobs: jobs, Atomic: true})
	assertIs(t, err, raftq.ErrInvalid)
	assertIs(t, results[0].Err, raftq.ErrAborted)
}

func TestSubmitBatch_Dependencies_OverridePriorities(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	step := raftq.NewKind[string, string]("echo", raftq.Queue(e.queue))
	results := must(e.client.SubmitBatch(e.ctx, raftq.Batch{Jobs: []raftq.Spec{
		step.Spec("a", raftq.Label("first")),
		step.Spec("b", raftq.Priority(-1), raftq.AfterLabel("first")),
		step.Spec("c", raftq.Priority(-2), raftq.After(-1), raftq.Group(e.queue)),
		step.Spec("d", raftq.Priority(-3), raftq.AfterGroup(e.queue, raftq.AnyOutcome)),
	}}))

	order := make(chan string, len(results))
	e.work(func(_ context.Context, task *raftq.Task[string]) (string, error) {
		order <- task.Args
		return "", nil
	})

	must(step.Job(e.client, results[3].ID).Wait(e.ctx))
	assertEqual(t, receive(t, order)+receive(t, order)+receive(t, order)+receive(t, order), "abcd")
}

func TestWait_CanceledOrMissingJob_ReturnsTypedError(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	job := e.submit("a")
	dependent := e.submit("b", raftq.After(job.ID))

	assertIs(t, job.Cancel(e.ctx), nil)
	assertEqual(t, e.awaitFailure(job).Status, raftq.StatusCanceled)
	assertEqual(t, e.awaitFailure(dependent).Status, raftq.StatusCanceled)

	_, err := e.client.Wait(e.ctx, 1<<40)
	assertIs(t, err, raftq.ErrNotFound)
}

func TestWait_ContextExpires_ReturnsContextError(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	ctx, cancel := context.WithTimeout(e.ctx, 20*time.Millisecond)
	defer cancel()
	_, err := e.submit("never runs").Wait(ctx)
	assertIs(t, err, context.DeadlineExceeded)
}

func TestSchedule_Lifecycle_IsVisibleInTheList(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	name := e.queue
	find := func() (found raftq.ScheduleInfo) {
		for _, schedule := range must(e.client.Schedules(e.ctx)) {
			if schedule.Name == name {
				found = schedule
			}
		}
		return found
	}

	schedule := raftq.Schedule{Name: name, Every: time.Hour, SkipMissed: true, SkipOverlap: true}
	schedule.Job = echo.Spec("tick", raftq.Queue(e.queue))
	assertIs(t, e.client.SetSchedule(e.ctx, schedule), nil)
	assertEqual(t, find().Every, time.Hour)

	schedule.Every = 0
	schedule.Cron = "30 2 29 2 *"
	schedule.TimeZone = "Europe/Berlin"
	assertIs(t, e.client.SetSchedule(e.ctx, schedule), nil)
	id := must(e.client.RunSchedule(e.ctx, name))
	assertEqual(t, string(must(e.client.JobInfo(e.ctx, id)).Args), `"tick"`)
	assertIs(t, e.client.PauseSchedule(e.ctx, name), nil)
	want := raftq.ScheduleInfo{Name: name, Cron: schedule.Cron, TimeZone: "Europe/Berlin", Paused: true, LastJobID: id}
	assertEqual(t, find(), want)

	assertIs(t, e.client.ResumeSchedule(e.ctx, name), nil)
	assertEqual(t, find().Paused, false)
	assertIs(t, e.client.DeleteSchedule(e.ctx, name), nil)
	assertEqual(t, find().Name, "")
}
