package raftq

import (
	"cmp"
	"fmt"
	"time"
)

// An Option sets a property of a job. The options of a submission are applied after the defaults of the [Kind].
type Option func(*Spec)

// Queue selects the queue, which is "default" otherwise.
func Queue(name string) Option { return func(s *Spec) { s.Queue = name } }

// Name sets the name that job lists show.
func Name(name string) Option { return func(s *Spec) { s.Name = name } }

// Group adds the job to a group, for bulk operations and [AfterGroup].
func Group(name string) Option { return func(s *Spec) { s.Groups = append(s.Groups, name) } }

// Priority sets the priority. A lower number runs first, and the default is 0.
func Priority(priority int64) Option { return func(s *Spec) { s.Priority = priority } }

// Delay postpones the job. Delay replaces an earlier [RunAt].
func Delay(delay time.Duration) Option {
	return func(s *Spec) { s.Delay, s.RunAt = delay, time.Time{} }
}

// RunAt postpones the job until the given time. RunAt replaces an earlier [Delay].
func RunAt(at time.Time) Option { return func(s *Spec) { s.Delay, s.RunAt = 0, at } }

// Retries sets how often a failed job is retried. The default is 0.
func Retries(count int) Option { return func(s *Spec) { s.Retries = count } }

// Backoff sets the delay before the first retry, which doubles up to limit. The defaults are 30 seconds and 30 minutes.
func Backoff(base, limit time.Duration) Option {
	return func(s *Spec) { s.BackoffBase, s.BackoffMax = base, limit }
}

// OnFailure sets what happens when no retries are left. The default is [FailureBury].
func OnFailure(policy FailurePolicy) Option { return func(s *Spec) { s.OnFailure = policy } }

// Lease sets how long a worker can be unresponsive before raftq requeues the job. The default is one minute. The lease
// doesn't limit the run time, because the worker renews the lease. See [TimeLimit].
func Lease(duration time.Duration) Option { return func(s *Spec) { s.Lease = duration } }

// TimeLimit limits the run time of each attempt, and sets the deadline of the handler's context. See [ErrJobTimedOut]. By
// default, a job has no time limit.
func TimeLimit(limit time.Duration) Option { return func(s *Spec) { s.TimeLimit = limit } }

// Expire fails the job with the reason "expired" if it still waits for an attempt this long after its submission.
func Expire(deadline time.Duration) Option { return Field("expire_ms", toMillis(max(deadline, 0))) }

// GracePeriod sets how long the handler has to return after a cancellation or the [TimeLimit], before the cluster stops
// renewing the lease. The default is 5 seconds, and 0 means no grace period. A shutdown also waits this long for an
// interrupted handler, if [WorkerConfig.StopTimeout] is shorter.
func GracePeriod(period time.Duration) Option {
	return func(s *Spec) { s.GracePeriod = cmp.Or(period, -1) }
}

// AtMostOnce fails the job if its worker is lost, instead of running the job again. [Retries] still apply to failures.
// A shutdown that interrupts the handler counts as a loss.
func AtMostOnce() Option { return func(s *Spec) { s.AtMostOnce = true } }

// Unique allows only one unfinished job with this key. A duplicate submission returns the existing job, and retries
// it if it has failed. See [OnConflict] and [OnFailure].
func Unique(key string) Option { return func(s *Spec) { s.Unique = key } }

// OnConflict sets what happens if another job has the [Unique] key. The default is [ConflictRetryFailed].
func OnConflict(policy ConflictPolicy) Option { return func(s *Spec) { s.OnConflict = policy } }

// Tenant sets the party on whose behalf the job runs. In a fair queue, tenants take turns.
func Tenant(name string) Option { return func(s *Spec) { s.Tenant = name } }

// Resource requests an amount of a named resource, such as "gpu", with up to three decimals. Only a worker that offers the
// resource receives the job, and a [Worker] offers no resources.
func Resource(name string, amount float64) Option {
	return func(s *Spec) { s.Resources = withEntry(s.Resources, name, amount) }
}

