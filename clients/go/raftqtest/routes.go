package raftqtest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"time"

	"raftq.invalid/raftq"
)

// pollDuration is shorter than the client's long poll, so that a poll never times out on the client.
const pollDuration = 5 * time.Second

type object = map[string]any

// A route runs with the cluster locked, and returns either a response or an *apiError.
type route func(r *http.Request, body []byte) any

type apiError struct {
	Code    raftq.ErrorCode `json:"code"`
	Message string          `json:"message"`
}

type storedResponse struct {
	request  string
	response any
}

func fail(code raftq.ErrorCode, format string, args ...any) *apiError {
	return &apiError{Code: code, Message: fmt.Sprintf(format, args...)}
}

func (c *Cluster) newRoutes() *http.ServeMux {
	routes := map[string]route{
		"POST /v1/jobs":                    withBody(c.submitBatch),
		"GET /v1/jobs/{id}":                c.withJob(func(_ *http.Request, j *job) any { return c.describe(j) }),
		"GET /v1/jobs":                     c.awaitJobs,
		"GET /v1/jobs/{id}/inputs":         c.withJob(c.listInputs),
		"POST /v1/jobs/{id}/signals":       withBody(c.sendSignal),
		"GET /v1/jobs/{id}/log":            c.withJob(readLog),
		"POST /v1/jobs/{id}/cancel":        c.withJob(cancel),
		"POST /v1/jobs/{id}/kick":          c.withJob(c.retry),
		"GET /v1/groups/{name}":            c.describeGroup,
		"GET /v1/groups/{name}/results":    c.listGroupResults,
		"POST /v1/claim":                   withBody(c.poll),
		"POST /v1/leases":                  withBody(c.applyLeaseCalls),
		"/v1/workers/{id}":                 func(*http.Request, []byte) any { return object{} },
		"DELETE /v1/workers/{id}/offers":   c.withdrawOffers,
		"GET /v1/workers/{id}/stops":       c.watchStops,
		"GET /v1/schedules":                c.listSchedules,
		"PUT /v1/schedules/{name}":         withBody(c.setSchedule),
		"DELETE /v1/schedules/{name}":      c.withSchedule(c.deleteSchedule),
		"POST /v1/schedules/{name}/run":    c.withSchedule(c.runSchedule),
		"POST /v1/schedules/{name}/pause":  c.withSchedule(pauseSchedule),
		"POST /v1/schedules/{name}/resume": c.withSchedule(resumeSchedule),
		"/":                                lacksRoute,
	}
	mux := http.NewServeMux()
	for pattern, handle := range routes {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { c.serve(w, r, handle) })
	}
	return mux
}

func lacksRoute(r *http.Request, _ []byte) any {
	return fail(raftq.ErrNotFound, "cannot serve %s %s: raftqtest lacks this route; use StartNode", r.Method, r.URL.Path)
}

func (c *Cluster) serve(w http.ResponseWriter, r *http.Request, handle route) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // The client has disconnected.
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	response := c.applyOnce(r, body, handle)
	if failure, failed := response.(*apiError); failed {
		// The client branches on the code, so one status is enough.
		w.WriteHeader(http.StatusBadRequest)
		response = object{"error": failure}
	}
	_ = json.NewEncoder(w).Encode(response) // An error means that the client has disconnected.
}

func (c *Cluster) applyOnce(r *http.Request, body []byte, handle route) any {
	key := r.Header.Get("Idempotency-Key")
	request := r.Method + " " + r.URL.Path + " " + string(body)
	if stored, found := c.responses[key]; found {
		if stored.request != request {
			return fail(raftq.ErrConflict, "cannot reuse the idempotency key %q for a different request; use a new key", key)
		}
		return stored.response
	}

	response := handle(r, body)
	if r.Method != http.MethodGet {
		c.publishChange()
	}
	if key != "" {
		c.responses[key] = storedResponse{request: request, response: response}
	}
	return response
}

func (c *Cluster) publishChange() {
	c.settle()
	close(c.changed)
	c.changed = make(chan struct{})
}

// await unlocks the cluster until ready returns true or the long poll expires.
func (c *Cluster) await(ctx context.Context, ready func() bool) { c.awaitFor(ctx, pollDuration, ready) }

func (c *Cluster) awaitFor(ctx context.Context, duration time.Duration, ready func() bool) {
	expiry, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	for ctx.Err() == nil && !ready() && expiry.Err() == nil {
		changed := c.changed
		c.mu.Unlock()
		select {
		case <-changed:
		case <-expiry.Done():
		}
		c.mu.Lock()
	}
}

func (c *Cluster) withJob(handle func(*http.Request, *job) any) route {
	return func(r *http.Request, _ []byte) any {
		id, _ := strconv.ParseInt(r.PathValue("id"), 10, 64) // No job has the ID 0.
		if j := c.job(id); j != nil {
			return handle(r, j)
		}
		return fail(raftq.ErrNotFound, "cannot find job %s", r.PathValue("id"))
	}
}

func withBody[T any](handle func(*http.Request, T) any) route {
	return func(r *http.Request, body []byte) any {
		var decoded T
		if err := unmarshal(body, &decoded); err != nil {
			return fail(raftq.ErrInvalid, "cannot decode the request: %v", err)
		}
		return handle(r, decoded)
	}
}

func unmarshal(data []byte, target any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return decoder.Decode(target)
}

func secondsToMs(seconds float64) int64 { return int64(math.Round(seconds * 1000)) }

func millis(count int64) time.Duration { return time.Duration(count) * time.Millisecond }
