package raftq_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

// patience only bounds a failing test.
const patience = 2 * time.Minute

var echo = raftq.NewKind[string, string]("echo")

func TestMain(m *testing.M) {
	for _, name := range []string{"RAFTQ_SERVER", "RAFTQ_CA", "RAFTQ_TOKEN", "RAFTQ_TOKEN_FILE"} {
		os.Unsetenv(name)
	}
	slog.SetDefault(slog.New(slog.NewTextHandler(io.Discard, nil)))
	os.Exit(m.Run())
}

// An environment is a cluster with a queue that no other test uses.
type environment struct {
	*testing.T
	ctx    context.Context
	client *raftq.Client
	queue  string
	// node is nil if the test scripts every response.
	node *raftqtest.Node
}

func onNode(t *testing.T) environment {
	node := raftqtest.StartNode(t)
	e := newEnvironment(t, node.Config())
	e.node = node
	return e
}

func newEnvironment(t *testing.T, config raftq.Config) environment {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	client := must(raftq.NewClient(config))
	t.Cleanup(client.Close)
	queue := fmt.Sprintf("%s-%d", t.Name(), time.Now().UnixNano())
	return environment{T: t, ctx: ctx, client: client, queue: queue}
}

func (e environment) submit(args string, options ...raftq.Option) *raftq.Job[string] {
	return must(echo.Submit(e.ctx, e.client, args, append(options, raftq.Queue(e.queue))...))
}

func (e environment) newWorker(config raftq.WorkerConfig) *raftq.Worker {
	config.Queues = []string{e.queue}
	return raftq.NewWorker(e.client, config)
}

// work runs a default worker for the echo kind until the test ends.
func (e environment) work(handler func(context.Context, *raftq.Task[string]) (string, error)) {
	worker := e.newWorker(raftq.WorkerConfig{})
	echo.Handle(worker, handler)
	e.run(worker)
}

// run starts a worker, and returns a function that shuts the worker down.
func (e environment) run(worker *raftq.Worker) (stop func()) {
	ctx, cancel := context.WithCancel(e.ctx)
	result := inBackground(func() error { return worker.Run(ctx) })
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-result; err != nil {
			e.Errorf("Run returned %v", err)
		}
	})
	e.Cleanup(stop)
	return stop
}

func (e environment) awaitFailure(job *raftq.Job[string]) *raftq.JobError {
	e.Helper()
	var failure *raftq.JobError
	if _, err := job.Wait(e.ctx); !errors.As(err, &failure) {
		e.Fatalf("got %v, want a JobError", err)
	}
	return failure
}

func returnArgs(_ context.Context, task *raftq.Task[string]) (string, error) { return task.Args, nil }

// A sentRequest is a request that an interceptor saw.
type sentRequest struct {
	*http.Request
	body string
}

func (r sentRequest) key() string { return r.Header.Get("Idempotency-Key") }

// An interceptor can delay a request or return a response. A nil response passes the request on to the cluster.
type interceptor func(r sentRequest) *http.Response

type interceptingTransport struct {
	next      http.RoundTripper
	intercept interceptor
}

func (t interceptingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	body := must(io.ReadAll(r.Body))
	r.Body = io.NopCloser(bytes.NewReader(body))
	if response := t.intercept(sentRequest{r, string(body)}); response != nil {
		return response, nil
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return t.next.RoundTrip(r)
}

// intercepted returns a node whose client sends every request through intercept.
func intercepted(t *testing.T, intercept interceptor) environment {
	t.Parallel()
	node := raftqtest.StartNode(t)
	config := node.Config()
	config.Transport = interceptingTransport{config.Transport, intercept}
	e := newEnvironment(t, config)
	e.node = node
	return e
}

// scripted is like intercepted, for a test of the transport. The inline mode accepts the submissions that get through.
func scripted(t *testing.T, intercept interceptor) environment {
	t.Parallel()
	config := raftqtest.New(t).Config()
	config.Transport = interceptingTransport{config.Transport, intercept}
	return newEnvironment(t, config)
}

// forward sends a request to the node, past any interceptor. It returns nil if the request's context has ended.
func (e environment) forward(r *http.Request) *http.Response {
	response, err := e.node.Config().Transport.RoundTrip(r)
	if r.Context().Err() != nil {
		return nil
	}
	return must(response, err)
}

// jobs lists the node's jobs of one kind in the order of submission, past any interceptor.
func (e environment) jobs(kind string) []*raftq.JobInfo {
	jobs := must(e.node.Client().ListJobs(e.ctx, raftq.JobFilter{}))
	slices.SortFunc(jobs, func(a, b *raftq.JobInfo) int { return cmp.Compare(a.ID, b.ID) })
	return slices.DeleteFunc(jobs, func(job *raftq.JobInfo) bool { return job.Kind != kind })
}

// acceptJob responds to the submission of one job.
func acceptJob(w http.ResponseWriter, _ *http.Request) {
	_, _ = io.WriteString(w, `{"results": [{"ok": true, "id": 1}]}`)
}

func respond(status int, body string) *http.Response {
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body))}
}

func reject(code string) *http.Response {
	return respond(http.StatusBadRequest, fmt.Sprintf(`{"error": {"code": %q, "message": "injected"}}`, code))
}

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func inBackground[T any](work func() T) <-chan T {
	result := make(chan T, 1)
	go func() { result <- work() }()
	return result
}

func receive[T any](t *testing.T, channel <-chan T) T {
	t.Helper()
	select {
	case value := <-channel:
		return value
	case <-time.After(patience):
		t.Fatal("timed out waiting for a channel")
		panic("unreachable")
	}
}

func eventually(t *testing.T, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting for a condition")
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func assertEqual[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func assertIs(t *testing.T, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Errorf("got error %v, want %v", err, target)
		}
	}
}

func assertContains(t *testing.T, text, part string) {
	t.Helper()
	if !strings.Contains(text, part) {
		t.Errorf("%q doesn't contain %q", text, part)
	}
}
