package raftq

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// updateInterval limits how often progress and log lines cause a write to the cluster.
	updateInterval = 250 * time.Millisecond
	// The cluster might reject a larger outcome, and a replacement job would then exceed the worker's slots.
	maxBytesWithClaim = 64 << 10
)

// An attempt takes one claimed job from its start to its outcome, and occupies a slot for that time.
type attempt struct {
	session *session
	task    *RawTask
	lease   *lease
	// start is the pending start call, if the claim didn't start the job.
	start       *batchItem
	logSequence int64
}

func (s *session) newAttempt(g grant, claimedAt time.Time) *attempt {
	return &attempt{
		session: s,
		lease:   &lease{batcher: s.leases, job: g.Job.ID, number: g.Lease, duration: fromMillis(g.LeaseMs), renewedAt: claimedAt},
		task: &RawTask{
			JobID: g.Job.ID, Kind: g.Op.Kind, Queue: g.Job.Queue, Attempt: g.Op.Attempts, Lease: g.Lease, Meta: g.Job.Meta,
			Tenant: g.Job.Tenant, Failures: g.Job.Failures, Retries: g.Job.Retries, ScheduledAt: fromTimestamp(g.Job.ScheduledAt),
			RawArgs: g.Op.Args, checkpoint: g.Job.Checkpoint, updated: make(chan struct{}, 1),
		},
	}
}

func (a *attempt) run() {
	defer a.session.slots.release(1)
	err := a.confirmLease()
	if err == nil {
		outcome := leaseCall{Action: "release"}
		if a.session.claiming.Err() == nil && !a.lease.canceled {
			outcome, err = a.supervise()
		}
		if err == nil {
			err = a.report(outcome)
		}
	}
	if err != nil {
		a.warn("raftq: cannot report the job's outcome; the job might run again", err)
	}
}

// confirmLease makes sure that the job is started and that most of its lease remains. No handler runs yet, so these calls
// can safely continue past the local expiry, and the cluster decides whether the lease is still valid.
func (a *attempt) confirmLease() error {
	ctx, cancel := context.WithTimeout(a.session.reporting, max(a.lease.duration, a.session.client.transport.timeout))
	defer cancel()
	if a.start != nil {
		result, err := a.lease.batcher.wait(ctx, a.start)
		if a.lease.record(a.lease.renewedAt, result, err) != nil {
			if err := a.lease.send(ctx, newBatchItem(a.start.body)); err != nil {
				return err
			}
		}
	}
	for time.Until(a.lease.expiry()) < a.lease.duration/3 {
		if err := a.lease.send(ctx, a.lease.newItem(leaseCall{Action: "touch"})); err != nil {
			return err
		}
	}
	return nil
}

// supervise runs the handler and renews the lease until the handler returns.
func (a *attempt) supervise() (leaseCall, error) {
	ctx, signal := context.WithCancelCause(a.session.handling)
	defer signal(nil)
	outcomes := make(chan leaseCall, 1)
	go runHandler(ctx, a.session.handlers[a.task.Kind], a.task, outcomes)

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
			due = a.lease.renewedAt.Add(min(updateInterval, a.lease.duration/3))
		case <-timer.C:
			if err := a.touch(a.task.takeUpdates()); err != nil {
				signal(ErrLeaseLost)
				_, _ = a.awaitHandler(outcomes) // The slot stays occupied, but the outcome no longer counts.
				return leaseCall{}, err
			}
			if a.lease.canceled {
				signal(ErrJobCanceled)
			}
			due = a.lease.renewalDue()
		}
	}
}

// awaitHandler waits for the outcome, unless the shutdown abandons the handler first.
func (a *attempt) awaitHandler(outcomes chan leaseCall) (leaseCall, error) {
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
func (a *attempt) touch(updates taskUpdates) error {
	call := leaseCall{Action: "touch", taskUpdates: updates}
	if len(updates.Log) > 0 {
		a.logSequence++
		call.LogSequence = a.logSequence
	}
	err := a.lease.sendWhileValid(a.session.reporting, a.lease.newItem(call))
	if isRejection(err) && !updates.isEmpty() {
		a.warn("raftq: cannot store the job's progress, checkpoint or log", err)
		return a.touch(taskUpdates{})
	}
	return err
}

// report sends the remaining updates and then the outcome.
func (a *attempt) report(outcome leaseCall) error {
	// The count is bounded, because a goroutine that the handler left behind could keep logging.
	for range maxBufferedLogLines / maxLogLinesPerTouch {
		updates := a.task.takeUpdates()
		if updates.isEmpty() {
			break
		}
		if err := a.touch(updates); err != nil {
			return err
		}
	}
	if outcome.Outcome == "failure" {
		a.warn("raftq: job failed", errors.New(outcome.Error))
	}
	if outcome.DelayLimit != nil {
		err := a.lease.sendAlone(a.session.reporting, a.session.client, outcome)
		if err == nil {
			return nil
		}
		a.warn("raftq: cannot delay the limit group; snoozing only the job", err)
		outcome.DelayLimit = nil
	}
	item := a.lease.newItem(outcome)
	item.freesSlot = len(item.body) <= maxBytesWithClaim
	err := a.lease.sendWhileValid(a.session.reporting, item)
	if !isRejection(err) {
		return err
	}
	// Without an outcome, the lease would expire and the job would run again with the same problem.
	err = fmt.Errorf("cannot store the job's outcome: %w", err)
	a.warn("raftq: job failed", err)
	return a.lease.sendWhileValid(a.session.reporting, a.lease.newItem(permanentFailureCall(err)))
}

func (a *attempt) warn(message string, err error) {
	a.session.logger.Warn(message, "job", a.lease.job, "kind", a.task.Kind, "attempt", a.task.Attempt, "error", err)
}
