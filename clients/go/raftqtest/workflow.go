package raftqtest

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"raftq.invalid/raftq"
)

const maxSteps = 10000

// The statuses of a step. A worker doesn't see a canceled or reopened step, and therefore sends it again.
const (
	stepWaiting  = "waiting"
	stepSuccess  = "success"
	stepError    = "error"
	stepTimeout  = "timeout"
	stepCanceled = "canceled"
	stepReopened = "reopened"
)

// A workflow holds the steps and signals of a job.
type workflow struct {
	steps []*step
	// signals holds the signals that no wait has consumed, oldest first.
	signals     []signal
	signalKeys  []string
	failedSteps []string
	// runs counts the grants, and outcomes counts the steps that have ended since the latest grant.
	runs, outcomes int
	// hasNews means that a wait has ended since the latest grant.
	hasNews, isSuspended bool
}

type stepSpec struct {
	Name, Type, Signal string
	Result             json.RawMessage
	Error              *string
	Jobs               []spec
	Ms                 *int64
	TimeoutMs          *int64 `json:"timeout_ms"`
}

type step struct {
	stepSpec
	status   string
	order    int
	deadline time.Time
	children []child
}

type signal struct {
	Name, Key string
	Value     json.RawMessage
}

func (s *step) isVoid() bool { return s.status == stepCanceled || s.status == stepReopened }

func (w *workflow) step(name string) *step {
	if index := slices.IndexFunc(w.steps, func(s *step) bool { return s.Name == name }); index >= 0 {
		return w.steps[index]
	}
	return nil
}

func (w *workflow) openWaits() []*step {
	return slices.DeleteFunc(slices.Clone(w.steps), func(s *step) bool { return s.status != stepWaiting })
}

func (w *workflow) beginRun() {
	w.runs++
	w.outcomes = 0
	w.hasNews = false
	w.failedSteps = nil
}

// endStep orders a wait after all steps that the current run records, because that run never sees the wait's outcome.
func (w *workflow) endStep(s *step, status string) {
	phase := 2 * w.runs
	if s.Type != "run" {
		phase++
		w.hasNews, w.isSuspended = true, false
	}
	s.status, s.order = status, phase*maxSteps+w.outcomes
	w.outcomes++
}

func (w *workflow) reopenFailedSteps() {
	for _, name := range w.failedSteps {
		if s := w.step(name); s != nil && (s.status == stepError || s.status == stepTimeout) {
			s.status = stepReopened
		}
	}
}

// replay returns all steps as one page.
func (w *workflow) replay() object {
	var steps, children []object
	for _, s := range w.steps {
		if s.isVoid() {
			continue
		}

		steps = append(steps, object{
			"name": s.Name, "type": s.Type, "status": s.status, "order": s.order, "result": s.Result, "error": s.Error,
			"children": len(s.children),
		})
		for index, child := range s.children {
			if s.status != stepWaiting {
				children = append(children, child.describe(s.Name, index))
			}
		}
	}
	return object{"steps": steps, "children": children}
}

// recordSteps applies a record or suspend call entirely or not at all.
func (c *Cluster) recordSteps(j *job, call leaseCall) *apiError {
	isEnding := j.status == raftq.StatusCanceling || j.isOrphan
	var planned []*step
	added := 0
	for _, s := range call.Steps {
		old := j.step(s.Name)
		switch {
		case old != nil && (old.Type != s.Type || len(old.children) != len(s.Jobs)):
			return fail(raftq.ErrConflict, "cannot change the type or the number of children of step %q", s.Name)
		case old != nil && !old.isVoid(), isEnding && call.Do == "suspend":
			continue
		case isEnding && len(s.Jobs) > 0:
			return fail(raftq.ErrCanceling, "cannot submit children: job %d is being canceled", j.id)
		case old == nil:
			added++
		}
		planned = append(planned, c.newStep(s, old))
	}

	if len(j.steps)+added > maxSteps {
		return fail(raftq.ErrTooLarge, "cannot record more than %d steps", maxSteps)
	}
	if failure := c.submitChildren(j, planned); failure != nil {
		return failure
	}

	for _, s := range planned {
		j.storeStep(s)
	}

	if call.Do == "suspend" && isEnding {
		j.status = raftq.StatusCanceled
	} else if call.Do == "suspend" {
		j.status, j.isSuspended = raftq.StatusQueued, !j.hasNews && len(j.openWaits()) > 0
	}
	return nil
}

func (c *Cluster) newStep(s stepSpec, old *step) *step {
	created := &step{stepSpec: s, status: stepWaiting}
	if old != nil {
		created.children = slices.Clone(old.children)
	}
	if old != nil && old.status == stepCanceled {
		created.deadline = old.deadline
	} else if duration := cmp.Or(s.Ms, s.TimeoutMs); duration != nil {
		created.deadline = c.now.Add(millis(*duration))
	}
	return created
}

func (j *job) storeStep(s *step) {
	j.failures = 0
	if s.Error != nil {
		j.endStep(s, stepError)
	} else if s.Type == "run" {
		j.endStep(s, stepSuccess)
	}

	if old := j.step(s.Name); old != nil {
		*old = *s
	} else {
		j.steps = append(j.steps, s)
	}
}

// settleWaits ends the waits that can end, and reports whether anything has changed.
func (c *Cluster) settleWaits(j *job) (changed bool) {
	waits := j.openWaits()
	if j.isFinished() {
		for _, s := range waits {
			s.status, j.isSuspended = stepCanceled, false
			orphanChildren(s, j.status)
		}
		return len(waits) > 0
	}

	for _, s := range waits {
		if status := cmp.Or(j.consumeSignal(s), collectChildren(s)); status != "" {
			j.endStep(s, status)
			changed = true
		}
	}

	// One call of Advance can pass several deadlines, and the steps must end in the order that real time would give them.
	slices.SortStableFunc(waits, func(a, b *step) int { return a.deadline.Compare(b.deadline) })
	for _, s := range waits {
		if s.status != stepWaiting || s.deadline.IsZero() || s.deadline.After(c.now) {
			continue
		}
		changed = true
		if s.Type == "sleep" {
			j.endStep(s, stepSuccess)
		} else {
			j.endStep(s, stepTimeout)
		}
	}
	return changed
}

// consumeSignal returns the new status of the step, or an empty string.
func (w *workflow) consumeSignal(s *step) string {
	index := slices.IndexFunc(w.signals, func(sent signal) bool { return sent.Name == cmp.Or(s.Signal, s.Name) })
	if s.Type != "signal" || index < 0 {
		return ""
	}
	s.Result = w.signals[index].Value
	w.signals = slices.Delete(w.signals, index, index+1)
	return stepSuccess
}

func (c *Cluster) sendSignal(r *http.Request, sent signal) any {
	return c.withJob(func(_ *http.Request, j *job) any {
		switch {
		case sent.Name == "":
			return fail(raftq.ErrInvalid, "cannot send a signal without a name")
		case sent.Key != "" && slices.Contains(j.signalKeys, sent.Key):
		case j.isFinished():
			return fail(raftq.ErrFinished, "cannot signal job %d: the job has finished", j.id)
		default:
			j.signals, j.signalKeys = append(j.signals, sent), append(j.signalKeys, sent.Key)
		}
		return object{}
	})(r, nil)
}
