package raftqtest

import (
	"net/http"
	"slices"

	"raftq.invalid/raftq"
)

// A groupPrerequisite waits for the outcome of the jobs that a group had at the time of the submission.
type groupPrerequisite struct {
	members []*job
	// outcomes is empty if any outcome is accepted.
	outcomes []raftq.Status
}

func (c *Cluster) isGroupPrerequisiteMet(p groupPrerequisite) bool {
	return len(p.outcomes) == 0 && allFinished(p.members) || slices.Contains(p.outcomes, c.outcome(p.members))
}

func (c *Cluster) members(group string) []*job {
	return slices.DeleteFunc(slices.Clone(c.jobs), func(j *job) bool { return !slices.Contains(j.Groups, group) })
}

func allFinished(jobs []*job) bool { return count(jobs, (*job).isFinished) == len(jobs) }

func (c *Cluster) isSettled(members []*job) bool {
	return !slices.ContainsFunc(members, func(j *job) bool {
		return j.isClaimed() || j.status == raftq.StatusQueued && c.statusOf(j) != raftq.StatusBlocked
	})
}

// outcome is empty until the group ends.
func (c *Cluster) outcome(members []*job) raftq.Status {
	switch counts := countMembers(members); {
	case counts.Failed > 0 && c.isSettled(members):
		return raftq.StatusError
	case !allFinished(members):
		return ""
	case counts.Canceled > 0:
		return raftq.StatusCanceled
	}
	return raftq.StatusSuccess
}

func countMembers(members []*job) raftq.GroupCounts {
	var counts raftq.GroupCounts
	for _, j := range members {
		switch {
		case j.isClaimed():
			counts.Running++
		case j.status == raftq.StatusSuccess:
			counts.Succeeded++
		case j.status == raftq.StatusCanceled:
			counts.Canceled++
		case j.status == raftq.StatusError || j.awaitsRetry():
			counts.Failed++
		case j.status == raftq.StatusBuried:
			counts.OnHold++
		default:
			counts.Waiting++
		}
	}
	return counts
}

// applyMaxFails runs after a job has failed permanently.
func (c *Cluster) applyMaxFails(failed *job) {
	for _, group := range failed.Groups {
		members := c.members(group)
		failures := countMembers(members).Failed
		for _, j := range members {
			if j.status == raftq.StatusQueued && j.MaxFails > 0 && failures >= j.MaxFails {
				j.status, j.onHold = raftq.StatusBuried, true
			}
		}
	}
}

func (c *Cluster) describeGroup(r *http.Request, _ []byte) any {
	name := r.PathValue("name")
	if r.URL.Query().Has("wait_ms") {
		c.await(r.Context(), func() bool { return c.isSettled(c.members(name)) })
	}
	members := c.members(name)
	if len(members) == 0 {
		return fail(raftq.ErrNotFound, "cannot find group %q", name)
	}
	counts := countMembers(members)
	return object{
		"name": name, "total": len(members), "counts": counts, "outcome": c.outcome(members), "settled": c.isSettled(members),
		"progress": float64(counts.Succeeded+counts.Failed+counts.Canceled) / float64(len(members)),
	}
}
