package raftq

import "slices"

// recordState holds what a run has yet to tell the cluster. One record is in flight at a time, so that the history has
// the order of the commits.
type recordState struct {
	isRecording bool
	// recordCount tells a read of the history that a record has overtaken it.
	recordCount int
	// finished has the outcomes that are due. They never share a call with newWaits, which the cluster can reject.
	finished []stepSpec
	newWaits []stepSpec
	// abandonments are held back until the handler continues. If it fails instead, a retry can still run these steps.
	abandonments []stepSpec
	// dueAbandonments counts the released abandonments that have not committed.
	dueAbandonments int
	// failing has the steps whose error either ends the attempt or is recorded, depending on the retries.
	failing []*step
	// retrying has the steps whose errors have ended the attempt. With canContinue, other steps need not await their backoff.
	retrying    []string
	canContinue bool
	// running has the run steps that have begun and whose outcome has not been sent.
	running           []*step
	needsAnnouncement bool
	// reached has the called steps that have an outcome.
	reached map[string]bool
}

// record sends one call and applies its result. The steps in admitted can start after the commit.
func (r *workflowRun) record(call leaseCall, admitted []*step) {
	changes, err := r.commit(call)

	r.mu.Lock()
	defer r.unlock()
	r.isRecording = false
	if err == nil {
		err = r.applyRecord(call.Steps, changes)
	}
	if err != nil {
		r.end(unrecordedStepsError(call.Steps, err), unrecordedStepsCall(call.Steps, err))
		return
	}
	r.read = r.read[len(call.Receipt.Read):]

	for _, s := range admitted {
		switch {
		case s.phase != phaseAnnouncing:
		case r.isRecalled():
			s.phase = phaseIdle
			r.removeRunning(s)
		default:
			s.phase, s.isAnnounced = phaseReady, true
			notify(s.call.wake)
		}
	}
}

// commit first sends the buffered log lines, because a replay drops the lines that precede a stored step.
func (r *workflowRun) commit(call leaseCall) (historyChanges, error) {
	if count := r.attempt.task.logLineCount.Load(); count != r.sentLogLines {
		r.sentLogLines = count
		r.attempt.flushUpdates()
	}

	r.attempt.allowForLostLines(call.Receipt)
	err := r.lease.send(r.attempt.session.reporting, r.lease.newItem(call))
	if err == ErrLeaseLost {
		r.attempt.signal(err)
	}
	r.attempt.applyStop(r.lease.latest.stopOrder)
	if err != nil || r.lease.latest.Steps == nil {
		return historyChanges{version: call.Since}, err
	}
	return r.attempt.readChanges(r.attempt.session.reporting, call.Since, r.lease.latest.Steps)
}

// The remaining methods require the mutex.

func (r *workflowRun) startRecording() {
	if r.isRecording {
		return
	}

	// A commit can reset the count of failures, so the other outcomes go first.
	if len(r.finished) == 0 {
		r.settleFailures()
	}

	var specs []stepSpec
	switch {
	case len(r.finished) > 0:
		specs, r.finished = splitSteps(r.finished)
	case r.endCause != nil:
		return
	case len(r.newWaits) > 0 && !r.defersWaits():
		specs, r.newWaits = splitSteps(r.newWaits)
	case !r.needsAnnouncement:
		return
	}

	for _, spec := range specs {
		if spec.hasOutcome() {
			r.reached[spec.Name] = true
			r.removeRunning(r.steps[spec.Name])
		}
	}

	var admitted []*step
	if len(r.finished) == 0 {
		admitted, r.needsAnnouncement = slices.Clone(r.running), false
	}

	r.isRecording = true
	r.recordCount++
	go r.record(r.stepsCall("record", specs), admitted)
}

func (r *workflowRun) stepsCall(action string, specs []stepSpec) leaseCall {
	call := leaseCall{Action: action, Steps: specs}
	reached := len(r.reached)
	call.workflowFields = workflowFields{Since: r.history.version, Reached: &reached, Receipt: r.newReceipt()}
	call.Undos, r.newUndos = r.newUndos, nil
	for _, spec := range specs {
		if !spec.hasOutcome() && r.steps[spec.Name].undo != nil {
			call.Undos = append(call.Undos, spec.Name)
		}
	}
	if action == "record" {
		announcement := r.announcement()
		call.Running = &announcement
	}
	return call
}

// announcement lists the steps with their own retries first, because only those affect the cluster's decisions.
func (r *workflowRun) announcement() []runningStep {
	withRetries, others := []runningStep{}, []runningStep{}
	for _, s := range r.running {
		if s.retries != nil {
			withRetries = append(withRetries, runningStep{Name: s.Name, Retries: s.retries})
		} else {
			others = append(others, runningStep{Name: s.Name})
		}
	}
	return append(withRetries, others...)[:min(len(r.running), maxRunningSteps)]
}

func (r *workflowRun) applyRecord(specs []stepSpec, changes historyChanges) error {
	r.failures = r.lease.latest.Failures

	// The cluster doesn't send back the results of the call itself.
	results := map[string][]byte{}
	for _, spec := range specs {
		results[spec.Name] = spec.Result
		if spec.Abandoned {
			r.dueAbandonments--
		}
	}

	for _, stored := range changes.steps {
		if stored.Type == stepRun && stored.Result == nil {
			stored.Result = results[stored.Name]
		}
	}

	r.apply(changes)
	for _, spec := range specs {
		if r.history.steps[spec.Name] == nil {
			return newError(ErrUnexpectedResponse, "the cluster did not list step %q after storing it", spec.Name)
		}
	}
	return nil
}

func (r *workflowRun) releaseAbandonments() {
	if r.holdsSteps() {
		return
	}
	r.finished = append(r.finished, r.abandonments...)
	r.dueAbandonments += len(r.abandonments)
	r.abandonments = nil
}

func (r *workflowRun) removeRunning(s *step) {
	r.running = slices.DeleteFunc(r.running, func(other *step) bool { return other == s })
}

func (r *workflowRun) isExecuting() bool {
	return slices.ContainsFunc(r.running, func(s *step) bool { return s.phase == phaseExecuting })
}
