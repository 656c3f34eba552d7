// Package raftqtest tests code that uses raftq, with its real client, worker, handlers and middleware.
//
// A [Node] is a real node, which behaves exactly like production and can skip time.
//
// A [Cluster] is an inline mode for machines without a node. It records submissions and calls plain handlers, and rejects
// everything else, such as steps, signals, delays and retries.
package raftqtest

import (
	"bytes"
	"context"
	"encoding/json"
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

// A Cluster records submissions and calls plain handlers, without a node.
type Cluster struct {
	t         TestingT
	transport *inlineTransport
}

// A Job is a snapshot of a submitted job with the payload type A.
type Job[A any] struct {
	ID       int64
	Args     A
	Queue    string
	Status   raftq.Status
	Attempts int
	Meta     map[string]any
}

// New returns an empty cluster, which reports its own errors to t.
func New(t TestingT) *Cluster {
	return &Cluster{t: t, transport: &inlineTransport{keys: map[string]bool{}}}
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
		Servers: []string{"http://raftqtest.invalid"}, Token: placeholderToken, Transport: c.transport,
		// A breakpoint or an overloaded machine should not fail a call.
		Timeout: time.Hour,
	}
}

// Drain runs the worker until it has no job left, including jobs that its handlers submit. The test fails if a handler has
// needed a node. The worker must use a client of this cluster.
func (c *Cluster) Drain(worker *raftq.Worker) {
	c.t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if err := worker.Run(context.WithValue(ctx, idleCallbackKey{}, stop)); err != nil {
		c.t.Fatalf("raftqtest: cannot run the worker: %v", err)
	}
	if _, err := c.transport.snapshot(); err != nil {
		c.t.Fatalf("raftqtest: %v", err)
	}
}

// Jobs returns all jobs of a kind in the order of submission.
func Jobs[A, R any](c *Cluster, kind raftq.Kind[A, R]) []Job[A] {
	c.t.Helper()
	all, err := c.transport.snapshot()
	if err != nil {
		c.t.Fatalf("raftqtest: %v", err)
	}

	var jobs []Job[A]
	for _, j := range all {
		if j.Kind == kind.Name() {
			snapshot := Job[A]{ID: j.id, Queue: j.Queue, Status: j.status, Attempts: j.attempts}
			c.decode(j.Args, &snapshot.Args)
			c.decode(j.Meta, &snapshot.Meta)
			jobs = append(jobs, snapshot)
		}
	}
	return jobs
}

func (c *Cluster) decode(data json.RawMessage, target any) {
	c.t.Helper()
	if len(data) == 0 {
		return
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err := decoder.Decode(target); err != nil {
		c.t.Fatalf("raftqtest: cannot decode %s as %T: %v", data, target, err)
	}
}
