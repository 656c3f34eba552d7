package raftqtest

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"raftq.invalid/raftq"
)

func resultOf(j *job, status raftq.Status) object {
	fields := object{"id": j.id, "name": j.Name, "status": status}
	if status == raftq.StatusSuccess {
		fields["result"] = j.result
	} else if status == raftq.StatusError || j.awaitsRetry() {
		fields["fail_reason"], fields["error"] = j.failReason, j.error
	}
	return fields
}

// groupResults omits the group's callbacks.
func (c *Cluster) groupResults(group string, isListed func(*job) bool) []object {
	var results []object
	for _, j := range c.members(group) {
		if isListed(j) && !slices.ContainsFunc(j.Depends, func(d dependency) bool { return d.name == "group:"+group }) {
			results = append(results, resultOf(j, c.statusOf(j)))
		}
	}
	return results
}

func (c *Cluster) listGroupResults(r *http.Request, _ []byte) any {
	return object{"results": c.groupResults(r.PathValue("name"), func(*job) bool { return true })}
}

func (c *Cluster) listInputs(r *http.Request, j *job) any {
	if !j.isClaimed() || r.URL.Query().Get("lease") != strconv.FormatInt(j.lease, 10) {
		return fail("stale_lease", "cannot read the inputs of job %d: the lease has ended", j.id)
	}

	var results []object
	remaining := j.prerequisites
	for _, d := range j.Depends {
		if group, isGroup := strings.CutPrefix(d.name, "group:"); isGroup {
			results = append(results, c.groupResults(group, func(j *job) bool { return j.isFinished() || j.awaitsRetry() })...)
		} else if len(remaining) > 0 {
			results = append(results, resultOf(remaining[0].job, c.statusOf(remaining[0].job)))
			remaining = remaining[1:]
		}
	}
	return object{"results": results}
}

// awaitJobs serves the only list that the cluster supports: the one with which the client waits for jobs.
func (c *Cluster) awaitJobs(r *http.Request, _ []byte) any {
	query := r.URL.Query()
	if !query.Has("ids") {
		return lacksRoute(r, nil)
	}

	statuses := strings.Split(query.Get("status"), ",")
	waitMs, _ := strconv.ParseInt(query.Get("wait_ms"), 10, 64) // The default is 0.

	var jobs []object
	c.awaitFor(r.Context(), min(millis(waitMs), pollDuration), func() bool {
		for _, text := range strings.Split(query.Get("ids"), ",") {
			id, _ := strconv.ParseInt(text, 10, 64) // No job has the ID 0.
			if j := c.job(id); j == nil {
				jobs = append(jobs, object{"id": id, "missing": true})
			} else if !query.Has("status") || slices.Contains(statuses, string(c.statusOf(j))) {
				jobs = append(jobs, c.describe(j))
			}
		}
		return len(jobs) > 0
	})
	return object{"jobs": jobs}
}
