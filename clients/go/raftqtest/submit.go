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
	Depends                       []dependency
	DelayMs                       int64 `json:"delay_ms"`
	RunAtMs                       int64 `json:"run_at_ms"`
	LeaseMs                       int64 `json:"lease_ms"`
	Backoff                       struct {
		BaseMs int64 `json:"base_ms"`
		CapMs  int64 `json:"cap_ms"`
	}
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
	if len(d.statuses) == 0 {
		d.statuses = []raftq.Status{raftq.StatusSuccess, raftq.StatusError}
	}
	if json.Unmarshal(target, &d.name) == nil {
		return nil
	}
	return json.Unmarshal(target, &d.id)
}

func (c *Cluster) submitBatch(_ *http.Request, b batch) any {
	jobsBefore, limitsBefore := len(c.jobs), maps.Clone(c.limits)
	results := make([]object, len(b.Jobs))
	// earlier has an entry for each spec so far, which is nil if the spec was rejected.
	var earlier []*job
	for index, s := range b.Jobs {
		var failure *apiError
		j := c.duplicateOf(s, b)
		existed := j != nil
		if !existed {
			j, failure = c.submit(s, earlier)
		}
		earlier = append(earlier, j)
		if failure != nil {
			results[index] = object{"ok": false, "error": failure}
		} else {
			results[index] = object{"ok": true, "id": j.id, "existed": existed}
		}
	}
	if b.Atomic && slices.Contains(earlier, nil) {
		c.jobs, c.limits = c.jobs[:jobsBefore], limitsBefore
		for index, j := range earlier {
			if j != nil {
				results[index] = object{"ok": false, "error": fail(raftq.ErrAborted, "cannot submit the job: another job was rejected")}
			}
		}
	}
	return object{"results": results}
}

func (c *Cluster) duplicateOf(s spec, b batch) *job {
	if s.Unique == "" {
		return nil
	}
	for _, j := range c.jobs {
		if j.Unique == s.Unique && (!j.isFinished() || b.Once && j.status == raftq.StatusSuccess) {
			return j
		}
	}
	return nil
}

func (c *Cluster) submit(s spec, earlier []*job) (*job, *apiError) {
	if s.Kind == "" {
		return nil, fail(raftq.ErrInvalid, "cannot submit a job without a kind")
	}
	s.Queue, s.LeaseMs = cmp.Or(s.Queue, "default"), cmp.Or(s.LeaseMs, time.Minute.Milliseconds())
	j := &job{spec: s, id: int64(len(c.jobs) + 1), status: raftq.StatusQueued, dueAt: c.now.Add(millis(s.DelayMs))}
	if s.RunAtMs != 0 {
		j.dueAt = time.UnixMilli(s.RunAtMs)
	}
	for _, d := range s.Depends {
		targets := c.resolve(d, earlier)
		if slices.Contains(targets, nil) {
			return nil, fail(raftq.ErrInvalid, "cannot find the dependency %s", cmp.Or(d.name, strconv.FormatInt(d.id, 10)))
		}
		for _, target := range targets {
			j.prerequisites = append(j.prerequisites, prerequisite{job: target, statuses: d.statuses})
		}
	}
	for _, limit := range s.Limits {
		group, size := limit, ""
		if colon := strings.LastIndex(limit, ":"); colon >= 0 {
			group, size = limit[:colon], limit[colon+1:]
		}
		j.limitGroups = append(j.limitGroups, group)
		if _, exists := c.limits[group]; !exists {
			if count, err := strconv.Atoi(size); err == nil {
				c.limits[group] = count
			}
		}
	}
	c.jobs = append(c.jobs, j)
	return j, nil
}

// resolve returns the jobs that a dependency refers to, with nil for a job that doesn't exist.
func (c *Cluster) resolve(d dependency, earlier []*job) []*job {
	if group, isGroup := strings.CutPrefix(d.name, "group:"); isGroup {
		return slices.DeleteFunc(slices.Clone(c.jobs), func(j *job) bool { return j.isFinished() || !slices.Contains(j.Groups, group) })
	}
	if d.id > 0 {
		return []*job{c.job(d.id)}
	}
	index := len(earlier) + int(d.id)
	if d.name != "" {
		index = slices.IndexFunc(earlier, func(j *job) bool { return j != nil && "@"+j.As == d.name })
	}
	if index < 0 || index >= len(earlier) {
		return []*job{nil}
	}
	return []*job{earlier[index]}
}
