package raftqtest

import (
	"cmp"
	"maps"
	"slices"

	"raftq.invalid/raftq"
)

// A child is a job that a step waits for.
type child struct {
	job *job
	// isOwned is false if a unique key found the job, which the parent then neither cancels nor retries.
	isOwned bool
	// outcome is a copy, which a later retry of the job doesn't change. It is nil until the job has an outcome.
	outcome object
}

func (c child) describe(step string, index int) object {
	fields := maps.Clone(c.outcome)
	fields["step"], fields["index"] = step, index
	return fields
}

// submitChildren submits the children of all steps, or none. A step that is sent again retries its unsuccessful children.
func (c *Cluster) submitChildren(parent *job, steps []*step) *apiError {
	if !slices.ContainsFunc(steps, func(s *step) bool { return len(s.Jobs) > 0 }) {
		return nil
	}

	rollBack := c.savepoint()
	var earlier []*job
	for _, s := range steps {
		if s.children == nil {
			s.children = make([]child, len(s.Jobs))
		}
		for index, spec := range s.Jobs {
			if failure := c.submitChild(parent, &s.children[index], spec, earlier); failure != nil {
				rollBack()
				return failure
			}
			earlier = append(earlier, s.children[index].job)
		}
	}
	return nil
}

func (c *Cluster) submitChild(parent *job, slot *child, s spec, earlier []*job) *apiError {
	switch {
	case slot.outcome["status"] == raftq.StatusSuccess, slot.job != nil && !slot.isOwned && slot.outcome == nil:
		return nil
	case slot.isOwned:
		slot.outcome, slot.job.isOrphan = nil, false
		if slot.job.isFinished() || slot.job.awaitsRetry() {
			c.retry(nil, slot.job)
		}
		return nil
	}

	s.Tenant, s.Priority = cmp.Or(s.Tenant, parent.Tenant), cmp.Or(s.Priority, parent.Priority)
	s.OnFailure = cmp.Or(s.OnFailure, raftq.FailureError)
	j, outcome, failure := c.submit(s, raftq.ConflictKeep, earlier)
	if failure != nil {
		return failure
	}
	if j.waitsFor(parent, map[*job]bool{}) {
		return fail(raftq.ErrInvalid, "cannot submit a child that would wait for its parent, job %d", parent.id)
	}

	*slot = child{job: j, isOwned: outcome == raftq.OutcomeCreated}
	return nil
}

func (j *job) waitsFor(target *job, visited map[*job]bool) bool {
	if j == target || visited[j] || j.isFinished() {
		return j == target
	}

	visited[j] = true
	var awaited []*job
	for _, p := range j.prerequisites {
		awaited = append(awaited, p.job)
	}
	for _, p := range j.groupPrerequisites {
		awaited = append(awaited, p.members...)
	}
	for _, s := range j.openWaits() {
		for _, child := range s.children {
			awaited = append(awaited, child.job)
		}
	}

	return slices.ContainsFunc(awaited, func(other *job) bool { return other.waitsFor(target, visited) })
}

// collectChildren copies the new outcomes, and returns the status of the step once every child has an outcome.
func collectChildren(s *step) string {
	pending, status := 0, stepSuccess
	for index := range s.children {
		child := &s.children[index]
		if child.outcome == nil && (child.job.isFinished() || child.job.awaitsRetry()) {
			child.outcome = resultOf(child.job, child.job.status)
			delete(child.outcome, "name")
			if child.job.awaitsRetry() {
				child.outcome["status"] = raftq.StatusError
			}
		}

		if child.outcome == nil {
			pending++
		} else if child.outcome["status"] != raftq.StatusSuccess {
			status = stepError
		}
	}

	if pending > 0 || len(s.children) == 0 {
		return ""
	}
	return status
}

// orphanChildren cancels the children of a parent that has ended. Only a cancellation stops a running child.
func orphanChildren(s *step, parentStatus raftq.Status) {
	for _, child := range s.children {
		switch {
		case !child.isOwned || child.outcome != nil:
		case child.job.isClaimed() && parentStatus != raftq.StatusCanceled:
			child.job.isOrphan = true
		default:
			cancel(nil, child.job)
		}
	}
}
