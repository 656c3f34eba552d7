package raftqtest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"raftq.invalid/raftq"
)

const (
	inlinePollInterval = 2 * time.Millisecond
	day                = 24 * time.Hour
	// A payload and a result of this size certainly fit in one job.
	maxValueBytes = 512 << 10
)

// fieldChecks has the fields that have no effect on a job that runs once and in time. Each check passes only the values that a
// node certainly accepts.
var fieldChecks = map[string]func([]byte) bool{
	"kind":      func(value []byte) bool { return isLabel(value) && !isBuiltInKind(value) },
	"queue":     regexp.MustCompile(`^"\w[\w./-]{0,199}"$`).Match,
	"name":      isLabel,
	"args":      func(value []byte) bool { return len(value) <= maxValueBytes },
	"meta":      func(value []byte) bool { return len(value) <= 16<<10 },
	"retries":   regexp.MustCompile(`^\d{1,5}$`).Match,
	"backoff":   regexp.MustCompile(`^\{"base_ms":\d{1,9}(,"cap_ms":\d{1,9})?\}$`).Match,
	"timeout_s": isBetween(0.001, day.Seconds()),
	"grace_s":   isBetween(0, day.Seconds()),
}

var (
	isLabel       = regexp.MustCompile(`^"\w[ -\[\]-~]{0,199}"$`).Match
	isBuiltInKind = regexp.MustCompile(`^"(exec|sleep)"$`).Match
)

type object = map[string]any

// idleCallbackKey is the context key for the function that a claim calls when Drain has nothing left to do.
type idleCallbackKey struct{}

// An inlineTransport records submissions, and hands them to the real worker code.
//
// A job here is queued, runs once and ends. Whatever would need another decision of a node is refused instead of simulated, so
// that no test passes with a result that a node would not give.
type inlineTransport struct {
	mu   sync.Mutex
	jobs []*inlineJob
	keys map[string]bool
	// refusal is set once a handler has needed a node. It might ignore that error, so no job's outcome is valid from then on.
	refusal error
}

type inlineJob struct {
	Kind, Queue, Name string
	Args, Meta        json.RawMessage
	Retries           int
	TimeLimit         float64                    `json:"timeout_s"`
	OnFailureJob      map[string]json.RawMessage `json:"on_failure_job"`

	id                     int64
	status                 raftq.Status
	attempts               int
	submittedAt, startedAt time.Time
	progress               json.RawMessage
	finish                 leaseCall
}

type leaseCall struct {
	Job                                int64
	Do, Cause, Outcome, Error, Summary string
	FailReason                         string `json:"fail_reason"`
	Progress, Result                   json.RawMessage
	Retryable                          *bool
}

// An inlineRequest has the fields of a submission, a claim and a list of lease calls.
type inlineRequest struct {
	Jobs          []json.RawMessage
	Once          bool
	Queues, Kinds []string
	Max           int
	WaitMs        int64 `json:"wait_ms"`
	Items         []leaseCall
}

