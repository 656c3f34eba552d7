package raftq_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

// exampleT takes the place of *testing.T. The examples run in memory, and an application calls raftq.NewClient and
// Worker.Run instead of Cluster.Client and Cluster.Drain.
type exampleT struct{}

func (exampleT) Helper()                           {}
func (exampleT) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

type Mail struct {
	To string `json:"to"`
}

var SendMail = raftq.NewKind[Mail, string]("mail", raftq.Queue("mail"), raftq.Retries(3))

func Example() {
	ctx, cluster := context.Background(), raftqtest.New(exampleT{})
	client := cluster.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	SendMail.Handle(worker, func(_ context.Context, task *raftq.Task[Mail]) (string, error) {
		return "sent to " + task.Args.To, nil
	})

	job := must(SendMail.Submit(ctx, client, Mail{To: "ann"}))
	cluster.Drain(worker)
	fmt.Println(job.Wait(ctx))
	// Output: sent to ann <nil>
}

func ExamplePermanent() {
	ctx, cluster := context.Background(), raftqtest.New(exampleT{})
	client := cluster.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	SendMail.Handle(worker, func(context.Context, *raftq.Task[Mail]) (string, error) {
		return "", raftq.Permanent(errors.New("no address"))
	})

	job := must(SendMail.Submit(ctx, client, Mail{}))
	cluster.Drain(worker)
	_, err := job.Wait(ctx)
	fmt.Println(err)
	// Output: raftq: job 1 did not succeed (status buried): no address
}

func ExampleSnooze() {
	ctx, cluster := context.Background(), raftqtest.New(exampleT{})
	client := cluster.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	SendMail.Handle(worker, func(context.Context, *raftq.Task[Mail]) (string, error) {
		return "", raftq.Snooze(time.Minute)
	})

	must(SendMail.Submit(ctx, client, Mail{To: "ann"}))
	cluster.Drain(worker)
	job := raftqtest.Jobs(cluster, SendMail)[0]
	fmt.Println(job.Status, job.Delay)
	// Output: delayed 1m0s
}

func ExampleRetries() {
	ctx, cluster := context.Background(), raftqtest.New(exampleT{})
	client := cluster.Client()
	worker := raftq.NewWorker(client, raftq.WorkerConfig{})
	SendMail.Handle(worker, func(context.Context, *raftq.Task[Mail]) (string, error) {
		return "", errors.New("connection refused")
	})

	must(SendMail.Submit(ctx, client, Mail{To: "ann"}, raftq.Retries(2)))
	for range 3 {
		cluster.Drain(worker)
		job := raftqtest.Jobs(cluster, SendMail)[0]
		fmt.Println(job.Attempts, job.Status, job.Delay)
		cluster.Advance(job.Delay)
	}
	// Output:
	// 1 delayed 30s
	// 2 delayed 1m0s
	// 3 buried 0s
}

func ExampleClient_SubmitBatch() {
	cluster := raftqtest.New(exampleT{})
	must(cluster.Client().SubmitBatch(context.Background(), raftq.Batch{Atomic: true, Jobs: []raftq.Spec{
		SendMail.Spec(Mail{To: "ann"}),
		SendMail.Spec(Mail{To: "bob"}, raftq.After(-1)),
	}}))
	for _, job := range raftqtest.Jobs(cluster, SendMail) {
		fmt.Println(job.Args.To, job.Status)
	}
	// Output:
	// ann queued
	// bob blocked
}

func ExampleClient_SetSchedule() {
	ctx, cluster := context.Background(), raftqtest.New(exampleT{})
	client := cluster.Client()
	fmt.Println(client.SetSchedule(ctx, raftq.Schedule{
		Name: "digest", Cron: "30 7 * * MON", TimeZone: "Europe/Berlin", Job: SendMail.Spec(Mail{To: "team"}),
	}))
	must(client.RunSchedule(ctx, "digest"))
	fmt.Println(raftqtest.Jobs(cluster, SendMail)[0].Args.To)
	// Output:
	// <nil>
	// team
}

func ExampleWorker_Use() {
	cluster := raftqtest.New(exampleT{})
	client := cluster.Client()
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

	must(SendMail.Submit(context.Background(), client, Mail{To: "ann"}, raftq.Meta("customer", "acme")))
	cluster.Drain(worker)
	// Output: running mail for acme
}

func ExampleStep() {
	ctx, cluster := context.Background(), raftqtest.New(exampleT{})
	client := cluster.Client()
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
	cluster.Drain(worker)
	cluster.Advance(24 * time.Hour)
	fmt.Println(job.SendSignal(ctx, raftq.Signal{Name: "address", Value: "Oslo"}))
	cluster.Drain(worker)
	fmt.Println(job.Wait(ctx))
	// Output:
	// charging ann
	// <nil>
	// receipt 7 to Oslo <nil>
}
