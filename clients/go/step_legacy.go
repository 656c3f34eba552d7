package raftq

import "fmt"

// A cluster without the capability step_outcomes stores no abandonments and no details of an error, reports nothing
// during a run, and has no final runs. A run there suspends at every wait.

// requireStepOutcomes rejects a feature that a cluster without step outcomes doesn't support.
func (a *attempt) requireStepOutcomes(feature string) error {
	if a.hasStepOutcomes {
		return nil
	}
	return fmt.Errorf("cannot use %s: it needs raftq 0.13.0; upgrade the cluster to feature level 13", feature)
}

// legacyFailure has only the error's full text.
func legacyFailure(spec stepSpec, err error) stepSpec {
	text := truncateText(err.Error())
	spec.Error = &text
	return spec
}

// legacyChanges returns what the cluster has stored for a record that has committed.
func legacyChanges(specs []stepSpec, h *history) historyChanges {
	var order uint64
	for _, stored := range h.steps {
		order = max(order, stored.Order)
	}

	var changes historyChanges
	for _, spec := range specs {
		stored := &storedStep{Name: spec.Name, Type: spec.Type, Status: stepWaiting, Children: len(spec.Jobs)}
		if spec.Type == stepRun {
			order++
			stored.Status = stepSuccess
			stored.Result = spec.Result
			stored.Order = order
		}
		if spec.Error != nil {
			stored.Status, stored.Error = stepFailure, *spec.Error
		}
		changes.steps = append(changes.steps, stored)
	}
	return changes
}

// yieldsToChildren reports whether a run in doubt suspends early, because it would not hear of its children's end. That end
// resumes the job, so a branch is only delayed, and without a deadline, that changes no outcome. It requires the mutex.
func (r *workflowRun) yieldsToChildren() bool {
	if r.attempt.hasStepOutcomes || r.patience > 0 {
		return false
	}
	hasChildren := r.hasUndecidedStep(func(s *step, _ *storedStep) bool { return s.Type == stepChildren })
	hasDeadline := r.hasUndecidedStep(func(s *step, _ *storedStep) bool { return s.Ms != nil || s.TimeoutMs != nil })
	return hasChildren && !hasDeadline
}
