package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"raftq.invalid/raftq"
)

const (
	filePollInterval  = 10 * time.Millisecond
	exitHandlerStatus = 70
)

type handlerArgs struct {
	Message, Path, Log string
	Cause              string
	Members            []string
	Permanent          bool
	Times              *int
	Progress           any
	DelayMs            int64 `json:"delay_ms"`
}

type task = raftq.Task[handlerArgs]

var echo = raftq.NewKind[any, any]("echo")

func (d *driver) work(r request) {
	worker := raftq.NewWorker(d.client, raftq.WorkerConfig{
		Queues: []string{r.Queue}, Slots: r.Slots, GracePeriod: cmp.Or(millis(r.GraceMs), -1),
		PendingWorkTimeout: millis(r.PendingWorkMs), ContactTimeout: millis(r.ContactMs), ExitWhenStuck: millis(r.ExitMs),
		HistoryCacheBytes: r.CacheMiB << 20,
	})
	worker.Use(emitEvents)
	addHandlers(worker)

	stopped := object{"event": "stopped"}
	if err := worker.Run(d.workerCtx); err != nil {
		stopped["error"] = describeError(err)
	}
	emit(stopped)
	os.Exit(0)
}

func addHandlers(worker *raftq.Worker) {
	echo.Handle(worker, func(_ context.Context, t *raftq.Task[any]) (any, error) { return t.Args, nil })
	raftq.NewKind[[]instruction, []any]("workflow").Handle(worker, workflow)
	handlers := map[string]func(context.Context, *task) (raftq.NoResult, error){
		"fail": fail, "crash": crash, "exit": exit, "snooze": snooze, "hold": hold, "report": report, "block": block,
	}
	for name, handler := range handlers {
		raftq.NewKind[handlerArgs, raftq.NoResult](name).Handle(worker, handler)
	}
}

func emitEvents(next raftq.HandlerFunc) raftq.HandlerFunc {
	return func(ctx context.Context, t *raftq.RawTask) (any, error) {
		emit(object{"event": "started", "job": t.JobID, "attempt": t.Attempt, "lease": t.Lease, "meta": t.Meta})
		defer emit(object{"event": "ended", "job": t.JobID})
		return next(ctx, t)
	}
}

func fail(_ context.Context, t *task) (raftq.NoResult, error) {
	var members []error
	for _, message := range t.Args.Members {
		members = append(members, errors.New(message))
	}
	switch {
	case len(members) > 0:
		return nil, fmt.Errorf("%s: %w", t.Args.Message, errors.Join(members...))
	case t.Args.Cause != "":
		return nil, fmt.Errorf("%s: %w", t.Args.Message, errors.New(t.Args.Cause))
	}
	return nil, newFailure(t.Args.Message, t.Args.Permanent)
}

func newFailure(message string, isPermanent bool) error {
	if isPermanent {
		return raftq.Permanent(errors.New(message))
	}
	return errors.New(message)
}

func crash(context.Context, *task) (raftq.NoResult, error) { panic("the crash handler panicked") }

func exit(context.Context, *task) (raftq.NoResult, error) {
	os.Exit(exitHandlerStatus)
	return nil, nil
}

func snooze(_ context.Context, t *task) (raftq.NoResult, error) {
	if t.Args.Times != nil && t.Attempt > *t.Args.Times {
		return nil, nil
	}
	return nil, raftq.Snooze(millis(t.Args.DelayMs))
}

func hold(ctx context.Context, t *task) (raftq.NoResult, error) {
	causes := map[error]string{
		raftq.ErrJobCanceled: "canceled", raftq.ErrJobTimedOut: "timeout", raftq.ErrLeaseLost: "lost",
		raftq.ErrWorkerStopped: "shutdown",
	}
	err := awaitFile(ctx, t.Args.Path)
	if err != nil {
		emit(object{"event": "interrupted", "job": t.JobID, "cause": causes[context.Cause(ctx)]})
	}
	return nil, err
}

func awaitFile(ctx context.Context, path string) error {
	for !exists(path) {
		select {
		case <-time.After(filePollInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func report(ctx context.Context, t *task) (raftq.NoResult, error) {
	if err := t.SetProgress(t.Args.Progress); err != nil {
		log.Print(err)
	}
	t.Logf("%s", t.Args.Log)
	return hold(ctx, t)
}

func block(_ context.Context, t *task) (raftq.NoResult, error) {
	for !exists(t.Args.Path) {
		time.Sleep(filePollInterval)
	}
	return nil, nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
