package raftq

import "slices"

// A replayState tells how far a job's earlier runs have come.
type replayState struct {
	// Received is the order of the first outcome that no handler has received, if the cluster knows it.
	Received *uint64
	// Unread lists the waits that hold a signal that no handler has received.
	Unread   []string
	Backoffs []stepBackoff
	// Started lists the steps without an outcome that were running or in backoff.
	Started []string
	// Undoing means that the cluster has granted the job to undo its steps.
	Undoing bool
}

// A receipt tells the cluster what the handler has received. The workflow reference describes its fields.
type receipt struct {
	Received uint64   `json:"received"`
	Read     []string `json:"read,omitempty"`
	Retrying []string `json:"retrying,omitempty"`
	Backoff  []string `json:"backoff,omitempty"`
	Resume   bool     `json:"resume,omitempty"`
}

// receiptState holds what one run's receipts report.
type receiptState struct {
	// delivered is one more than the highest order that a call has returned.
	delivered uint64
	// received catches up with delivered once the code after those calls has certainly run.
	received uint64
}

// replacing returns the call with the handler's state copied from a rejected call.
func (c leaseCall) replacing(rejected leaseCall) leaseCall {
	if sent := rejected.Receipt; sent != nil && c.Action == "finish" {
		c.Receipt = &receipt{Received: sent.Received, Read: sent.Read}
	}
	return c
}

// allowForLostLines keeps a receipt from silencing lines in the next replay that this run could not send.
func (a *attempt) allowForLostLines(r *receipt) {
	if r != nil && a.hasFailedTouch.Load() {
		r.Received = 0
	}
}

// The remaining methods require the mutex.

// noteOutcome is called just before a call returns a stored outcome.
func (r *workflowRun) noteOutcome(stored *storedStep) {
	replay := r.attempt.replay
	r.delivered = max(r.delivered, stored.Order+1)

	mightBeNew := replay.Received == nil || stored.Order >= *replay.Received
	if mightBeNew && replay.Received != nil {
		r.attempt.task.endReplay()
	}
	if stored.holdsSignal() && (mightBeNew || slices.Contains(replay.Unread, stored.Name)) {
		r.read = append(r.read, stored.Name)
	}
}

func (r *workflowRun) newReceipt() *receipt {
	return &receipt{Received: r.received, Read: slices.Clone(r.read)}
}
