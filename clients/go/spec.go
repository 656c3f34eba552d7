package raftq

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"
)

// A Spec describes a job to submit. [Kind.Spec] builds a Spec from a typed payload and options, which also document the
// fields. A zero field selects the server's default.
type Spec struct {
	Kind string
	// Args is the payload, which is encoded with encoding/json.
	Args any

	Queue        string
	Name         string
	Groups       []string
	Priority     int64
	Delay        time.Duration
	RunAt        time.Time
	Retries      int
	BackoffBase  time.Duration
	BackoffMax   time.Duration
	OnFailure    FailurePolicy
	OnFailureJob *Spec
	Lease        time.Duration
	TimeLimit    time.Duration
	GracePeriod  time.Duration // A negative value means no grace period.
	AtMostOnce   bool
	Unique       string
	OnConflict   ConflictPolicy
	Tenant       string
	Resources    map[string]float64
	MaxFails     int
	Limits       []string
	Dependencies []Dependency
	Label        string
	Meta         map[string]any
	// Fields holds additional fields of the HTTP API's job spec, which override the typed fields.
	Fields map[string]any

	IdempotencyKey string
}

// A FailurePolicy decides what happens to a job that has failed and has no retries left.
type FailurePolicy string

// The failure policies.
const (
	// FailureBury keeps the job for [Client.Retry]. Such a job is unfinished, so it keeps its [Unique] key and blocks the
	// jobs that wait for it.
	FailureBury FailurePolicy = "bury"
	// FailureError finishes the job with [StatusError].
	FailureError FailurePolicy = "error"
)

// A ConflictPolicy decides what a submission does if another job has its [Unique] key.
type ConflictPolicy string

// The conflict policies.
const (
	// ConflictKeep returns the unfinished job that has the key.
	ConflictKeep ConflictPolicy = "keep"
	// ConflictRetryFailed also retries that job with the new spec if the job has failed.
	ConflictRetryFailed ConflictPolicy = "retry_failed"
	// ConflictSkipSucceeded is like ConflictRetryFailed, but also returns a job that has succeeded.
	ConflictSkipSucceeded ConflictPolicy = "skip_succeeded"
	// ConflictAddIfFailed creates a new job and keeps the failed job.
	ConflictAddIfFailed ConflictPolicy = "add_if_failed"
	// ConflictReplace gives the new spec and start time to a job that has not started. With a [Delay], this is a debounce.
	ConflictReplace ConflictPolicy = "replace"
)

// A Dependency makes a job wait for other jobs. Set one of Job, Label and Group.
type Dependency struct {
	// Job is a job ID. In a [Batch], -1 is the previous job, -2 is the job before that, and so on.
	Job int64
	// Label names a job of the same [Batch].
	Label string
	// Group selects the unfinished jobs of a group that were submitted earlier.
	Group string
	// Statuses lists the accepted outcomes. An empty list accepts [StatusSuccess] and [StatusError], or any outcome of a
	// group. It must not be nil for a group that is not the job's own.
	Statuses []Status
}

// MarshalJSON encodes the dependency for the HTTP API.
func (d Dependency) MarshalJSON() ([]byte, error) {
	var target any = d.Job
	if d.Label != "" {
		target = "@" + d.Label
	} else if d.Group != "" {
		target = "group:" + d.Group
	}
	if slices.Contains(d.Statuses, AnyOutcome) {
		d.Statuses = []Status{StatusSuccess, StatusError, StatusCanceled}
	}
	return encodeJSON([]any{target, append([]Status{}, d.Statuses...)})
}

