package main

import (
	"context"
	"log"
	"sync/atomic"
	"time"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

// simulationStep is longer than any backoff.
const simulationStep = 24 * time.Hour

// fatalReporter replaces testing.T outside a test.
type fatalReporter struct{}

func (fatalReporter) Helper()                           {}
func (fatalReporter) Fatalf(format string, args ...any) { log.Fatalf(format, args...) }

// simulate runs a job to its end in the in-memory cluster.
func simulate(ctx context.Context, job jobSpec) (object, error) {
	cluster := raftqtest.New(fatalReporter{})
	client := cluster.Client()
	submitted, err := client.Submit(ctx, job.toSpec())
	if err != nil {
		return nil, err
	}

	var runs atomic.Int64
	worker := raftq.NewWorker(client, raftq.WorkerConfig{Queues: []string{job.Queue}})
	worker.Use(func(next raftq.HandlerFunc) raftq.HandlerFunc {
		return func(ctx context.Context, t *raftq.RawTask) (any, error) {
			runs.Add(1)
			return next(ctx, t)
		}
	})
	addHandlers(worker)

	for {
		cluster.Drain(worker)
		state := raftqtest.Jobs(cluster, raftq.NewKind[any, any](job.Kind))[0]
		if state.Status != raftq.StatusDelayed && state.Status != raftq.StatusBlocked {
			break
		}
		cluster.Advance(max(state.Delay, simulationStep))
	}

	info, err := client.JobInfo(ctx, submitted.ID)
	if err != nil {
		return nil, err
	}
	result := object{"status": info.Status, "reason": nil, "runs": runs.Load()}
	if info.FailReason != "" {
		result["reason"] = info.FailReason
	}
	return result, nil
}
