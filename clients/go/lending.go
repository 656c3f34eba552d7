package raftq

import "time"

const (
	// lendingDelay spares short waits the exchange of a slot, and bounds the number of lenders for each slot.
	lendingDelay = 100 * time.Millisecond
	// Each long poll needs a connection, so more lenders than this take turns to read their histories.
	maxLongPollingLenders = 100
	pollPausePerLender    = 2 * time.Millisecond
)

// lendingState lets a run in doubt (branches.go) stay in memory without keeping other jobs waiting. The run lends its slot,
// and needs one back before it delivers an outcome or starts a function.
type lendingState struct {
	// slotWantedAt is zero unless the run waits for a slot.
	slotWantedAt time.Time
	// stepsAwaitingSlot begin once the run has a slot.
	stepsAwaitingSlot []*step
}

// lenderPollPause is zero if lenders can use long polls.
func (s *session) lenderPollPause() time.Duration {
	if lenders := s.slots.lenders(); lenders > maxLongPollingLenders {
		return time.Duration(lenders) * pollPausePerLender
	}
	return 0
}

// The remaining methods require the mutex.

// lendSlotWhenDue returns when to look at the blocked run again.
func (r *workflowRun) lendSlotWhenDue(suspensionDue time.Time) time.Time {
	if !r.isInDoubt() {
		return suspensionDue
	}

	due := r.quietSince.Add(lendingDelay)
	if !time.Now().Before(due) {
		r.needsSlot = true
		r.attempt.slot.lend()
	} else if due.Before(suspensionDue) {
		return due
	}
	return suspensionDue
}

// reclaimSlot reports whether the run has a slot, and requests one otherwise.
func (r *workflowRun) reclaimSlot() bool {
	if !r.needsSlot {
		return true
	}
	if r.slotWantedAt.IsZero() {
		if r.needsSlot = !r.attempt.slot.reclaim(func() { r.update(r.continueWithSlot) }); r.needsSlot {
			r.slotWantedAt = time.Now()
		}
	}
	return !r.needsSlot
}

func (r *workflowRun) continueWithSlot() {
	if r.hasEnded() || r.isStopping() {
		return
	}
	steps := r.stepsAwaitingSlot
	r.needsSlot, r.lendingState = false, lendingState{}
	r.noteActivity()

	for _, s := range steps {
		if s.phase != phaseClosed {
			s.begin()
			notify(s.call.wake)
		}
	}
}

// awaitSlot requeues the job for other workers if the borrowers take too long.
func (r *workflowRun) awaitSlot() {
	if r.isRecording || len(r.finished) > 0 || r.hasEnded() {
		return
	}
	period := r.attempt.session.config.PendingWorkTimeout
	if limit := r.attempt.timeLimit; limit > 0 {
		period = min(period, limit/10) // The next step needs the rest.
	}
	if due := r.slotWantedAt.Add(period); time.Now().Before(due) && !r.isStopping() {
		r.wakeUpAt(due)
		return
	}

	r.newWaits = nil
	r.requeue()
}
