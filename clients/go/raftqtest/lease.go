package raftqtest

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"raftq.invalid/raftq"
)

const (
	defaultBackoffBase = 30 * time.Second
	defaultBackoffCap  = 30 * time.Minute
)

type claim struct {
	Queues, Kinds []string
	Max           int
	Start         bool
}

type leaseRequest struct {
	Items []leaseCall
	Claim claim
}

type leaseCall struct {
	Job, Lease                   int64
	Do, Outcome, Error           string
	Result, Progress, Checkpoint json.RawMessage
	Log                          []struct{ Text string }
	Retryable                    *bool
	FailReason                   string `json:"fail_reason"`
	DelayMs                      *int64 `json:"delay_ms"`
	DelayLimit                   struct {
		Name    string
		DelayMs int64 `json:"delay_ms"`
	} `json:"delay_limit"`
}

func (c *Cluster) poll(r *http.Request, request claim) any {
	var grants []object
	c.await(r.Context(), func() bool {
		grants = c.claim(request)
		stopDrain, draining := r.Context().Value(idleCallbackKey{}).(context.CancelFunc)
		if draining && !slices.ContainsFunc(c.jobs, (*job).isClaimed) {
			stopDrain()
		}
		return len(grants) > 0
	})
	return object{"jobs": grants}
}

func (c *Cluster) claim(request claim) []object {
	candidates := slices.DeleteFunc(slices.Clone(c.jobs), func(j *job) bool {
		return c.statusOf(j) != raftq.StatusQueued || !slices.Contains(request.Queues, j.Queue) || !slices.Contains(request.Kinds, j.Kind)
	})
	slices.SortStableFunc(candidates, func(a, b *job) int { return cmp.Compare(a.Priority, b.Priority) })
	var grants []object
	for _, j := range candidates {
		if len(grants) >= request.Max {
			break
		}
		// A worker offers no resources.
		if len(j.Resources) > 0 || slices.ContainsFunc(j.limitGroups, c.isFull) {
			continue
		}
		c.recordClaim(j)
		c.leases++
		j.status, j.lease = raftq.StatusReserved, c.leases
		if request.Start {
			j.start()
		}
		grants = append(grants, object{
			"job": object{
				"id": j.id, "queue": j.Queue, "meta": j.Meta, "checkpoint": j.checkpoint, "tenant": j.Tenant,
				"failures": j.failures, "retries": j.Retries, "scheduled_at": j.scheduledAt.UnixMilli(),
			},
			"op":    object{"kind": j.Kind, "args": j.Args, "attempts": j.attempts},
			"lease": j.lease, "lease_ms": j.LeaseMs,
		})
	}
	return grants
}

func (c *Cluster) applyLeaseCalls(_ *http.Request, request leaseRequest) any {
	results := make([]object, len(request.Items))
	for index, call := range request.Items {
		j := c.job(call.Job)
		if j == nil || !j.isClaimed() || j.lease != call.Lease {
			results[index] = object{"ok": false, "error": fail("stale_lease", "cannot use lease %d: the lease has ended", call.Lease)}
			continue
		}
		results[index] = object{"ok": true, "cancel": "none", "lease_ms": j.LeaseMs}
		if j.status == raftq.StatusCanceling {
			results[index]["cancel"] = "kill"
		}
		c.applyLeaseCall(j, call)
	}
	return object{"results": results, "jobs": c.claim(request.Claim)}
}

func (c *Cluster) applyLeaseCall(j *job, call leaseCall) {
	switch {
	case call.Do == "start":
		j.start()
	case call.Do == "touch":
		c.touch(j, call)
	case j.status == raftq.StatusCanceling:
		j.status = raftq.StatusCanceled
	case call.Do == "release":
		if j.status == raftq.StatusRunning && j.RerunOnLoss != nil && !*j.RerunOnLoss {
			j.failReason = "lost_contact"
			c.giveUp(j)
		} else {
			j.status, j.dueAt = raftq.StatusQueued, c.now.Add(call.delayOr(0))
		}
		c.delayLimitGroups(j, call.DelayLimit.Name, millis(call.DelayLimit.DelayMs))
	case call.Outcome == "success":
		j.status, j.result, j.failReason = raftq.StatusSuccess, call.Result, ""
	default:
		j.failures++
		j.failReason, j.error = call.FailReason, call.Error
		if j.failures <= j.Retries && (call.Retryable == nil || *call.Retryable) {
			j.status, j.dueAt = raftq.StatusQueued, c.now.Add(call.delayOr(j.backoff()))
		} else {
			c.giveUp(j)
		}
	}
}

func (call leaseCall) delayOr(fallback time.Duration) time.Duration {
	if call.DelayMs == nil {
		return fallback
	}
	return millis(*call.DelayMs)
}

func (c *Cluster) giveUp(j *job) {
	j.status = raftq.StatusBuried
	if j.OnFailure == raftq.FailureError {
		j.status = raftq.StatusError
	}
	c.applyMaxFails(j)
}

func (c *Cluster) touch(j *job, call leaseCall) {
	if call.Progress != nil {
		j.progress = call.Progress
	}
	if call.Checkpoint != nil {
		j.checkpoint = call.Checkpoint
	}
	for _, line := range call.Log {
		j.log = append(j.log, object{"serial": len(j.log) + 1, "at": c.now.UnixMilli(), "text": line.Text})
	}
}

func (j *job) start() {
	if j.status == raftq.StatusReserved {
		j.status = raftq.StatusRunning
		j.attempts++
	}
}

// backoff has no jitter, so that a test knows how far to advance the clock.
func (j *job) backoff() time.Duration {
	delay, limit := millis(j.Backoff.BaseMs), cmp.Or(millis(j.Backoff.CapMs), defaultBackoffCap)
	if j.Backoff.BaseMs == 0 && j.Backoff.CapMs == 0 {
		delay = defaultBackoffBase
	}
	for range j.failures - 1 {
		delay = min(2*delay, limit)
	}
	return delay
}
