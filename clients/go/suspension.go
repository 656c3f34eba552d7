package raftq

import (
	"context"
	"strings"
	"time"
)

const (
	// lingerPeriod is how long a run keeps its slot for a wait. A shorter wait then costs no replay.
	lingerPeriod = time.Second
	// settlePeriod lets a goroutine that has just started reach its first step, which saves a premature suspension.
	settlePeriod = 2 * time.Millisecond
	// catchUpPeriod is the same for a replay that would otherwise diverge.
	catchUpPeriod = 100 * time.Millisecond
)

// suspensionState holds what a run needs to decide when to suspend.
//
// A run suspends when its calls can only continue with a wait, and nothing has happened for a while. That period is longer
// if another goroutine might still call a step (branches.go).
type suspensionState struct {
	quietSince time.Time
	// isContended means that another job could use the slot.
	isContended bool
	timer       *time.Timer
	stopWatch   func() bool
	// stopFollowing is nil unless a read of the history is in flight.
	stopFollowing context.CancelFunc

	// mustResume means that the job has more to do without any wait, because this run has to stop.
	mustResume   bool
	keepsContext bool
}

// follow reads the changes of the history, and waits for one if there is none. Without a wait, it pauses first.
func (r *workflowRun) follow(ctx context.Context, since string, recordCount int, wait time.Duration, yields bool) {
	a := r.attempt
	if wait == 0 {
		sleep(ctx, a.session.lenderPollPause())
	}

	query := a.replayQuery(since)
	if yields {
		query.Set("yield_to", strings.Join(a.session.claim.Queues, ","))
	}

	var changes historyChanges
	page, err := a.readPage(ctx, query, wait)
	if err == nil {
		changes, err = a.readChanges(ctx, since, page)
	}
	if err != nil {
		// The lease calls report a lost lease, and a suspension doesn't depend on this read.
		sleep(ctx, errorPause)
	}

	r.mu.Lock()
	defer r.unlock()
	r.stopFollowing()
	r.stopFollowing = nil
	if err == nil && r.endCause == nil && recordCount == r.recordCount {
		r.apply(changes)
		r.isContended = r.isContended || page.Contended
	}
}

func (r *workflowRun) reconsider() { r.update(func() {}) }

// The remaining methods require the mutex.

func (r *workflowRun) considerSuspension() {
	if !r.slotWantedAt.IsZero() {
		r.awaitSlot()
		return
	}
	if r.isUndoReplay && !r.isBehind() && len(r.uncalled) == 0 && r.sequencer.isIdle() {
		r.end(ErrSuspended, leaseCall{})
		r.cancelHandler(ErrSuspended)
	}
	if !r.isBlocked() || r.hasEnded() {
		return
	}

	// The clock is read first, so that a stall cannot use up a period that starts now.
	now := time.Now()
	due := r.lingersUntil()
	switch {
	case len(r.abandonments) > 0 && !r.holdsSteps():
		// An abandoned wait can hold the signal that another wait needs.
		r.releaseAbandonments()
	case r.isRecalled():
		r.newWaits = nil // A canceled job needs no new waits.
		r.requeue()
	case r.mustResume, r.isStopping() && r.isInDoubt():
		r.requeue()
	case len(r.newWaits) > 0 && !r.defersWaits():
	case !now.Before(due):
		r.received = r.delivered
		r.suspend()
	default:
		r.wakeUpAt(r.lendSlotWhenDue(due))
	}
}

// suspend ends a run whose handler can go no further.
func (r *workflowRun) suspend() {
	// An unknown branch must be able to finish its work and reveal itself.
	r.suspendedAt, r.keepsContext = time.Now(), !r.isInDoubt()
	if r.isBehind() {
		r.diverge("has not called the stored steps", r.required)
	}
	r.end(ErrSuspended, leaseCall{})
}

// requeue ends a run that has more to do, so that any worker can continue at once.
func (r *workflowRun) requeue() {
	r.mustResume = true
	r.end(ErrSuspended, leaseCall{})
}

func (r *workflowRun) wakeUpAt(due time.Time) {
	if r.timer == nil {
		r.timer = time.AfterFunc(time.Until(due), r.reconsider)
	} else {
		r.timer.Reset(time.Until(due))
	}
}

// isBlocked reports whether the handler's calls can only continue with a wait.
func (r *workflowRun) isBlocked() bool {
	isReleasing := r.heldCalls > 0 && !r.holdsSteps()
	return len(r.undecided) > 0 && !isReleasing && !r.isBusy() && len(r.finished) == 0 && !r.isRecording && r.sequencer.isIdle()
}

