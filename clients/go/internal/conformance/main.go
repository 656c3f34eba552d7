// Command conformance connects the Go client to the suite in clients/conformance, whose README defines the protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"raftq.invalid/raftq"
)

type object = map[string]any

type request struct {
	ID                          int64
	Op, Key, Token, Queue, Name string
	Cron, Group, Unique         string
	FromStep                    string `json:"from_step"`
	AcceptCode                  bool   `json:"accept_code"`
	Value                       json.RawMessage
	// Job is a spec or a job ID, depending on Op.
	Job           json.RawMessage
	Jobs          []jobSpec
	Atomic, Once  bool
	Slots         int
	TimeoutMs     int64 `json:"timeout_ms"`
	GraceMs       int64 `json:"grace_ms"`
	PendingWorkMs int64 `json:"pending_work_ms"`
	ContactMs     int64 `json:"contact_ms"`
	ExitMs        int64 `json:"exit_when_stuck_ms"`
	CacheMiB      int   `json:"history_cache_mib"`
}

type driver struct {
	config     raftq.Config
	client     *raftq.Client
	workerCtx  context.Context
	stopWorker context.CancelFunc
}

var outputMutex sync.Mutex

func main() {
	timeoutMs, _ := strconv.ParseInt(os.Getenv("CONFORMANCE_TIMEOUT_MS"), 10, 64) // 0 selects the default.
	d := &driver{config: raftq.Config{Timeout: millis(timeoutMs), Logger: slog.New(logEvents{slog.Default().Handler()})}}
	var err error
	if d.client, err = raftq.NewClient(d.config); err != nil {
		log.Fatal(err)
	}
	workflowClient = d.client
	d.workerCtx, d.stopWorker = signal.NotifyContext(context.Background(), syscall.SIGTERM)

	input := json.NewDecoder(os.Stdin)
	input.UseNumber()
	for {
		var r request
		if err := input.Decode(&r); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		go d.respond(r)
	}
}

func (d *driver) respond(r request) {
	result, err := d.execute(context.Background(), r)
	if err != nil {
		emit(object{"id": r.ID, "error": describeError(err)})
		return
	}
	emit(object{"id": r.ID, "ok": result})
	// The worker's last event ends the process, so the response has to come first.
	switch r.Op {
	case "work":
		d.work(r)
	case "stop":
		d.stopWorker()
	}
}

func (d *driver) execute(ctx context.Context, r request) (object, error) {
	var id int64
	var job jobSpec
	if len(r.Job) > 0 && json.Unmarshal(r.Job, &id) != nil {
		if err := json.Unmarshal(r.Job, &job); err != nil {
			return nil, err
		}
	}

	switch r.Op {
	case "ping", "work", "stop":
		return object{}, nil
	case "submit":
		return d.submit(ctx, r, job)
	case "submit_batch":
		return d.submitBatch(ctx, r)
	case "get":
		info, err := d.client.JobInfo(ctx, id)
		if err != nil {
			return nil, err
		}
		return object{"status": info.Status}, nil
	case "follow":
		info, err := raftq.Kind[any, any]{}.Job(d.client, id).Info(ctx)
		if err != nil {
			return nil, err
		}
		return object{"state": info.State}, nil
	case "wait":
		ctx, cancel := context.WithTimeout(ctx, millis(r.TimeoutMs))
		defer cancel()
		result, err := echo.Job(d.client, id).Wait(ctx)
		return object{"result": result}, err
	case "cancel":
		return object{}, d.client.Cancel(ctx, id)
	case "signal":
		return object{}, d.client.SendSignal(ctx, id, raftq.Signal{Name: r.Name, Value: r.Value, Key: r.Key})
	case "signal_unique":
		return d.signalUnique(ctx, r, job)
	case "retry":
		if r.AcceptCode {
			return object{}, d.client.AcceptCode(ctx, id)
		}
		return object{}, d.client.RetryFrom(ctx, id, r.FromStep)
	case "group_results":
		return d.groupResults(ctx, r.Group)
	case "schedule":
		return object{}, d.client.SetSchedule(ctx, raftq.Schedule{Name: r.Name, Cron: r.Cron, Job: job.toSpec()})
	}
	return nil, fmt.Errorf("unknown op %q", r.Op)
}

func (d *driver) submit(ctx context.Context, r request, job jobSpec) (object, error) {
	client := d.client
	if r.Token != "" {
		config := d.config
		config.Token = r.Token
		var err error
		if client, err = raftq.NewClient(config); err != nil {
			return nil, err
		}
		defer client.Close()
	}

	result, err := client.Submit(ctx, job.toSpec(raftq.IdempotencyKey(r.Key)))
	return describeResult(result), err
}

func (d *driver) submitBatch(ctx context.Context, r request) (object, error) {
	batch := raftq.Batch{Atomic: r.Atomic, Once: r.Once}
	for _, job := range r.Jobs {
		batch.Jobs = append(batch.Jobs, job.toSpec())
	}
	results, err := d.client.SubmitBatch(ctx, batch)
	described := []object{}
	for _, result := range results {
		described = append(described, describeResult(result))
	}
	return object{"results": described}, err
}

func (d *driver) signalUnique(ctx context.Context, r request, job jobSpec) (object, error) {
	var fallback *raftq.Spec
	if r.Job != nil {
		spec := job.toSpec()
		fallback = &spec
	}
	result, err := d.client.SignalUnique(ctx, r.Unique, raftq.Signal{Name: r.Name, Value: r.Value}, fallback)
	return object{"job": result.ID, "created": !result.Existed}, err
}

func (d *driver) groupResults(ctx context.Context, group string) (object, error) {
	var members []raftq.Result
	err := d.client.GroupResults(ctx, group, func(member raftq.Result) error {
		members = append(members, member)
		return nil
	})
	if err != nil {
		return nil, err
	}
	results, err := raftq.DecodeResults[any](members)
	return object{"results": results}, err
}

func describeResult(result raftq.SubmitResult) object {
	if result.Err != nil {
		return object{"error": describeError(result.Err)}
	}
	return object{"job": result.ID, "existed": result.Existed}
}

func describeError(err error) object {
	described := object{"code": "driver_error", "message": err.Error()}
	var callErr *raftq.Error
	var jobErr *raftq.JobError
	switch {
	case errors.As(err, &callErr):
		described["code"], described["message"] = string(callErr.Code), callErr.Message
		if callErr.Code == raftq.ErrOutcomeUnknown {
			described["details"] = object{"key": callErr.IdempotencyKey}
		} else if callErr.Details != nil {
			described["details"] = callErr.Details
		}
	case errors.As(err, &jobErr):
		described["code"] = "job_failed"
		described["details"] = object{"status": jobErr.Status, "reason": jobErr.Reason, "error": jobErr.Message}
	case errors.Is(err, context.DeadlineExceeded):
		described["code"] = "wait_timeout"
	}
	return described
}

func emit(message object) {
	outputMutex.Lock()
	defer outputMutex.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(message); err != nil {
		log.Fatal(err)
	}
}

func seconds(count float64) time.Duration { return time.Duration(count * float64(time.Second)) }

func millis(count int64) time.Duration { return time.Duration(count) * time.Millisecond }
