package raftqtest

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"raftq.invalid/raftq"
)

// supportedFields are the job fields that have the same effect as in a real cluster. The cluster is frozen, so this list
// never grows. Any other field, including a future one, causes a warning.
var supportedFields = []string{
	"args", "as", "backoff", "comment", "delay_ms", "depends", "grace_s", "groups", "kind", "limits", "max_fails", "meta",
	"name", "on_conflict", "on_failure", "priority", "queue", "reason", "rerun_on_loss", "resources", "retries", "run_at_ms",
	"tenant", "timeout_s", "unique",
}

type batch struct {
	Jobs         []spec
	Atomic, Once bool
}

type spec struct {
	Kind, Queue, Name, Unique, As string
	Args, Meta                    json.RawMessage
	Groups, Limits                []string
	Priority                      int64
	Retries                       int
	Tenant                        string
	Resources                     map[string]float64
	MaxFails                      int64                `json:"max_fails"`
	OnConflict                    raftq.ConflictPolicy `json:"on_conflict"`
	OnFailure                     raftq.FailurePolicy  `json:"on_failure"`
	RerunOnLoss                   *bool                `json:"rerun_on_loss"`
	TimeoutS                      float64              `json:"timeout_s"`
	GraceS                        *float64             `json:"grace_s"`
	Depends                       []dependency
	DelayMs                       int64 `json:"delay_ms"`
	RunAtMs                       int64 `json:"run_at_ms"`
	LeaseMs                       int64 `json:"lease_ms"`
	Backoff                       struct {
		BaseMs int64 `json:"base_ms"`
		CapMs  int64 `json:"cap_ms"`
	}

	ignoredFields []string
}

func (s *spec) isRerunnable() bool { return s.RerunOnLoss == nil || *s.RerunOnLoss }

func (s *spec) UnmarshalJSON(data []byte) error {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(data, &fields); err != nil {
		return err
	}
	for name := range fields {
		if !slices.Contains(supportedFields, name) {
			s.ignoredFields = append(s.ignoredFields, name)
		}
	}
	type withoutMethods spec
	return json.Unmarshal(data, (*withoutMethods)(s))
}

// A dependency has either an ID, which can be relative, or a name that starts with "@" or "group:".
type dependency struct {
	id       int64
	name     string
	statuses []raftq.Status
}

func (d *dependency) UnmarshalJSON(data []byte) error {
	var target json.RawMessage
	if err := json.Unmarshal(data, &[]any{&target, &d.statuses}); err != nil {
		return err
	}
	if json.Unmarshal(target, &d.name) == nil {
		return nil
	}
	return json.Unmarshal(target, &d.id)
}

func (c *Cluster) submitBatch(_ *http.Request, b batch) any {
	var rollBack func()
	if b.Atomic {
		rollBack = c.savepoint()
	}
	policy := raftq.ConflictKeep
	if b.Once {
		policy = raftq.ConflictSkipSucceeded
	}

	results := make([]object, len(b.Jobs))
	// earlier has an entry for each spec so far, which is nil if the spec was rejected.
	var earlier []*job
	for index, s := range b.Jobs {
		j, outcome, failure := c.submit(s, policy, earlier)
		earlier = append(earlier, j)
		if failure != nil {
			results[index] = object{"ok": false, "error": failure}
		} else {
			results[index] = object{"ok": true, "id": j.id, "existed": outcome != raftq.OutcomeCreated, "outcome": outcome}
		}
	}

	if b.Atomic && slices.Contains(earlier, nil) {
		rollBack()
		for index, j := range earlier {
			if j != nil {
				results[index] = object{"ok": false, "error": fail(raftq.ErrAborted, "cannot submit the job: another job was rejected")}
			}
		}
	}
	return object{"results": results}
}

// savepoint returns a function that undoes all later submissions.
func (c *Cluster) savepoint() (rollBack func()) {
	limits, states := maps.Clone(c.limits), make([]job, len(c.jobs))
	for index, j := range c.jobs {
		states[index] = *j
	}
	return func() {
		c.jobs, c.limits = c.jobs[:len(states)], limits
		for index, state := range states {
			*c.jobs[index] = state
		}
	}
}

