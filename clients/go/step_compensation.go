package raftq

import (
	"slices"
	"time"
)

const overlapWarning = "raftq: starting a compensation although other steps are still running; " +
	"check their effects, and let all branches end first"

// compensationOrder keeps a compensation from overtaking the running steps of other branches, whose work it might have to
// undo. The wait is bounded, because a step can run until the compensation stops it.
type compensationOrder struct {
	// deadline is the end of the wait for the running steps, from its start until they have ended.
	deadline  time.Time
	hasWarned bool
}

// The remaining methods require the run's mutex.

// awaitsRunningSteps reports whether a compensation must wait now, and logs a warning if it has waited in vain.
func (r *workflowRun) awaitsRunningSteps() bool {
	order := &r.codeWait
	isWaiting := !order.deadline.IsZero()
	if !slices.ContainsFunc(r.running, func(s *step) bool { return !s.isCompensation }) {
		// A branch that is receiving its outcome might call another step.
		if isWaiting && !order.hasWarned && !r.sequencer.isIdle() && time.Now().Before(order.deadline) {
			return true
		}
		*order = compensationOrder{}
		return false
	}

	if !isWaiting {
		period := r.attempt.session.config.PendingWorkTimeout
		if r.attempt.limit != nil {
			// The compensation keeps half of the remaining time.
			limit, _ := r.attempt.limit.Deadline()
			period = min(period, time.Until(limit)/2)
		}
		order.deadline = time.Now().Add(period)
	}
	if time.Now().Before(order.deadline) {
		r.wakeUpAt(order.deadline)
		return true
	}

	if !order.hasWarned {
		r.attempt.task.Logf("%s", overlapWarning)
	}
	order.hasWarned = true
	return false
}

// keepUndoneFailures keeps a retry from reopening the steps that failed while a compensation waited. It may have undone them.
func (r *workflowRun) keepUndoneFailures() {
	r.failedSteps = slices.DeleteFunc(r.failedSteps, func(name string) bool { return !r.steps[name].isCompensation })
}
