package raftq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// updateInterval limits how often progress and log lines cause a write to the cluster.
	updateInterval = 250 * time.Millisecond
	// The cluster might reject children or a larger outcome, and a replacement job would then exceed the worker's slots.
	maxBytesWithClaim = 64 << 10
	// The cluster starts counting a time limit slightly before the handler starts. Its stop request waits this long, so that
	// the context normally ends at the deadline that the handler was given.
	timeLimitTolerance = 250 * time.Millisecond
)

// An attempt takes one claimed job from its start to its outcome, and occupies a slot for that time.
type attempt struct {
	session *session
	task    *RawTask
	lease   *lease
	slot    jobSlot
	// makesRoom means that the request with the outcome can claim a replacement.
	makesRoom bool
	// timeLimit and gracePeriod are zero unless the job sets them.
	timeLimit, gracePeriod time.Duration
	// started means that the cluster counts the job as running.
	started bool
	// start is the call that has to succeed before the handler runs, if any.
	start       *batchItem
	startSentAt time.Time
	logSequence int64
	// hasFailedTouch means that some log lines might never reach the cluster.
	hasFailedTouch atomic.Bool
	// firstSteps is nil unless the job has steps to replay.
	firstSteps    *stepPage
	isLastAttempt bool
	finalRun      *finalRun
	// The backoffs of replay count from receivedAt.
	replay     replayState
	receivedAt time.Time
	// limit is nil unless the job has a time limit.
	limit *timeLimitContext

	// signal ends ctx, from which the handler's context is derived.
	ctx    context.Context
	signal context.CancelCauseFunc
	// keepsContext lets the handler's context outlast the attempt.
	keepsContext atomic.Bool
	// recalled is done when the cluster requests that a workflow stop at its next step for cancellation.
	recalled context.Context
	recall   context.CancelFunc
	// stopRequested asks for a touch, which starts the grace period.
	stopRequested chan struct{}
	// flushRequests carries a channel to close once the buffered log lines have been sent.
	flushRequests chan chan struct{}
	// renewalsEnded is closed once nothing receives flushRequests.
	renewalsEnded chan struct{}
	// executed is closed once the attempt no longer waits for its handler.
	executed chan struct{}
	// reported is closed after the attempt's last lease call.
	reported chan struct{}
}

func (s *session) newAttempt(g grant, grantedAt time.Time) *attempt {
	a := &attempt{
		session: s, started: g.Started, timeLimit: fromMillis(g.Op.TimeoutMs), gracePeriod: fromMillis(g.Job.GraceMs),
		lease: &lease{batcher: s.leases, id: leaseID{g.Job.ID, g.Lease}, duration: fromMillis(g.LeaseMs), renewedAt: grantedAt},
		task: &RawTask{
			JobID: g.Job.ID, Kind: g.Op.Kind, Queue: g.Job.Queue, Attempt: g.Op.Attempts, Lease: g.Lease, Meta: g.Job.Meta,
			Tenant: g.Job.Tenant, Failures: g.Job.Failures, Retries: g.Job.Retries, ScheduledAt: fromTimestamp(g.Job.ScheduledAt),
			RawArgs: g.Op.Args, checkpoint: g.Job.Checkpoint, updated: make(chan struct{}, 1), client: s.client,
		},
		firstSteps: g.Job.Steps, stopRequested: make(chan struct{}, 1), executed: make(chan struct{}),
		flushRequests: make(chan chan struct{}), renewalsEnded: make(chan struct{}),
		isLastAttempt: g.Job.LastAttempt, finalRun: g.Job.FinalRun,
		replay: g.Replay, receivedAt: time.Now(), reported: make(chan struct{}), slot: jobSlot{counter: s.slots},
	}
	if !g.Started {
		a.task.Attempt++
	}

	a.ctx, a.signal = context.WithCancelCause(s.handling)
	a.recalled, a.recall = context.WithCancel(context.Background())
	s.active.add(a)
	notify(s.wakeStopWatcher)
	return a
}

func (a *attempt) applyStop(order stopOrder) {
	if order.Stop == "recall" {
		a.recall()
	}
	a.requestStop(order.cause())
}

// requestStop signals the handler, unless cause is nil. Any goroutine can call it, so a slow renewal delays no signal.
func (a *attempt) requestStop(cause error) {
	stop := func() {
		a.signal(cause)
		notify(a.stopRequested)
	}
	if cause == ErrJobTimedOut {
		time.AfterFunc(timeLimitTolerance, stop)
	} else if cause != nil {
		stop()
	}
}

