package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

// exampleT takes the place of *testing.T. An application calls raftq.NewClient instead of starting a test node.
type exampleT struct {
	testing.TB
	cleanups []func()
}

func (*exampleT) Helper()                           {}
func (*exampleT) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
func (t *exampleT) Cleanup(cleanup func())          { t.cleanups = append(t.cleanups, cleanup) }

// startNode returns a node, and a context that lasts until stop is called.
func startNode() (ctx context.Context, node *raftqtest.Node, stop func()) {
	t := new(exampleT)
	node = raftqtest.StartNode(t)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	return ctx, node, func() {
		cancel()
		for index := len(t.cleanups) - 1; index >= 0; index-- {
			t.cleanups[index]()
		}
	}
}

type Mail struct {
	To string `json:"to"`
}

var SendMail = raftq.NewKind[Mail, string]("mail", raftq.Queue("mail"), raftq.Retries(3))

func Example() {
	ctx, node, stop := startNode()
	defer stop()
	client := node.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	SendMail.Handle(worker, func(_ context.Context, task *raftq.Task[Mail]) (string, error) {
		return "sent to " + task.Args.To, nil
	})

	job := must(SendMail.Submit(ctx, client, Mail{To: "ann"}))
	go worker.Run(ctx)
	fmt.Println(job.Wait(ctx))
	// Output: sent to ann <nil>
}

func ExamplePermanent() {
	ctx, node, stop := startNode()
	defer stop()
	client := node.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	SendMail.Handle(worker, func(context.Context, *raftq.Task[Mail]) (string, error) {
		return "", raftq.Permanent(errors.New("no address"))
	})

	job := must(SendMail.Submit(ctx, client, Mail{}))
	go worker.Run(ctx)
	_, err := job.Wait(ctx)
	fmt.Println(err)
	// Output: raftq: job 1 did not succeed (failed): no address
}

func ExampleSnooze() {
	ctx, node, stop := startNode()
	defer stop()
	client := node.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	SendMail.Handle(worker, func(context.Context, *raftq.Task[Mail]) (string, error) {
		return "", raftq.Snooze(time.Minute)
	})

	job := must(SendMail.Submit(ctx, client, Mail{To: "ann"}))
	go worker.Run(ctx)
	node.WaitUntilIdle()
	fmt.Println(must(job.Info(ctx)).State)
	// Output: scheduled
}

func ExampleRetries() {
	ctx, node, stop := startNode()
	defer stop()
	client := node.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	SendMail.Handle(worker, func(context.Context, *raftq.Task[Mail]) (string, error) {
		return "", errors.New("connection refused")
	})

	job := must(SendMail.Submit(ctx, client, Mail{To: "ann"}, raftq.Retries(2)))
	go worker.Run(ctx)
	for range 3 {
		node.WaitUntilIdle()
		info := must(job.Info(ctx))
		fmt.Println(info.Attempts, info.State)
		node.Advance(time.Hour)
	}
	// Output:
	// 1 retrying
	// 2 retrying
	// 3 failed
}

func ExampleClient_SubmitBatch() {
	ctx, node, stop := startNode()
	defer stop()
	client := node.Client()
	results := must(client.SubmitBatch(ctx, raftq.Batch{Atomic: true, Jobs: []raftq.Spec{
		SendMail.Spec(Mail{To: "ann"}),
		SendMail.Spec(Mail{To: "bob"}, raftq.After(-1)),
	}}))
	for _, result := range results {
		fmt.Println(must(client.JobInfo(ctx, result.ID)).Status)
	}
	// Output:
	// queued
	// blocked
}

func ExampleClient_SetSchedule() {
	ctx, node, stop := startNode()
	defer stop()
	client := node.Client()
	fmt.Println(client.SetSchedule(ctx, raftq.Schedule{
		Name: "digest", Cron: "30 7 * * MON", TimeZone: "Europe/Berlin", Job: SendMail.Spec(Mail{To: "team"}),
	}))
	id := must(client.RunSchedule(ctx, "digest"))
	fmt.Println(string(must(client.JobInfo(ctx, id)).Args))
	// Output:
	// <nil>
	// {"to":"team"}
}

func ExampleWorker_Use() {
	ctx, node, stop := startNode()
	defer stop()
	client := node.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	worker.Use(func(next raftq.HandlerFunc) raftq.HandlerFunc {
		return func(ctx context.Context, task *raftq.RawTask) (any, error) {
			fmt.Println("running", task.Kind, "for", task.Meta["customer"])
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			return next(ctx, task)
		}
	})
	SendMail.Handle(worker, func(context.Context, *raftq.Task[Mail]) (string, error) { return "sent", nil })

	must(SendMail.Submit(ctx, client, Mail{To: "ann"}, raftq.Meta("customer", "acme")))
	go worker.Run(ctx)
	node.WaitUntilIdle()
	// Output: running mail for acme
}

func ExampleStep() {
	ctx, node, stop := startNode()
	defer stop()
	client := node.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	order := raftq.NewKind[string, string]("order")
	order.Handle(worker, func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		receipt, err := raftq.Step(ctx, "charge", func(context.Context) (string, error) {
			fmt.Println("charging", task.Args)
			return "receipt 7", nil
		})
		if err != nil {
			return "", err
		}

		if err := raftq.Sleep(ctx, "cool-off", 24*time.Hour); err != nil {
			return "", err
		}

		address, err := raftq.WaitFor[string](ctx, "address", raftq.WaitOptions{})
		return receipt + " to " + address, err
	})

	job := must(order.Submit(ctx, client, "ann"))
	go worker.Run(ctx)
	node.WaitUntilIdle()
	node.Advance(24 * time.Hour)
	fmt.Println(job.SendSignal(ctx, raftq.Signal{Name: "address", Value: "Oslo"}))
	fmt.Println(job.Wait(ctx))
	// Output:
	// charging ann
	// <nil>
	// receipt 7 to Oslo <nil>
}
