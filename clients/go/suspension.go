package raftq

import (
	"context"
	"fmt"
	"strings"
	"time"
)

const (
	// lingerPeriod is how long a run keeps its slot for a wait. A shorter wait then costs no replay.
	lingerPeriod = time.Second
	// The pause between two looks at pending work doubles within these bounds.
	minCensusPause = time.Millisecond
	maxCensusPause = 250 * time.Millisecond

	channelNotice = "raftq: suspending while the handler is blocked on a channel; " +
		"if it waits for anything but steps, move that work into a step"
)

// suspensionState holds what a run needs to decide when to suspend.
//
// A run suspends when its calls can only continue with a wait, it has lingered, and the handler has no other pending work.
// Go cannot prove that a goroutine will ever call a step, so work that stays pending only causes a line in the job's log.
type suspensionState struct {
	// activityCount tells a census that a call or an outcome has overtaken it.
	activityCount int
	quietSince    time.Time
	// isContended means that another job could use the slot.
	isContended bool
	// hasPendingWork is the result of the latest census since the latest activity.
	hasPendingWork bool
	isCounting     bool
	censusPause    time.Duration
	nextCensusAt   time.Time
	timer          *time.Timer
	stopWatch      func() bool
	// stopFollowing is nil unless a read of the history is in flight.
	stopFollowing context.CancelFunc

	// mustResume means that the job has more to do without any wait, because its worker is stopping.
	mustResume bool
	// isPresumedIdle means that the run suspended while a goroutine only appeared to wait for the steps.
	isPresumedIdle   bool
	wasPremature     bool
	suspensionNotice string
}

// count suspends the run unless the handler has pending work.
func (r *workflowRun) count(activityCount int) {
	clearGoroutineLabels()
	activity := census.activityOf(r.label)
	r.mu.Lock()
	defer r.unlock()
	r.isCounting = false
	if activityCount != r.activityCount || r.hasEnded() || !r.isBlocked() {
		return
	}
	timeout := r.attempt.session.config.PendingWorkTimeout
	switch {
	case activity < activityReceiving:
		r.isPresumedIdle = activity != activityNone
	case r.isStopping():
		r.mustResume = true
	case activity == activityReceiving && !r.isPatient:
		r.isPresumedIdle, r.suspensionNotice = true, channelNotice
	case time.Now().Before(r.quietUntil(timeout)):
		r.hasPendingWork = true
		r.censusPause = min(max(2*r.censusPause, minCensusPause), maxCensusPause)
		r.nextCensusAt = time.Now().Add(r.censusPause)
		return
	default:
		r.suspensionNotice = fmt.Sprintf("raftq: suspending although a goroutine of the handler is still busy after %s; "+
			"move its work into a step, or it continues only when the job resumes", time.Since(r.quietSince).Round(time.Second/10))
	}
	r.end(ErrSuspended, leaseCall{})
}

// follow reads the changes of the history, and waits for one if there is none.
func (r *workflowRun) follow(ctx context.Context, since string, recordCount int, wait time.Duration, yields bool) {
	clearGoroutineLabels()
	a := r.attempt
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

// The remaining methods require the mutex.

func (r *workflowRun) considerSuspension() {
	if !r.isBlocked() {
		return
	}
	due := r.lingersUntil()
	if r.hasPendingWork {
		due = r.nextCensusAt
	}
	switch {
	case len(r.abandonments) > 0:
		// An abandoned wait can hold the signal that another wait needs.
		r.releaseAbandonments()
	case r.mustResume:
		r.end(ErrSuspended, leaseCall{})
	case r.isCounting, len(r.newWaits) > 0 && !r.defersWaits():
	case !time.Now().Before(due):
		r.isCounting = true
		go r.count(r.activityCount)
	case r.timer == nil:
		r.timer = time.AfterFunc(time.Until(due), func() { r.update(func() {}) })
	default:
		r.timer.Reset(time.Until(due))
	}
}

// isBlocked reports whether the handler's calls can only continue with a wait.
func (r *workflowRun) isBlocked() bool {
	return len(r.undecided) > 0 && len(r.running) == 0 && len(r.finished) == 0 && !r.isRecording && r.sequencer.isIdle()
}

// defersWaits reports whether new waits should open with the suspension, which saves a commit.
func (r *workflowRun) defersWaits() bool {
	return len(r.running) == 0 && !r.hasPendingWork && !r.isWorthLingering()
}

func (r *workflowRun) isWorthLingering() bool {
	if !r.attempt.hasStepOutcomes || r.isStopping() {
		return false
	}
	return r.hasUndecidedStep(func(s *step, stored *storedStep) bool {
		switch {
		case stored.hasOutcome():
			return false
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
	if r.isContended || !r.isWorthLingering() {
		return r.quietSince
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
	if !r.attempt.hasStepOutcomes || r.stopFollowing != nil || r.isRecording {
		return
	}
	if !r.hasUndecidedStep(func(_ *step, stored *storedStep) bool { return stored.isOpen() }) {
		return
	}
	wait, yields := longPollDuration, false
	if len(r.running) == 0 && !r.hasPendingWork {
		if wait = time.Until(r.lingersUntil()); wait <= 0 {
			return
		}
		yields = !r.attempt.session.isWaitingForJobs.Load()
	}
	var ctx context.Context
	ctx, r.stopFollowing = context.WithCancel(r.attempt.session.reporting)
	go r.follow(ctx, r.history.version, r.recordCount, wait, yields)
}

func (r *workflowRun) noteActivity() {
	r.sequencer.noteActivity()
	r.activityCount++
	r.quietSince = time.Now()
	r.isContended, r.hasPendingWork, r.censusPause = false, false, 0
}

func (r *workflowRun) noteLateCall(c *stepCall) {
	if r.isPresumedIdle && !r.isPatient && !r.isDetached && c.hasNewStep() {
		r.wasPremature = true
	}
}

func (r *workflowRun) isStopping() bool {
	return r.attempt.hasStepOutcomes && r.attempt.session.claiming.Err() != nil
}

// watchForStop ends the lingering as soon as the worker begins to stop.
func (r *workflowRun) watchForStop() {
	if r.stopWatch == nil {
		r.stopWatch = context.AfterFunc(r.attempt.session.claiming, func() { r.update(func() {}) })
	}
}

func (r *workflowRun) stopWatching() {
	if r.stopWatch != nil {
		r.stopWatch()
	}
	if r.timer != nil {
		r.timer.Stop()
	}
	if r.stopFollowing != nil {
		r.stopFollowing()
	}
}