// prepareStart sets a.start and returns true if the job cannot run on its grant alone.
func (a *attempt) prepareStart() bool {
	if a.isUnwanted() || a.started && time.Until(a.lease.expiry()) >= a.lease.duration/2 {
		return false
	}
	a.start, a.startSentAt = a.lease.newItem(leaseCall{Action: "start"}), time.Now()
	return true
}

// isUnwanted reports whether to release the job without running it.
func (a *attempt) isUnwanted() bool {
	return a.lease.stop != nil || context.Cause(a.ctx) == ErrJobCanceled || a.session.claiming.Err() != nil
}

func (a *attempt) run() {
	defer a.slot.release()
	defer close(a.reported)

	outcome, err := a.execute()
	a.makesRoom = a.slot.vacate()
	a.session.active.remove(a)
	signal := a.signal // A context that outlasts the attempt must not keep it in memory.
	a.endContext(func() { signal(nil) })
	close(a.executed)

	if err == nil {
		err = a.report(outcome)
	}
	if err != nil {
		a.warn("raftq: cannot report the job's outcome; the job might run again", err)
	}
}

// execute starts the job and runs its handler. No handler runs during the first calls, so they can safely continue past
// the local expiry, and the cluster decides whether the lease is still valid.
func (a *attempt) execute() (leaseCall, error) {
	if a.start != nil {
		if err := a.lease.await(a.session.reporting, a.start, a.startSentAt); err != nil {
			return leaseCall{}, err
		}
		a.started = true
	}

	hasSlot := a.slot.occupy()
	// The job might have waited long for its slot, so the handler starts only with a third of the lease left.
	for hasSlot && !a.isUnwanted() {
		if time.Until(a.lease.expiry()) >= a.lease.duration/3 {
			return a.supervise()
		}
		if err := a.touch(a.session.reporting, taskUpdates{}); err != nil {
			return leaseCall{}, err
		}
	}
	return leaseCall{Action: "release", Cause: releaseUnstarted}, nil
}

// supervise runs the handler and renews the lease until the handler returns.
func (a *attempt) supervise() (leaseCall, error) {
	ctx := a.ctx
	if a.timeLimit > 0 {
		stopRequested := a.stopRequested
		a.limit = newTimeLimitContext(ctx, a.timeLimit, func() { notify(stopRequested) })
		defer a.endContext(a.limit.close)
		// One goroutine watches the custom context, instead of one for each context that is derived from it.
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(a.limit)
		defer a.endContext(cancel)
	}

	outcomes := make(chan leaseCall, 1)
	recordLease := *a.lease
	onReturn := a.watchHandler(ctx)
	go func() {
		outcome := a.runWorkflow(ctx, &recordLease)
		onReturn()
		a.task.sender.end()
		outcomes <- outcome
	}()

	due := a.lease.renewalDue()
	for {
		timer := time.NewTimer(time.Until(due))
		select {
		case outcome := <-outcomes:
			timer.Stop()
			return outcome, nil
		case <-a.session.supervising.Done():
			timer.Stop()
			return a.awaitHandler(outcomes)
		case <-a.task.updated:
			timer.Stop()
			if flush := a.lease.renewedAt.Add(updateInterval); flush.Before(due) {
				due = flush
			}
		case <-a.stopRequested:
			timer.Stop()
			if a.lease.stop == nil {
				due = time.Now()
			}
		case flushed := <-a.flushRequests:
			timer.Stop()
			err := a.sendBufferedLog()
			close(flushed)
			if err != nil {
				return a.finishWithoutLease(ctx, outcomes, err)
			}
			a.requestStop(a.lease.stop)
		case <-timer.C:
			if err := a.renew(); err != nil {
				return a.finishWithoutLease(ctx, outcomes, err)
			}
			a.requestStop(a.lease.stop)
			due = a.lease.renewalDue()
		}
	}
}

// flushUpdates returns once the buffered log lines have been sent, or cannot be.
func (a *attempt) flushUpdates() {
	flushed := make(chan struct{})
	select {
	case a.flushRequests <- flushed:
		<-flushed
	case <-a.renewalsEnded:
	}
}

// sendBufferedLog is bounded, because another goroutine of the handler could keep logging.
func (a *attempt) sendBufferedLog() error {
	for touches := 0; touches < maxBufferedLogLines/maxLogLinesPerTouch && a.task.hasBufferedLog(); touches++ {
		if err := a.renew(); err != nil {
			return err
		}
	}
	return nil
}