// MaxFails puts the job on hold once this many jobs of its [Group] have failed permanently.
func MaxFails(count int) Option { return func(s *Spec) { s.MaxFails = count } }

// RateLimit adds the job to a limit group, in which at most count jobs start in any period, across all workers.
func RateLimit(group string, count int, period time.Duration) Option {
	return func(s *Spec) { s.Limits = append(s.Limits, fmt.Sprintf("%s:%d/%dms", group, count, toMillis(period))) }
}

// Limit adds the job to a limit group, in which at most this many jobs run concurrently across all workers.
func Limit(group string, concurrency int) Option {
	return func(s *Spec) { s.Limits = append(s.Limits, fmt.Sprintf("%s:%d", group, concurrency)) }
}

// An Outcome is how a job or a group ends: [StateSucceeded], [StateFailed], [StateCanceled] or [AnyOutcome]. A final
// [Status] is also accepted.
type Outcome interface{ asStatus() Status }

func (s Status) asStatus() Status { return s }

func (s State) asStatus() Status {
	switch s {
	case StateSucceeded:
		return StatusSuccess
	case StateFailed:
		return StatusError
	}
	return Status(s)
}

// After makes the job wait until another job has one of the outcomes, or has succeeded if none is given. In a [Batch],
// the ID -1 refers to the previous job.
func After(jobID int64, outcomes ...Outcome) Option {
	return dependOn(Dependency{Job: jobID, Statuses: orSuccess(toStatuses(outcomes))})
}

// AfterLabel is like [After], for the job of the same [Batch] that has this [Label].
func AfterLabel(label string, outcomes ...Outcome) Option {
	return dependOn(Dependency{Label: label, Statuses: orSuccess(toStatuses(outcomes))})
}

// AnyOutcome stands for all outcomes in [After] and [AfterGroup].
const AnyOutcome Status = "any"

// AfterGroup makes the job wait until the earlier jobs of a [Group] have finished, and cancels it unless the group has one of
// these outcomes. See [GroupInfo.Outcome]. Only a member of the group can omit them, and then waits for its turn. A failed
// job that awaits a retry has not finished, so consider [FailureError] for the members.
func AfterGroup(group string, outcomes ...Outcome) Option {
	return dependOn(Dependency{Group: group, Statuses: toStatuses(outcomes)})
}

// Label names the job within its [Batch], for [AfterLabel].
func Label(label string) Option { return func(s *Spec) { s.Label = label } }

// Meta attaches application data, which the handler finds in [RawTask.Meta].
func Meta(key string, value any) Option {
	return func(s *Spec) { s.Meta = withEntry(s.Meta, key, snapshot(value)) }
}

// Field sets a field of the HTTP API's job spec that has no dedicated option, such as "comment" or "needs".
func Field(name string, value any) Option {
	return func(s *Spec) { s.Fields = withEntry(s.Fields, name, snapshot(value)) }
}

// IdempotencyKey replaces the generated key, so that the application can repeat a submission after [ErrOutcomeUnknown] or
// a restart. Within 15 minutes, the same key and job return the original result, and a different job fails with
// [ErrConflict].
func IdempotencyKey(key string) Option { return func(s *Spec) { s.IdempotencyKey = key } }

func dependOn(dependency Dependency) Option {
	return func(s *Spec) { s.Dependencies = append(s.Dependencies, dependency) }
}

func orSuccess(statuses []Status) []Status {
	if len(statuses) == 0 {
		return []Status{StatusSuccess}
	}
	return statuses
}

func toStatuses(outcomes []Outcome) []Status {
	var statuses []Status
	for _, outcome := range outcomes {
		statuses = append(statuses, outcome.asStatus())
	}
	return statuses
}

func withEntry[T any](entries map[string]T, key string, value T) map[string]T {
	if entries == nil {
		entries = map[string]T{}
	}
	entries[key] = value
	return entries
}
