package raftq

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	defaultSlots       = 10
	defaultGracePeriod = 5 * time.Second
	defaultStopTimeout = 3 * time.Second

	defaultPendingWorkTimeout = 30 * time.Second
	defaultContactTimeout     = 30 * time.Second
	defaultHistoryCacheBytes  = 64 << 20
)

// WorkerConfig configures a [Worker]. The zero value is usable.
type WorkerConfig struct {
	// Queues lists the queues to serve. The default is the queue of each handled [Kind].
	Queues []string
	// Slots is the maximum number of concurrent jobs. The default is 10.
	Slots int
	// GracePeriod is how long handlers can continue after a shutdown begins, before their contexts end. The default is
	// 5 seconds, and a negative value means no grace period.
	GracePeriod time.Duration
	// StopTimeout is how long [Worker.Run] then waits for the handlers to return. The default is 3 seconds. A job's
	// own [GracePeriod] applies if it is longer.
	StopTimeout time.Duration
	// ID is the name that `raftq worker list` shows. The default is the hostname, the process ID and a random suffix.
	ID string
	// ContactTimeout is how long the worker's requests can fail before it logs an error. The default is 30 seconds.
	ContactTimeout time.Duration
	// PendingWorkTimeout is how long a workflow that waits stays in memory if its goroutines might be working outside steps.
	// Other jobs can use its slot in that time. The default is 30 seconds.
	PendingWorkTimeout time.Duration
	// HistoryCacheBytes limits the memory for the steps of suspended workflows, which saves reading them again. The default
	// is 64 MiB, and a negative value disables the cache.
	HistoryCacheBytes int
	// ExitWhenStuck ends the process with status 1 once handlers that ignore the end of their contexts have occupied all slots
	// for this long, so that its supervisor restarts it. By default, the worker only reports such handlers.
	ExitWhenStuck time.Duration
}

// A HandlerFunc is a handler as [Middleware] sees it, regardless of the payload and result types.
type HandlerFunc func(ctx context.Context, task *RawTask) (result any, err error)

// A Middleware wraps every handler of a [Worker].
type Middleware func(next HandlerFunc) HandlerFunc

// A Worker claims jobs and runs each job in its own goroutine. Register handlers with [Kind.Handle].
type Worker struct {
	client *Client
	config WorkerConfig

	mu         sync.Mutex
	handlers   map[string]HandlerFunc
	kindQueues []string
	middleware []Middleware
	running    bool
}

// NewWorker returns a worker without handlers.
func NewWorker(client *Client, config WorkerConfig) *Worker {
	config.Queues = slices.Clone(config.Queues)
	config.Slots = cmp.Or(config.Slots, defaultSlots)
	config.GracePeriod = cmp.Or(config.GracePeriod, defaultGracePeriod)
	config.StopTimeout = cmp.Or(config.StopTimeout, defaultStopTimeout)
	config.ContactTimeout = cmp.Or(config.ContactTimeout, defaultContactTimeout)
	config.PendingWorkTimeout = cmp.Or(config.PendingWorkTimeout, defaultPendingWorkTimeout)
	config.HistoryCacheBytes = cmp.Or(config.HistoryCacheBytes, defaultHistoryCacheBytes)
	config.ID = cmp.Or(config.ID, fmt.Sprintf("%s-%d-%s", hostname(), os.Getpid(), randomHex(3)))
	return &Worker{client: client, config: config, handlers: map[string]HandlerFunc{}}
}

// Use adds middleware to all handlers. The middleware that is added first is the outermost. Use panics if the worker is
// running.
func (w *Worker) Use(middleware ...Middleware) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running {
		panic("raftq: cannot add middleware to a running worker; call Use before Run")
	}
	w.middleware = append(w.middleware, middleware...)
}

// Run processes jobs until ctx is done, and then shuts down gracefully and returns nil. Handlers inherit the values of ctx.
//
// Run outlasts failovers and outages. It returns an error only if the worker is misconfigured, or if the cluster rejects
// its claims with [ErrInvalid], [ErrUnauthorized] or [ErrForbidden].
//
// A handler that ignores its context can outlive Run. Its job runs again after the lease expires.
func (w *Worker) Run(ctx context.Context) error {
	session, err := w.startSession()
	if err != nil {
		return err
	}
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.running = false
	}()

	return session.run(ctx)
}

func (w *Worker) register(kind, queue string, handler HandlerFunc) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running {
		panic(fmt.Sprintf("raftq: cannot add a handler for kind %q to a running worker; call Handle before Run", kind))
	}
	if w.handlers[kind] != nil {
		panic(fmt.Sprintf("raftq: cannot add a second handler for kind %q; give each kind its own name", kind))
	}

	w.handlers[kind] = handler
	if !slices.Contains(w.kindQueues, queue) {
		w.kindQueues = append(w.kindQueues, queue)
	}
}

func (w *Worker) startSession() (*session, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.running:
		return nil, newError(ErrInvalid, "cannot run the worker twice concurrently; raise WorkerConfig.Slots instead")
	case len(w.handlers) == 0:
		return nil, newError(ErrInvalid, "cannot run a worker without handlers; call Kind.Handle first")
	case w.config.Slots < 0:
		return nil, newError(ErrInvalid, "cannot run a worker with %d slots; use a positive number", w.config.Slots)
	}

	config := w.config
	if len(config.Queues) == 0 {
		config.Queues = w.kindQueues
	}

	handlers := make(map[string]HandlerFunc, len(w.handlers))
	for kind, handler := range w.handlers {
		handler = recoverPanics(observeHandler(handler))
		for index := len(w.middleware) - 1; index >= 0; index-- {
			handler = w.middleware[index](handler)
		}
		handlers[kind] = handler
	}

	w.running = true
	return newSession(w.client, config, handlers), nil
}

func hostname() string {
	name, _ := os.Hostname() // The name is only informational.
	return cmp.Or(name, "unknown")
}
