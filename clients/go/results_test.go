package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"raftq.invalid/raftq"
)

func (e environment) groupResults(name string) (results []raftq.Result, err error) {
	err = e.client.GroupResults(e.ctx, name, func(result raftq.Result) error {
		results = append(results, result)
		return nil
	})
	return results, err
}

func TestResults_OfDependenciesAndGroups_NeverHideAFailure(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	first := e.submit("a")
	e.submit("b", raftq.Group("g"))
	e.submit("", raftq.Group("g"), raftq.OnFailure(raftq.FailureError))
	var failure *raftq.JobError
	assertEqual(t, errors.As(errorOf(raftq.DecodeResults[string](must(e.groupResults("g")))), &failure), true)
	assertEqual(t, failure.Status, raftq.StatusQueued)

	e.workOnFlows(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		inputs := must(task.Inputs(ctx))
		return fmt.Sprint(must(raftq.DecodeResults[string](inputs[:2])), inputs[2].Decode(new(string))), nil
	})
	job := e.submitFlow("", raftq.After(first.ID), raftq.AfterGroup("g", raftq.AnyOutcome))
	assertEqual(t, must(job.Wait(e.ctx)), "[a b] raftq: job 3 did not succeed (failed): empty")
	assertIs(t, errorOf(e.groupResults("unknown")), raftq.ErrNotFound)
}

func TestGroupResults_PagesWithDeletedJobs_ReportsThem(t *testing.T) {
	e := scripted(t, func(r sentRequest) *http.Response {
		return respond(http.StatusOK, map[string]string{
			"":  `{"results": [{"id": 1, "status": "success"}], "deleted": 2, "next": "a"}`,
			"a": `{"results": [], "next": "b"}`,
			"b": `{"results": [{"id": 2, "status": null}], "next": null}`,
		}[r.URL.Query().Get("after")])
	})

	results, err := e.groupResults("g")

	assertIs(t, err, raftq.ErrNotFound)
	assertIs(t, results[0].Err(), nil)
	assertIs(t, results[1].Decode(new(any)), raftq.ErrNotFound)
}

func TestResults_DiscardedByPythonWorker_FailInsteadOfBeingZero(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	type total struct{ Cents int }
	marker := map[string]string{"$raftq": "discarded", "value": "a set is not JSON"}
	producer := raftq.NewKind[string, map[string]string]("python")
	reader := raftq.NewKind[string, total]("python")
	worker := e.newWorker(raftq.WorkerConfig{})
	producer.Handle(worker, func(context.Context, *raftq.Task[string]) (map[string]string, error) { return marker, nil })
	flow.Handle(worker, func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		return "", errorOf(reader.Call(ctx, "child", "", raftq.Queue(e.queue)))
	})
	e.run(worker)

	waitErr := errorOf(must(reader.Submit(e.ctx, e.client, "", raftq.Queue(e.queue), raftq.Group("g"))).Wait(e.ctx))
	groupErr := must(e.groupResults("g"))[0].Decode(new(total))
	parentErr := errorOf(e.submitFlow("").Wait(e.ctx))

	for _, err := range []error{waitErr, groupErr, parentErr} {
		assertEqual(t, strings.Contains(fmt.Sprint(err), "a set is not JSON"), true)
	}
}

func TestWait_MoreJobsThanFourPollsHold_RotatesOverFourConnections(t *testing.T) {
	const count = 4100
	var mu sync.Mutex
	active, peak, polled := 0, 0, map[string]bool{}
	e := scripted(t, func(r sentRequest) *http.Response {
		ids := strings.Split(r.URL.Query().Get("ids"), ",")
		assertEqual(t, len(ids) <= 1000, true)

		mu.Lock()
		active++
		peak = max(peak, active)
		for _, id := range ids {
			polled[id] = true
		}
		isComplete := len(polled) == count
		mu.Unlock()
		defer func() { mu.Lock(); active--; mu.Unlock() }()

		if isComplete {
			return respond(http.StatusOK, `{"jobs": [{"status": "success", "id": `+strings.Join(ids, `}, {"status": "success", "id": `)+`}]}`)
		}
		return respond(http.StatusOK, `{"jobs": []}`)
	})

	var results []<-chan int64
	for id := range int64(count) {
		results = append(results, inBackground(func() int64 { return must(e.client.Wait(e.ctx, id+1)).ID }))
	}
	for index, result := range results {
		assertEqual(t, receive(t, result), int64(index+1))
	}

	mu.Lock()
	defer mu.Unlock()
	assertEqual(t, peak <= 4, true)
}

func TestWait_EveryConnectionIsBusy_StillServesANewJob(t *testing.T) {
	polls := make(chan struct{}, 100)
	e := scripted(t, func(r sentRequest) *http.Response {
		if strings.Contains(r.URL.Query().Get("ids"), "5") {
			return respond(http.StatusOK, `{"jobs": [{"id": 5, "missing": true}]}`)
		}
		polls <- struct{}{}
		<-r.Context().Done()
		return nil
	})

	ctx, cancel := context.WithCancel(e.ctx)
	var waits []<-chan error
	for id := range int64(4) {
		waits = append(waits, inBackground(func() error { return errorOf(e.client.Wait(ctx, id+1)) }))
		receive(t, polls)
	}

	assertIs(t, errorOf(e.client.Wait(e.ctx, 5)), raftq.ErrNotFound)

	cancel()
	for _, wait := range waits {
		assertIs(t, receive(t, wait), context.Canceled)
	}
}

func TestSubmit_FromHandler_NamesTheRunningJob(t *testing.T) {
	parents := make(chan string, 2)
	e := intercepted(t, func(r sentRequest) *http.Response {
		if r.Method == http.MethodPost && r.URL.Path == "/v1/jobs" {
			parents <- r.Header.Get("Raftq-Parent-Job")
		}
		return nil
	})

	parent := e.submit("parent", raftq.Group("g"))
	assertEqual(t, receive(t, parents), "")

	e.work(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		_, err := e.client.Submit(ctx, raftq.Spec{Kind: "other", Queue: "other"})
		return "", err
	})
	assertEqual(t, receive(t, parents), fmt.Sprint(parent.ID))
}
