package raftqtest

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"time"

	"raftq.invalid/raftq"
)

type job struct {
	spec
	workflow
	id int64
	// status is StatusQueued for every waiting job. Cluster.statusOf tells delayed and blocked jobs apart.
	status             raftq.Status
	dueAt              time.Time
	prerequisites      []prerequisite
	groupPrerequisites []groupPrerequisite
	limitGroups        []string
	scheduledAt        time.Time
	// onHold distinguishes the two reasons for StatusBuried.
	onHold bool
	// hasFailedAttempt distinguishes the two reasons for StatusDelayed. It describes the last lease.
	hasFailedAttempt bool
	// isOrphan marks a running child whose parent has ended. Such a job never runs again.
	isOrphan bool

	lease              int64
	worker             string
	startedAt          time.Time
	attempts, failures int
	failReason, error  string
	log                []object

	result, progress, checkpoint json.RawMessage
}

type prerequisite struct {
	job      *job
	statuses []raftq.Status
}

func (p prerequisite) isMet() bool {
	// A cleanup job doesn't wait for a retry.
	isCleanup := slices.Contains(p.statuses, raftq.StatusError) && !slices.Contains(p.statuses, raftq.StatusSuccess)
	return slices.Contains(p.statuses, p.job.status) || isCleanup && p.job.awaitsRetry()
}

func (j *job) hasStatus(statuses ...raftq.Status) bool { return slices.Contains(statuses, j.status) }

func (j *job) isFinished() bool {
	return j.hasStatus(raftq.StatusSuccess, raftq.StatusError, raftq.StatusCanceled)
}

func (j *job) awaitsRetry() bool { return j.status == raftq.StatusBuried && !j.onHold }

func (j *job) isClaimed() bool {
	return j.hasStatus(raftq.StatusReserved, raftq.StatusRunning, raftq.StatusCanceling)
}

func (c *Cluster) job(id int64) *job {
	if id < 1 || id > int64(len(c.jobs)) {
		return nil
	}
	return c.jobs[id-1]
}

func (c *Cluster) statusOf(j *job) raftq.Status {
	switch {
	case j.status != raftq.StatusQueued:
		return j.status
	case j.isSuspended, slices.ContainsFunc(j.prerequisites, func(p prerequisite) bool { return !p.isMet() }),
		slices.ContainsFunc(j.groupPrerequisites, func(p groupPrerequisite) bool { return !c.isGroupPrerequisiteMet(p) }):
		return raftq.StatusBlocked
	case j.dueAt.After(c.now):
		return raftq.StatusDelayed
	}
	return raftq.StatusQueued
}

func (c *Cluster) stateOf(j *job) raftq.State {
	switch status := c.statusOf(j); {
	case status == raftq.StatusDelayed && j.hasFailedAttempt:
		return raftq.StateRetrying
	case status == raftq.StatusDelayed:
		return raftq.StateScheduled
	case j.isClaimed():
		return raftq.StateRunning
	case status == raftq.StatusSuccess:
		return raftq.StateSucceeded
	case status == raftq.StatusError || j.awaitsRetry():
		return raftq.StateFailed
	case status == raftq.StatusBuried:
		return raftq.StateOnHold
	case status == raftq.StatusCanceled:
		return raftq.StateCanceled
	}
	return raftq.StateWaiting
}

// settle applies the effects that jobs have on each other, until nothing changes.
func (c *Cluster) settle() {
	for changed := true; changed; {
		changed = false
		for _, j := range c.jobs {
			if j.isOrphan && !j.isClaimed() {
				j.isOrphan = false
				cancel(nil, j)
			}
		}

		c.failUnsatisfiable()
		for _, j := range c.jobs {
			changed = c.settleWaits(j) || changed
		}
	}
}

// failUnsatisfiable finishes the jobs whose prerequisites finished with another status. One pass is enough, because a job
// depends only on earlier jobs.
func (c *Cluster) failUnsatisfiable() {
	for _, j := range c.jobs {
		for _, p := range j.prerequisites {
			switch {
			case j.status != raftq.StatusQueued || !p.job.isFinished() || p.isMet():
			case p.job.status == raftq.StatusCanceled:
				j.status = raftq.StatusCanceled
			default:
				j.status, j.failReason = raftq.StatusError, "dependency"
			}
		}
		for _, p := range j.groupPrerequisites {
			if j.status == raftq.StatusQueued && allFinished(p.members) && !c.isGroupPrerequisiteMet(p) {
				j.status = raftq.StatusCanceled
			}
		}
	}
}

func (c *Cluster) describe(j *job) object {
	op := object{"status": j.status, "args": j.Args, "result": j.result, "history": []object{{"error": j.error}}}
	return object{
		"id": j.id, "kind": j.Kind, "queue": j.Queue, "name": j.Name, "status": c.statusOf(j), "attempts": j.attempts,
		"meta": j.Meta, "progress": j.progress, "fail_reason": j.failReason, "ops": []object{op}, "state": c.stateOf(j),
	}
}

func readLog(r *http.Request, j *job) any {
	after, _ := strconv.Atoi(r.URL.Query().Get("after")) // The default is 0.
	return object{"log": j.log[min(max(after, 0), len(j.log)):], "log_serial": len(j.log)}
}

func cancel(_ *http.Request, j *job) any {
	switch {
	case j.isFinished():
		return fail(raftq.ErrFinished, "cannot cancel job %d: the job has finished", j.id)
	case j.isClaimed():
		j.status = raftq.StatusCanceling
	default:
		j.status = raftq.StatusCanceled
	}
	return object{}
}

func (c *Cluster) retry(_ *http.Request, j *job) any {
	if j.status != raftq.StatusSuccess && !j.isClaimed() {
		j.status = raftq.StatusQueued
		j.dueAt = c.now
		j.failures = 0
		j.onHold = false
		j.reopenFailedSteps()
	}
	return object{}
}
