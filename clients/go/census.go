package raftq

import (
	"context"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A goroutine inherits the profiler labels of the goroutine that starts it. That is the only way in which Go tells which
// goroutines belong to a handler.
const (
	runLabelKey = "raftq_run"
	// stepLabel replaces the run's label inside a step, so that whatever a step leaves behind is not pending work.
	stepLabel = "step"
	// restPerGoroutine spaces out the profiles of a process with very many goroutines, so that they don't occupy a core.
	restPerGoroutine = 10 * time.Microsecond
)

// An activity is what a handler's goroutines do besides waiting in steps. The busiest goroutine counts.
type activity int

const (
	activityNone activity = iota
	// activityJoining is a wait for a sync.WaitGroup, which includes an errgroup.
	activityJoining
	// activityReceiving is the handler's own goroutine on a channel, which usually collects the results of the others.
	activityReceiving
	activityBusy
)

// backgroundFunctions run in goroutines that serve a shared client, and outlive the call that happened to start them.
var backgroundFunctions = []string{
	"net/http.(*persistConn).readLoop", "net/http.(*persistConn).writeLoop",
	"http2ClientConn).readLoop", "http2.(*ClientConn).readLoop",
	"database/sql.(*DB).connectionOpener", "database/sql.(*DB).connectionCleaner",
	"raftq.(*batcher).sendQueued", "raftq.(*jobWaiter).pollQueued",
}

var (
	runCount atomic.Uint64
	census   goroutineCensus
)

// A goroutineCensus shares each goroutine profile among all runs that asked before the profile began.
type goroutineCensus struct {
	mu       sync.Mutex
	requests map[string]chan activity
	isActive bool
}

func newRunLabel() string { return strconv.FormatUint(runCount.Add(1), 10) }

// labelGoroutines wraps a handler inside its middleware, whose goroutines are not the handler's work.
func labelGoroutines(next HandlerFunc) HandlerFunc {
	return func(ctx context.Context, task *RawTask) (any, error) {
		if r, found := ctx.Value(workflowRunKey{}).(*workflowRun); found {
			return r.callLabeled(ctx, next, task)
		}
		return next(ctx, task)
	}
}

// callLabeled is the frame by which the census recognizes the handler's own goroutine.
func (r *workflowRun) callLabeled(ctx context.Context, handler HandlerFunc, task *RawTask) (any, error) {
	defer pprof.SetGoroutineLabels(ctx)
	labeled := pprof.WithLabels(ctx, pprof.Labels(runLabelKey, r.label))
	pprof.SetGoroutineLabels(labeled)
	return handler(labeled, task)
}

func clearGoroutineLabels() { pprof.SetGoroutineLabels(context.Background()) }

// activityOf blocks until the next profile. A label can have only one request at a time.
func (c *goroutineCensus) activityOf(label string) activity {
	response := make(chan activity, 1)
	c.mu.Lock()
	if c.requests == nil {
		c.requests = map[string]chan activity{}
	}
	c.requests[label] = response
	if !c.isActive {
		c.isActive = true
		go c.serve()
	}
	c.mu.Unlock()
	return <-response
}

func (c *goroutineCensus) serve() {
	for requests := c.takeRequests(); requests != nil; requests = c.takeRequests() {
		var profile strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&profile, 1) // A strings.Builder never fails.
		activities := map[string]activity{}
		for _, record := range strings.Split(profile.String(), "\n\n") {
			if label := labelOf(record); requests[label] != nil {
				activities[label] = max(activities[label], classify(functionsOf(record)))
			}
		}
		for label, response := range requests {
			response <- activities[label]
		}
		time.Sleep(time.Duration(runtime.NumGoroutine()) * restPerGoroutine)
	}
}

func (c *goroutineCensus) takeRequests() map[string]chan activity {
	c.mu.Lock()
	defer c.mu.Unlock()
	requests := c.requests
	c.requests, c.isActive = nil, requests != nil
	return requests
}

// labelOf reads a record's line of the form `# labels: {"key":"value"}`.
func labelOf(record string) string {
	_, rest, _ := strings.Cut(record, `"`+runLabelKey+`":"`)
	label, _, _ := strings.Cut(rest, `"`)
	return label
}

// functionsOf reads a record's line of the form `1 @ 0x43a1 0x4061`, and returns the innermost function first. The record's
// own list of functions omits the runtime's frames, which tell what blocks the goroutine.
func functionsOf(record string) []string {
	_, rest, _ := strings.Cut(record, " @ ")
	line, _, _ := strings.Cut(rest, "\n")
	var counters []uintptr
	for _, field := range strings.Fields(line) {
		if counter, err := strconv.ParseUint(field, 0, 64); err == nil {
			counters = append(counters, uintptr(counter))
		}
	}
	var functions []string
	frames := runtime.CallersFrames(counters)
	for hasMore := len(counters) > 0; hasMore; {
		var frame runtime.Frame
		frame, hasMore = frames.Next()
		functions = append(functions, frame.Function)
	}
	return functions
}

func classify(functions []string) activity {
	calls := func(suffix string) bool {
		return slices.ContainsFunc(functions, func(function string) bool { return strings.HasSuffix(function, suffix) })
	}
	isIO := func(function string) bool {
		return strings.HasPrefix(function, "net.") || strings.HasPrefix(function, "net/") || strings.HasPrefix(function, "database/")
	}
	isOnChannel := calls("runtime.chanrecv") || calls("runtime.chansend") || calls("runtime.selectgo")
	switch {
	case calls("raftq.(*stepCall).block"), slices.ContainsFunc(backgroundFunctions, calls):
		return activityNone
	case !calls("runtime.gopark"), slices.ContainsFunc(functions, isIO), calls("raftq.(*call).run"):
		return activityBusy
	case calls("sync.(*WaitGroup).Wait"):
		return activityJoining
	case isOnChannel && calls("raftq.(*workflowRun).callLabeled"):
		return activityReceiving
	}
	return activityBusy
}