// MarshalJSON encodes the spec for the HTTP API.
func (s Spec) MarshalJSON() ([]byte, error) {
	for _, d := range s.Dependencies {
		if d.Group != "" && d.Statuses == nil && !slices.Contains(s.Groups, d.Group) {
			return nil, fmt.Errorf("cannot depend on group %q without an outcome: pass StateSucceeded or AnyOutcome", d.Group)
		}
	}

	fields := map[string]any{"kind": s.Kind, "args": s.Args}
	setNonzero(fields, "queue", s.Queue)
	setNonzero(fields, "name", s.Name)
	setNonzero(fields, "priority", s.Priority)
	setNonzero(fields, "delay_ms", toMillis(max(s.Delay, 0)))
	setNonzero(fields, "retries", s.Retries)
	setNonzero(fields, "on_failure", s.OnFailure)
	setNonzero(fields, "lease_ms", toMillis(s.Lease))
	setNonzero(fields, "timeout_s", s.TimeLimit.Seconds())
	setNonzero(fields, "unique", s.Unique)
	setNonzero(fields, "on_conflict", s.OnConflict)
	setNonzero(fields, "tenant", s.Tenant)
	setNonzero(fields, "max_fails", s.MaxFails)
	setNonzero(fields, "as", s.Label)
	setNonempty(fields, "groups", s.Groups)
	setNonempty(fields, "limits", s.Limits)
	setNonempty(fields, "depends", s.Dependencies)

	if !s.RunAt.IsZero() {
		fields["run_at_ms"] = s.RunAt.UnixMilli()
	}
	if s.BackoffBase != 0 || s.BackoffMax != 0 {
		backoff := map[string]any{"base_ms": toMillis(s.BackoffBase)}
		setNonzero(backoff, "cap_ms", toMillis(s.BackoffMax))
		fields["backoff"] = backoff
	}
	if s.GracePeriod != 0 {
		fields["grace_s"] = max(s.GracePeriod, 0).Seconds()
	}
	if s.AtMostOnce {
		fields["rerun_on_loss"] = false
	}
	if len(s.Resources) > 0 {
		fields["resources"] = s.Resources
	}
	if len(s.Meta) > 0 {
		fields["meta"] = s.Meta
	}

	if s.OnFailureJob != nil {
		encoded, err := s.OnFailureJob.encodeAsFailureJob()
		if err != nil {
			return nil, fmt.Errorf("OnFailureJob: %w", err)
		}
		fields["on_failure_job"] = json.RawMessage(encoded)
	}

	maps.Copy(fields, s.Fields)
	for _, name := range []string{"args", "meta"} {
		if value, found := fields[name]; found {
			encoded, err := encodeValue(value)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			fields[name] = encoded
		}
	}
	return encodeJSON(fields)
}

// isMergeable reports whether the spec means the same regardless of its neighbors in a request.
func (s Spec) isMergeable() bool {
	for _, field := range []string{"as", "depends", "ops", "on_conflict"} {
		if _, found := s.Fields[field]; found {
			return false
		}
	}
	// The cluster plans a request as a whole, so the other policies would not see the preceding jobs' effects.
	if s.OnConflict != "" && s.OnConflict != ConflictKeep {
		return false
	}
	return s.Label == "" && !slices.ContainsFunc(s.Dependencies, func(d Dependency) bool {
		return d.Job <= 0 || d.Label != "" || d.Group != ""
	})
}

// clone lets middleware change a spec without changing the caller's maps and slices.
func (s Spec) clone() Spec {
	s.Groups = slices.Clone(s.Groups)
	s.Limits = slices.Clone(s.Limits)
	s.Dependencies = slices.Clone(s.Dependencies)
	s.Fields, s.Resources = maps.Clone(s.Fields), maps.Clone(s.Resources)
	meta := make(map[string]any, len(s.Meta))
	maps.Copy(meta, s.Meta)
	s.Meta = meta
	if s.OnFailureJob != nil {
		failureJob := s.OnFailureJob.clone()
		s.OnFailureJob = &failureJob
	}
	return s
}

func setNonzero[T comparable](fields map[string]any, name string, value T) {
	var zero T
	if value != zero {
		fields[name] = value
	}
}

func setNonempty[T any](fields map[string]any, name string, values []T) {
	if len(values) > 0 {
		fields[name] = values
	}
}
