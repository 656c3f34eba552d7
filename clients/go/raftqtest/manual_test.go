package raftqtest_test

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

var Remind = raftq.NewKind[string, string]("remind")

func newWorker(client *raftq.Client) *raftq.Worker {
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	Remind.Handle(worker, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		return "reminded " + task.Args, raftq.Sleep(ctx, "trial", 72*time.Hour)
	})
	return worker
}

func TestReminderFollowsTheTrial(t *testing.T) {
	node := raftqtest.StartNode(t) // The node stops when the test ends.
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go newWorker(node.Client()).Run(ctx)

	job, err := Remind.Submit(ctx, node.Client(), "ann")
	if err != nil {
		t.Fatal(err)
	}
	node.WaitUntilIdle() // The workflow has reached its sleep.
	node.Advance(72 * time.Hour)
	if result, err := job.Wait(ctx); result != "reminded ann" {
		t.Fatalf("got %q, %v", result, err)
	}
}

func TestReminderFollowsTheTrialInMemory(t *testing.T) {
	cluster := raftqtest.New(t)
	if _, err := Remind.Submit(context.Background(), cluster.Client(), "ann"); err != nil {
		t.Fatal(err)
	}

	worker := newWorker(cluster.Client())
	cluster.Drain(worker)           // Runs every job that is due, and returns.
	cluster.Advance(72 * time.Hour) // Makes delayed jobs, retries and sleeps due.
	cluster.Drain(worker)
	if jobs := raftqtest.Jobs(cluster, Remind); jobs[0].Args != "ann" || jobs[0].Status != raftq.StatusSuccess {
		t.Fatalf("got %+v", jobs)
	}
}

func TestManual_GoExamples_AreTheseTests(t *testing.T) {
	page, err := os.ReadFile("../../../docs/clients/testing.md")
	if err != nil {
		t.Fatal(err)
	}
	tests, err := os.ReadFile("manual_test.go")
	if err != nil {
		t.Fatal(err)
	}

	blocks := strings.Split(string(page), "```go\n")[1:]
	if len(blocks) != 2 {
		t.Fatalf("got %d examples", len(blocks))
	}
	for _, block := range blocks {
		if example, _, _ := strings.Cut(block, "```"); !strings.Contains(string(tests), example) {
			t.Errorf("no test has this example:\n%s", example)
		}
	}
}