func (r *workflowRun) isBusy() bool { return len(r.running) > 0 || r.undoableFunctions > 0 }

// defersWaits reports whether new waits should open with the suspension, which saves a commit.
func (r *workflowRun) defersWaits() bool {
	if r.isBusy() || r.isInDoubt() || r.isWorthLingering() {
		return false
	}
	_, excess := splitSteps(r.newWaits)
	return len(excess) == 0
}

func (r *workflowRun) isWorthLingering() bool {
	if r.isStopping() {
		return false
	}

	return r.hasUndecidedStep(func(s *step, stored *storedStep) bool {
		switch {
		case stored.hasOutcome():
			return false
		case s.phase == phaseBackoff:
			return s.remainingBackoff() <= lingerPeriod
		case s.Type != stepSleep:
			return true
		case stored != nil:
			return time.Until(fromTimestamp(stored.Until)) <= lingerPeriod
		}
		return fromMillis(*s.Ms) <= lingerPeriod
	})
}

func (r *workflowRun) hasUndecidedStep(matches func(*step, *storedStep) bool) bool {
	for c := range r.undecided {
		for _, s := range c.steps {
			if matches(s, r.history.steps[s.Name]) {
				return true
			}
		}
	}
	return false
}

func (r *workflowRun) lingersUntil() time.Time {
	if !r.holdsSteps() && r.hasOwnDeadline() {
		return time.Now().Add(r.doubtPeriod())
	}
	if r.isInDoubt() {
		return r.quietUntil(r.doubtPeriod())
	}
	if r.holdsSteps() {
		return r.quietUntil(catchUpPeriod)
	}
	if r.isContended || !r.isWorthLingering() {
		return r.quietUntil(settlePeriod)
	}
	if limit := r.attempt.timeLimit; limit > 0 {
		return r.quietUntil(min(lingerPeriod, limit/2))
	}
	return r.quietUntil(lingerPeriod)
}

// quietUntil returns the end of a period without activity. It leaves time to suspend before the job's time limit.
func (r *workflowRun) quietUntil(period time.Duration) time.Time {
	end := r.quietSince.Add(period)
	if r.attempt.limit != nil {
		deadline, _ := r.attempt.limit.Deadline()
		if latest := deadline.Add(-r.attempt.timeLimit / 4); latest.Before(end) {
			return latest
		}
	}
	return end
}

// startFollowing makes sure that the run hears of the end of an open wait, unless it is about to suspend.
func (r *workflowRun) startFollowing() {
	if r.stopFollowing != nil || r.isRecording {
		return
	}
	if !r.hasUndecidedStep(func(_ *step, stored *storedStep) bool { return stored.isOpen() }) {
		return
	}

	wait, yields := longPollDuration, false
	switch {
	case r.isBusy():
	case !r.isInDoubt():
		if wait = min(time.Until(r.lingersUntil()), lingerPeriod); wait <= settlePeriod || r.isContended {
			return
		}
		yields = !r.attempt.session.isWaitingForJobs.Load()
	case r.attempt.session.lenderPollPause() > 0:
		wait = 0
	}

	var ctx context.Context
	ctx, r.stopFollowing = context.WithCancel(r.attempt.session.reporting)
	go r.follow(ctx, r.history.version, r.recordCount, wait, yields)
}

func (r *workflowRun) noteActivity() {
	r.sequencer.noteActivity()
	r.quietSince = time.Now()
	r.isContended = false
}

func (r *workflowRun) isRecalled() bool { return r.attempt.recalled.Err() != nil }

func (r *workflowRun) isStopping() bool {
	return r.isRecalled() || r.attempt.session.claiming.Err() != nil
}

// watchForStop ends the lingering as soon as the worker begins to stop, or the cluster recalls the job.
func (r *workflowRun) watchForStop() {
	if r.stopWatch == nil {
		r.stopWatch = context.AfterFunc(r.attempt.session.claiming, r.reconsider)
		context.AfterFunc(r.attempt.recalled, r.reconsider)
	}
}

func (r *workflowRun) stopWatching() {
	if r.stopWatch != nil {
		r.stopWatch()
	}
	for _, name := range r.stepsInBackoff() {
		r.steps[name].stopTimers()
	}
	if r.timer != nil {
		r.timer.Stop()
	}
	if r.stopFollowing != nil {
		r.stopFollowing()
	}
}
