package raftq

import "slices"

// A replayState tells how far a job's earlier runs have come.
type replayState struct {
	// Received is the order of the first outcome that no handler has received, if the cluster knows it.
	Received *uint64
	// Unread lists the waits that hold a signal that no handler has received.
	Unread   []string
	Backoffs []stepBackoff
	// Interrupted lists the steps that were unfinished when the final run became due. It is nil if that is unknown.
	Interrupted []string
	// CompensatesFor is the failed step for which the handler is compensating.
	CompensatesFor string `json:"compensates_for"`
}

// A receipt tells the cluster what the handler has received. The workflow reference describes its fields.
type receipt struct {
	Received      uint64   `json:"received"`
	Read          []string `json:"read,omitempty"`
	Withdrawn     []string `json:"withdrawn,omitempty"`
	Canceled      bool     `json:"canceled,omitempty"`
	Compensating  bool     `json:"compensating,omitempty"`
	Retrying      []string `json:"retrying,omitempty"`
	Backoff       []string `json:"backoff,omitempty"`
	Resume        bool     `json:"resume,omitempty"`
	Compensations []string `json:"compensations,omitempty"`
}

// receiptState holds what one run's receipts report.
type receiptState struct {
	// delivered is one more than the highest order that a call has returned.
	delivered uint64
	// received catches up with delivered once the code after those calls has certainly run.
	received                uint64
	hasReceivedCancellation bool
	// earlierWaits has the waits of earlier runs that could keep a signal from a new wait.
	earlierWaits []string
}

// replacing returns the call with the handler's state copied from a rejected call.
func (c leaseCall) replacing(rejected leaseCall) leaseCall {
	if sent := rejected.Receipt; sent != nil && c.Action == "finish" {
		c.Receipt = &receipt{Received: sent.Received, Read: sent.Read, Canceled: sent.Canceled}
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
	if stored.isCancellation() {
		r.hasReceivedCancellation = true
	}

	mightBeNew := replay.Received == nil || stored.Order >= *replay.Received
	if mightBeNew && replay.Received != nil {
		r.attempt.task.endReplay()
	}
	if stored.holdsSignal() && (mightBeNew || r.unread[stored.Name]) {
		delete(r.unread, stored.Name)
		r.read = append(r.read, stored.Name)
	}
}

// newReceipt returns the receipt for a call with these steps.
func (r *workflowRun) newReceipt(specs []stepSpec) *receipt {
	var compensations []string
	for _, spec := range specs {
		if !spec.hasOutcome() && r.steps[spec.Name].isCompensation {
			compensations = append(compensations, spec.Name)
		}
	}
	return &receipt{
		Compensations: compensations,
		Received:      r.received, Read: slices.Clone(r.read), Withdrawn: r.withdrawWaits(specs), Canceled: r.hasReceivedCancellation,
		Compensating: slices.ContainsFunc(r.running, func(s *step) bool { return s.isCompensation }),
	}
}

// finishReceipt returns nil for a job that is not a workflow.
func (r *workflowRun) finishReceipt() *receipt {
	if len(r.steps) == 0 && r.attempt.firstSteps == nil {
		return nil
	}
	final := r.newReceipt(nil)
	if r.outcome.Outcome == "failure" {
		final.Retrying = r.retrying
		final.Resume = r.canContinue
		final.Backoff = r.stepsInBackoff()
		final.Compensating = r.outcome.isStepError
	}
	return final
}

// withdrawWaits forgets the uncalled waits for the signals that specs wait for. A deploy has probably renamed them.
func (r *workflowRun) withdrawWaits(specs []stepSpec) []string {
	r.earlierWaits = slices.DeleteFunc(r.earlierWaits, func(name string) bool {
		stored := r.history.steps[name]
		return r.steps[name] != nil || !stored.isOpen() && !stored.holdsSignal()
	})

	var withdrawn []string
	for _, name := range r.earlierWaits {
		signal := r.history.steps[name].Signal
		if !slices.ContainsFunc(specs, func(spec stepSpec) bool { return spec.Signal != "" && spec.Signal == signal }) {
			continue
		}
		withdrawn = append(withdrawn, name)
		r.history.forget(name)
		r.forgetPosition(name)
		r.hasWithdrawnWaits = true
	}
	return withdrawn
}