func (c *Cluster) submit(s spec, defaultPolicy raftq.ConflictPolicy, earlier []*job) (*job, raftq.SubmitOutcome, *apiError) {
	if s.Kind == "" {
		return nil, "", fail(raftq.ErrInvalid, "cannot submit a job without a kind")
	}
	if len(s.Resources) > 0 {
		c.warn("a job that requests resources will not run, because a raftq.Worker offers none")
	}
	for _, name := range s.ignoredFields {
		c.warn("the in-memory cluster ignores the job field " + name + "; use StartNode to test it")
	}

	s.OnConflict = cmp.Or(s.OnConflict, defaultPolicy)
	if index := slices.IndexFunc(c.jobs, func(j *job) bool { return j.holdsKeyOf(s) }); index >= 0 {
		return c.jobs[index], c.resolveConflict(c.jobs[index], s), nil
	}

	j := &job{id: int64(len(c.jobs) + 1), status: raftq.StatusQueued}
	for _, d := range s.Depends {
		if group, isGroup := strings.CutPrefix(d.name, "group:"); isGroup {
			j.groupPrerequisites = append(j.groupPrerequisites, groupPrerequisite{members: c.members(group), outcomes: d.statuses})
			continue
		}
		target := c.resolve(d, earlier)
		if target == nil {
			return nil, "", fail(raftq.ErrInvalid, "cannot find the dependency %s", cmp.Or(d.name, strconv.FormatInt(d.id, 10)))
		}
		if len(d.statuses) == 0 {
			d.statuses = []raftq.Status{raftq.StatusSuccess, raftq.StatusError}
		}
		j.prerequisites = append(j.prerequisites, prerequisite{job: target, statuses: d.statuses})
	}

	c.setSpec(j, s)
	c.jobs = append(c.jobs, j)
	return j, raftq.OutcomeCreated, nil
}

func (j *job) holdsKeyOf(s spec) bool {
	switch {
	case s.Unique == "" || j.Unique != s.Unique:
		return false
	case j.isFinished():
		return s.OnConflict == raftq.ConflictSkipSucceeded && j.status == raftq.StatusSuccess
	case s.OnConflict == raftq.ConflictReplace:
		return j.attempts == 0 && !j.isClaimed()
	}
	return s.OnConflict != raftq.ConflictAddIfFailed || !j.awaitsRetry()
}

func (c *Cluster) resolveConflict(holder *job, s spec) raftq.SubmitOutcome {
	switch {
	case s.OnConflict == raftq.ConflictReplace:
		c.setSpec(holder, s)
		return raftq.OutcomeReplaced
	case s.OnConflict != raftq.ConflictKeep && holder.awaitsRetry():
		holder.status, holder.failures = raftq.StatusQueued, 0
		holder.reopenFailedSteps()
		// The stored steps belong to the original payload.
		if len(holder.steps) == 0 {
			c.setSpec(holder, s)
		}
		return raftq.OutcomeRetried
	}
	return raftq.OutcomeExisting
}

func (c *Cluster) setSpec(j *job, s spec) {
	s.Queue, s.LeaseMs = cmp.Or(s.Queue, "default"), cmp.Or(s.LeaseMs, time.Minute.Milliseconds())
	j.spec, j.dueAt = s, c.now.Add(millis(s.DelayMs))
	if s.RunAtMs != 0 {
		j.dueAt = time.UnixMilli(s.RunAtMs)
	}
	j.scheduledAt = j.dueAt
	c.joinLimitGroups(j)
}

// resolve returns the job that a dependency refers to, or nil if that job doesn't exist.
func (c *Cluster) resolve(d dependency, earlier []*job) *job {
	if d.id > 0 {
		return c.job(d.id)
	}
	index := len(earlier) + int(d.id)
	if d.name != "" {
		index = slices.IndexFunc(earlier, func(j *job) bool { return j != nil && "@"+j.As == d.name })
	}
	if index < 0 || index >= len(earlier) {
		return nil
	}
	return earlier[index]
}
