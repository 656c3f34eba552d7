package raftqtest

import (
	"cmp"
	"encoding/json"
	"net/http"
	"time"

	"raftq.invalid/raftq"
)

const (
	defaultBackoffBase = 30 * time.Second
	defaultBackoffCap  = 30 * time.Minute
)

type leaseRequest struct {
	Items []leaseCall
	Claim claim
}

type leaseCall struct {
	Job, Lease                   int64
	Do, Cause, Outcome, Error    string
	Result, Progress, Checkpoint json.RawMessage
	Log                          []struct{ Text string }
	Retryable                    *bool
	Steps                        []stepSpec
	FailedSteps                  []string `json:"failed_steps"`
	FailReason                   string   `json:"fail_reason"`
	DelayMs                      *int64   `json:"delay_ms"`
	DelayLimit                   struct {
		Name    string
		DelayMs int64 `json:"delay_ms"`
	} `json:"delay_limit"`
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
		if stop := c.stopOf(j); stop != "" {
			results[index]["stop"], results[index]["cancel"] = stop, "term"
		}

		if call.Do != "record" && call.Do != "suspend" {
			c.applyLeaseCall(j, call)
		} else if failure := c.recordSteps(j, call); failure != nil {
			results[index] = object{"ok": false, "error": failure}
		}
	}

	c.settle()
	return object{"results": results, "jobs": c.claim(request.Claim), "capabilities": capabilities}
}

func (c *Cluster) applyLeaseCall(j *job, call leaseCall) {
	switch {
	case call.Do == "start":
		c.start(j)
	case call.Do == "touch":
		c.touch(j, call)
	case j.status == raftq.StatusCanceling:
		j.status = raftq.StatusCanceled
		if call.Cause == "interrupted" {
			j.failReason = "killed"
		}
	case call.Do == "release":
		c.release(j, call)
	case call.Outcome == "success":
		j.status = raftq.StatusSuccess
		j.result = call.Result
		j.failReason = ""
	default:
		c.failAttempt(j, call)
	}
}

func (c *Cluster) release(j *job, call leaseCall) {
	started := j.status == raftq.StatusRunning
	interrupted := started && cmp.Or(call.Cause, "interrupted") == "interrupted"
	switch {
	case interrupted && c.stopOf(j) == stopTimeout:
		c.failAttempt(j, leaseCall{Error: "the job exceeded its time limit"})
	case interrupted && !j.isRerunnable():
		j.failReason = "lost_contact"
		c.giveUp(j)
	default:
		if started && call.Cause == "unstarted" {
			j.attempts--
		}
		j.status, j.dueAt = raftq.StatusQueued, c.now.Add(call.delayOr(0))
	}

	c.delayLimitGroups(j, call.DelayLimit.Name, millis(call.DelayLimit.DelayMs))
}

func (c *Cluster) failAttempt(j *job, call leaseCall) {
	j.failures++
	j.hasFailedAttempt = true
	j.failReason = call.FailReason
	j.error = call.Error
	j.failedSteps = call.FailedSteps
	if c.stopOf(j) == stopTimeout {
		j.failReason = "time"
	}

	if j.failures <= j.Retries && (call.Retryable == nil || *call.Retryable) {
		j.status, j.dueAt = raftq.StatusQueued, c.now.Add(call.delayOr(j.backoff()))
	} else {
		c.giveUp(j)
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

func (c *Cluster) start(j *job) {
	if j.status == raftq.StatusReserved {
		j.status, j.startedAt = raftq.StatusRunning, c.now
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