func (t *inlineTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	var body inlineRequest
	_ = json.NewDecoder(r.Body).Decode(&body) // The routes that need a body always have one.
	if body.WaitMs > 0 || r.URL.Query().Has("wait_ms") {
		time.Sleep(inlinePollInterval) // Callers repeat a long poll that has found nothing.
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	recorder := httptest.NewRecorder()
	response, err := t.route(r, body)
	if err != nil {
		recorder.WriteHeader(http.StatusBadRequest)
		response = object{"error": object{"code": "unsupported", "message": err.Error()}}
	}
	encoder := json.NewEncoder(recorder)
	encoder.SetEscapeHTML(false)
	err = encoder.Encode(response)
	return recorder.Result(), err
}

func (t *inlineTransport) snapshot() ([]inlineJob, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var jobs []inlineJob
	for _, j := range t.jobs {
		jobs = append(jobs, *j)
	}
	return jobs, t.refusal
}

// The remaining methods require the mutex.

func (t *inlineTransport) route(r *http.Request, body inlineRequest) (object, error) {
	switch path := r.URL.Path; {
	case path == "/v1/jobs" && r.URL.Query().Has("ids") && r.URL.Query().Has("wait_ms"):
		return object{"jobs": t.findEnded(r.URL.Query().Get("ids"))}, t.refusal
	case path == "/v1/jobs" && r.Method == http.MethodPost:
		return t.submit(body, r.Header.Get("Idempotency-Key"))
	case path == "/v1/claim":
		return object{"jobs": t.claim(r.Context(), body)}, nil
	case path == "/v1/leases":
		var results []object
		for _, call := range body.Items {
			results = append(results, t.apply(call))
		}
		return object{"results": results}, nil
	case strings.HasPrefix(path, "/v1/workers/") && (r.Method != http.MethodGet || strings.HasSuffix(path, "/stops")):
		return object{}, nil
	}
	return nil, t.refuse("send " + r.Method + " " + r.URL.Path)
}

func (t *inlineTransport) submit(body inlineRequest, key string) (object, error) {
	if body.Once || t.keys[key] {
		return nil, t.refuse("deduplicate a submission")
	}

	jobs, results := t.jobs, []object{}
	for _, spec := range body.Jobs {
		var fields map[string]json.RawMessage
		j := &inlineJob{Queue: "default", id: int64(len(jobs) + 1), status: raftq.StatusQueued, submittedAt: time.Now()}
		if err := cmp.Or(json.Unmarshal(spec, &fields), json.Unmarshal(spec, j)); err != nil {
			return nil, t.refuse("submit a malformed job")
		}
		delete(fields, "on_failure_job")
		for _, checked := range []map[string]json.RawMessage{fields, j.OnFailureJob} {
			for field, value := range checked {
				if check := fieldChecks[field]; check == nil || !check(value) {
					return nil, t.refuse(fmt.Sprintf("submit a job with this value of %q", field))
				}
			}
		}
		jobs, results = append(jobs, j), append(results, object{"id": j.id, "outcome": raftq.OutcomeCreated})
	}

	t.jobs, t.keys[key] = jobs, true
	return object{"results": results}, nil
}

func (t *inlineTransport) findEnded(ids string) []object {
	var ended []object
	for _, text := range strings.Split(ids, ",") {
		if id, _ := strconv.Atoi(text); id < 1 || id > len(t.jobs) {
			ended = append(ended, object{"id": id, "missing": true})
		} else if j := t.jobs[id-1]; j.finish.Outcome != "" {
			ended = append(ended, j.record())
		}
	}
	return ended
}

func (t *inlineTransport) claim(ctx context.Context, claim inlineRequest) []object {
	var grants []object
	for _, j := range t.jobs {
		isServed := slices.Contains(claim.Queues, j.Queue) && slices.Contains(claim.Kinds, j.Kind)
		if isServed && j.status == raftq.StatusQueued && len(grants) < claim.Max && t.refusal == nil {
			j.status, j.attempts, j.startedAt = raftq.StatusRunning, 1, time.Now()
			grants = append(grants, j.grant())
		}
	}

	if onIdle, found := ctx.Value(idleCallbackKey{}).(context.CancelFunc); found && (t.refusal != nil || !t.hasRunningJob()) {
		onIdle()
	}
	return grants
}

func (t *inlineTransport) apply(call leaseCall) object {
	j := t.jobs[call.Job-1]
	if obstacle := j.findObstacle(call); obstacle != "" {
		err := t.refuse(fmt.Sprintf("run job %d (%s), which %s,", j.id, j.Kind, obstacle))
		return object{"error": object{"code": "stale_lease", "message": err.Error()}}
	}

	if call.Progress != nil {
		j.progress = call.Progress
	}
	switch {
	case call.Do == "release":
		j.status, j.attempts = raftq.StatusQueued, 0
	case call.Outcome == "success":
		j.status, j.finish = raftq.StatusSuccess, call
	case call.Outcome == "failure":
		j.status, j.finish = raftq.StatusBuried, call
	}
	return object{}
}

func (t *inlineTransport) refuse(action string) error {
	err := unsupported(action)
	if t.hasRunningJob() {
		t.refusal = cmp.Or(t.refusal, err)
	}
	return err
}

func (t *inlineTransport) hasRunningJob() bool {
	return slices.ContainsFunc(t.jobs, func(j *inlineJob) bool { return j.status == raftq.StatusRunning })
}

func (j *inlineJob) findObstacle(call leaseCall) string {
	switch {
	case j.TimeLimit > 0 && time.Since(j.startedAt).Seconds() >= j.TimeLimit:
		return "has exceeded its time limit"
	case call.Do == "record" || call.Do == "suspend":
		return "is a workflow"
	case call.Do == "release" && call.Cause != "unstarted":
		return "was " + call.Cause
	case len(call.Result) > maxValueBytes:
		return "has a large result"
	case call.Outcome == "failure" && call.Retryable == nil && j.Retries > 0:
		return "has failed with retries left (" + call.Summary + ")"
	case call.Outcome == "failure" && j.OnFailureJob != nil:
		return "has failed and has an OnFailureJob (" + call.Summary + ")"
	}
	return ""
}

// grant claims to be the last attempt. A worker then announces the first step, which can be refused before its code runs.
func (j *inlineJob) grant() object {
	return object{
		"job": object{
			"id": j.id, "queue": j.Queue, "meta": j.Meta, "retries": j.Retries, "scheduled_at": j.submittedAt.UnixMilli(),
			"last_attempt": true,
		},
		"op":    object{"kind": j.Kind, "args": j.Args, "attempts": 1, "timeout_ms": int64(j.TimeLimit*1000 + 0.5)},
		"lease": j.id, "lease_ms": day.Milliseconds(), "started": true,
	}
}

// record describes a job that has ended.
func (j *inlineJob) record() object {
	state := raftq.StateFailed
	if j.status == raftq.StatusSuccess {
		state = raftq.StateSucceeded
	}
	history := []object{{"error": j.finish.Error, "summary": j.finish.Summary}}
	return object{
		"id": j.id, "kind": j.Kind, "queue": j.Queue, "name": j.Name, "meta": j.Meta, "status": j.status, "state": state,
		"attempts": j.attempts, "progress": j.progress, "fail_reason": j.finish.FailReason,
		"ops":     []object{{"status": j.status, "args": j.Args, "result": j.finish.Result, "history": history}},
		"outcome": object{"result": j.finish.Result, "error": j.finish.Error, "summary": j.finish.Summary},
	}
}

func unsupported(action string) error {
	return fmt.Errorf("cannot %s in the inline mode; test against a real node, with raftqtest.StartNode", action)
}

func isBetween(low, high float64) func([]byte) bool {
	return func(value []byte) bool {
		number, err := strconv.ParseFloat(string(value), 64)
		return err == nil && number >= low && number <= high
	}
}
