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

var Greet = raftq.NewKind[string, string]("greet")

func TestGreetingRunsInline(t *testing.T) {
	cluster := raftqtest.New(t)
	worker := raftq.NewWorker(cluster.Client(), raftq.WorkerConfig{})
	Greet.Handle(worker, func(_ context.Context, task *raftq.Task[string]) (string, error) {
		return "Hello, " + task.Args, nil
	})

	job, err := Greet.Submit(context.Background(), cluster.Client(), "Go")
	if err != nil || raftqtest.Jobs(cluster, Greet)[0].Args != "Go" {
		t.Fatal(err)
	}

	cluster.Drain(worker) // Runs the submitted jobs.
	if result, err := job.Wait(context.Background()); result != "Hello, Go" {
		t.Fatalf("got %q, %v", result, err)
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