// renew signals the handler if the lease runs out first. A plain renewal is then abandoned. One with updates is not,
// because the updates have to arrive before the lease's next call.
func (a *attempt) renew() error {
	expiry, cause := a.lease.expiry(), cmp.Or(a.lease.stop, ErrLeaseLost)
	defer time.AfterFunc(time.Until(expiry), func() { a.signal(cause) }).Stop()
	ctx, updates := a.session.reporting, a.task.takeUpdates()
	if updates.isEmpty() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, expiry)
		defer cancel()
	}
	return a.touch(ctx, updates)
}

// finishWithoutLease stops the handler after a failed renewal, and returns its outcome if the cluster might accept it.
// The cluster does so after an outage, during which no lease expires, and after the grace period of a stop request.
func (a *attempt) finishWithoutLease(ctx context.Context, outcomes chan leaseCall, renewalErr error) (leaseCall, error) {
	a.signal(cmp.Or(a.lease.stop, ErrLeaseLost))
	outcome, err := a.awaitHandler(outcomes)
	cause := cmp.Or(a.lease.stop, context.Cause(ctx))
	isStopping := cause == ErrJobCanceled || cause == ErrJobTimedOut
	if !isStopping && renewalErr == ErrLeaseLost {
		return leaseCall{}, renewalErr
	}
	return outcome, err
}

// awaitHandler waits for the outcome, unless the shutdown abandons the handler first.
func (a *attempt) awaitHandler(outcomes chan leaseCall) (leaseCall, error) {
	close(a.renewalsEnded)
	select {
	case outcome := <-outcomes:
		return outcome, nil
	case <-a.session.supervising.Done():
		if len(outcomes) > 0 {
			return <-outcomes, nil
		}
		return leaseCall{}, errors.New("the handler ignored the shutdown; make the handler return when its context ends")
	}
}

// touch renews the lease, even if the cluster rejects the updates.
func (a *attempt) touch(ctx context.Context, updates taskUpdates) error {
	call := leaseCall{Action: "touch", taskUpdates: updates}
	if len(updates.Log) > 0 {
		a.logSequence++
		call.LogSequence = a.logSequence
	}

	err := a.lease.send(ctx, a.lease.newItem(call))
	if err != nil && !isRejection(err) {
		a.hasFailedTouch.Store(true)
	}
	if isRejection(err) && !updates.isEmpty() {
		a.warn("raftq: cannot store the job's progress, checkpoint or log", err)
		return a.touch(ctx, taskUpdates{})
	}
	return err
}

// report sends the remaining updates and then the outcome, regardless of the local expiry.
func (a *attempt) report(outcome leaseCall) error {
	ctx := a.session.reporting
	// The count is bounded, because a goroutine that the handler left behind could keep logging.
	for range maxBufferedLogLines / maxLogLinesPerTouch {
		// After a grace period, the cluster rejects a touch but still accepts the outcome.
		if updates := a.task.takeUpdates(); updates.isEmpty() || a.touch(ctx, updates) != nil {
			break
		}
	}

	if outcome.Outcome == "failure" {
		a.warn("raftq: job failed", errors.New(outcome.Error))
	}

	if outcome.DelayLimit != nil {
		err := a.lease.sendAlone(ctx, a.session.client, outcome)
		if err == nil {
			return nil
		}
		a.warn("raftq: cannot delay the limit group; snoozing only the job", err)
		outcome.DelayLimit = nil
	}

	a.allowForLostLines(outcome.Receipt)
	item := a.lease.newItem(outcome)
	hasChildren := slices.ContainsFunc(outcome.Steps, func(step stepSpec) bool { return len(step.Jobs) > 0 })
	item.freesSlot = a.makesRoom && len(item.body) <= maxBytesWithClaim && !hasChildren
	err := a.lease.send(ctx, item)

	if _, isResponse := err.(*Error); isResponse && item.hasSteps && ctx.Err() == nil {
		return a.report(unrecordedStepsCall(outcome.Steps, err).replacing(outcome))
	}
	if !isRejection(err) {
		return err
	}

	// Without an outcome, the lease would expire and the job would run again with the same problem.
	err = fmt.Errorf("cannot store the job's outcome: %w", err)
	a.warn("raftq: job failed", err)
	return a.lease.send(ctx, a.lease.newItem(permanentFailureCall(err).replacing(outcome)))
}

func (a *attempt) warn(message string, err error) {
	a.session.logger.Warn(message, "job", a.lease.id.Job, "kind", a.task.Kind, "attempt", a.task.Attempt, "error", err)
}
