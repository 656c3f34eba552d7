// Package raftqtest tests code that uses raftq, with its real client, worker, handlers and middleware.
//
// A [Node] is a real node, which behaves exactly like production and can skip time.
//
// A [Cluster] is a simplified cluster in memory, which needs no binary and has a clock that the test controls. It supports
// queues, priorities, delays, retries, unique keys, conflict policies, concurrency and rate limits, groups, dependencies,
// workflows, time limits and cancellation. As in a real cluster, a [raftq.Worker] never receives a job that requests
// resources. The cluster enforces no size limits and never expires a lease, and it logs a warning about each option that
// it ignores. The cluster is frozen and gains no features, so prefer a [Node].
package raftqtest

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"raftq.invalid/raftq"
)

// placeholderToken keeps a client from reading its token from the environment.
const placeholderToken = "raftqtest"

// TestingT is the part of [testing.TB] that a [Cluster] uses.
type TestingT interface {
	Helper()
	Fatalf(format string, args ...any)
}

// A Cluster is an in-memory stand-in for a raftq cluster. Its clock moves only through [Cluster.Advance].
type Cluster struct {
	t      TestingT
	routes *http.ServeMux

	mu        sync.Mutex
	now       time.Time
	jobs      []*job
	leases    int64
	offers    []*offer
	limits    map[string]limitGroup
	schedules map[string]*schedule
	responses map[string]storedResponse
	warnings  map[string]bool
	// changed is closed and replaced after every write, which wakes the long polls.
	changed chan struct{}
}

// A Job is a snapshot of a submitted job with the payload type A.
type Job[A any] struct {
	ID       int64
	Args     A
	Queue    string
	Status   raftq.Status
	Attempts int
	Priority int64
	// Delay is the time until the job is due, including a retry backoff or a snooze.
	Delay     time.Duration
	Meta      map[string]any
	Tenant    string
	Resources map[string]float64
}

// idleCallbackKey is the context key for the function that a claim calls when Drain has nothing left to do.
type idleCallbackKey struct{}

// New returns an empty cluster, which reports its own errors to t.
func New(t TestingT) *Cluster {
	c := &Cluster{
		t: t, now: time.Now(), changed: make(chan struct{}),
		limits: map[string]limitGroup{}, schedules: map[string]*schedule{}, responses: map[string]storedResponse{},
		warnings: map[string]bool{},
	}
	c.routes = c.newRoutes()
	return c
}

// Client returns a client of this cluster with the given middleware. The environment has no effect on the client.
func (c *Cluster) Client(middleware ...raftq.SubmitMiddleware) *raftq.Client {
	c.t.Helper()
	config := c.Config()
	config.Middleware = middleware
	client, err := raftq.NewClient(config)
	if err != nil {
		c.t.Fatalf("raftqtest: cannot create a client: %v", err)
	}
	return client
}

// Config returns the configuration for a client of this cluster, for code that creates its own client.
func (c *Cluster) Config() raftq.Config {
	return raftq.Config{
		Servers: []string{"http://raftqtest.invalid"}, Token: placeholderToken, Transport: inMemoryTransport{c},
		// A breakpoint or an overloaded machine should not fail a call.
		Timeout: time.Hour,
	}
}

// Drain runs the worker until it has no job left to run, including jobs that its handlers submit. Jobs that are due later,
// such as retries, stay delayed until you call [Cluster.Advance]. The worker must use a client of this cluster.
func (c *Cluster) Drain(worker *raftq.Worker) {
	c.t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if err := worker.Run(context.WithValue(ctx, idleCallbackKey{}, stop)); err != nil {
		c.t.Fatalf("raftqtest: cannot run the worker: %v", err)
	}
}

// Advance moves the clock forward, so that delayed jobs become due, sleeps end, waits for signals time out and running jobs
// reach their time limits. A time limit also expires in real time, because it is the deadline of the handler's context.
// Schedules run only through [raftq.Client.RunSchedule].
func (c *Cluster) Advance(duration time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(duration)
	c.publishChange()
}

// ServeHTTP serves the part of the HTTP API that the client uses, for tests that need a real address.
func (c *Cluster) ServeHTTP(w http.ResponseWriter, r *http.Request) { c.routes.ServeHTTP(w, r) }

// Jobs returns all jobs of a kind in the order of submission.
func Jobs[A, R any](c *Cluster, kind raftq.Kind[A, R]) []Job[A] {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()

	var jobs []Job[A]
	for _, j := range c.jobs {
		if j.Kind != kind.Name() {
			continue
		}
		snapshot := Job[A]{
			ID: j.id, Queue: j.Queue, Status: c.statusOf(j), Attempts: j.attempts, Priority: j.Priority,
			Delay: max(j.dueAt.Sub(c.now), 0), Tenant: j.Tenant, Resources: maps.Clone(j.Resources),
		}
		c.decode(j.Args, &snapshot.Args)
		c.decode(j.Meta, &snapshot.Meta)
		jobs = append(jobs, snapshot)
	}
	return jobs
}

// warn logs each message once.
func (c *Cluster) warn(message string) {
	if !c.warnings[message] {
		c.warnings[message] = true
		slog.Warn("raftqtest: " + message)
	}
}

func (c *Cluster) decode(data json.RawMessage, target any) {
	c.t.Helper()
	if len(data) == 0 {
		return
	}
	if err := unmarshal(data, target); err != nil {
		c.t.Fatalf("raftqtest: cannot decode %s as %T: %v", data, target, err)
	}
}

type inMemoryTransport struct{ cluster *Cluster }

func (t inMemoryTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	t.cluster.ServeHTTP(recorder, request)
	return recorder.Result(), nil
}
