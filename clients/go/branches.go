package raftq

import (
	"context"
	"time"
)

// patienceLifetime bounds the memory for jobs that never return to this worker.
const patienceLifetime = 24 * time.Hour

// branchState is what a run knows about the handler's other goroutines.
//
// Go doesn't expose whether such a branch exists, or will call a step. That step could be the one that leads to the awaited
// signal, so a run guards against it twice. If its calls suggest a branch, it is in doubt, and waits for a bounded time
// before it suspends. If a branch calls a step after the suspension anyway, the handler runs again with more patience.
type branchState struct {
	// handlerScope is the handler's own context, as opposed to one that the handler can cancel.
	handlerScope context.Context
	// hasActiveBranch means that a branch has used a step since the handler's own goroutine last called one.
	hasActiveBranch bool
	// suspendedAt is zero unless the job waits, and a late call should therefore resume it.
	suspendedAt time.Time
	// extraPatience is positive once the suspension has turned out to be premature.
	extraPatience time.Duration
}

// resumeLate requeues the job after this attempt has suspended it.
func (a *attempt) resumeLate(patience time.Duration) {
	s, id := a.session, a.lease.id
	s.patienceByJob.Store(id.Job, patience)
	time.AfterFunc(patienceLifetime, func() { s.patienceByJob.Delete(id.Job) })

	<-a.reported

	// A lost lease means that the job has already resumed.
	call := leaseCall{Action: "suspend", workflowFields: workflowFields{Resume: true, Receipt: &receipt{}}}
	if err := a.lease.send(s.reporting, a.lease.newItem(call)); err != nil && err != ErrLeaseLost {
		a.warn("raftq: cannot resume the job for a goroutine that called a step late", err)
	}
}

// endContext cancels the handler's context once the attempt no longer needs it.
func (a *attempt) endContext(cancel context.CancelFunc) {
	if a.keepsContext.Load() {
		time.AfterFunc(a.session.config.PendingWorkTimeout, cancel)
		return
	}
	cancel()
}

// The remaining methods require the mutex.

// isInDoubt reports whether a branch might be working outside steps.
func (r *workflowRun) isInDoubt() bool {
	if r.patience > 0 || r.hasActiveBranch {
		return true
	}
	for c := range r.undecided {
		// A handler usually cancels a derived context when it returns, which would stop a branch before its step.
		if c.caller == callerBranch || c.ctx.Done() != r.handlerScope.Done() {
			return true
		}
	}
	return false
}

// hasOwnDeadline reports whether the handler has limited a call with a timer, which a suspension would drop.
func (r *workflowRun) hasOwnDeadline() bool {
	inherited, _ := r.handlerScope.Deadline()
	return r.hasUndecidedStep(func(s *step, _ *storedStep) bool {
		deadline, found := s.call.ctx.Deadline()
		return found && !deadline.Equal(inherited)
	})
}

func (r *workflowRun) doubtPeriod() time.Duration {
	return max(r.patience, r.attempt.session.config.PendingWorkTimeout)
}

// noteLateCall ignores a call that is probably a reaction to ErrSuspended.
func (r *workflowRun) noteLateCall(late *stepCall) {
	for c := range r.undecided {
		if c.caller == late.caller && (c.caller == callerHandler || time.Since(r.suspendedAt) < lingerPeriod) {
			return
		}
	}
	r.notePrematureSuspension()
}

// notePrematureSuspension has no effect in a run that was already patient, so that no handler repeats forever.
func (r *workflowRun) notePrematureSuspension() {
	if r.suspendedAt.IsZero() || r.extraPatience > 0 || r.patience > 0 {
		return
	}
	r.extraPatience = 2 * time.Since(r.quietSince)
	if r.isDetached {
		go r.attempt.resumeLate(r.extraPatience)
	}
}
