package raftqtest

import (
	"cmp"
	"net/http"
	"slices"

	"raftq.invalid/raftq"
)

type schedule struct {
	Name     string `json:"name"`
	Cron     string `json:"cron"`
	TimeZone string `json:"time_zone"`
	EveryMs  int64  `json:"every_ms"`
	Paused   bool   `json:"paused"`
	LastJob  int64  `json:"last_job"`
	spec     spec
}

type scheduleRequest struct {
	schedule
	Spec spec
}

func (c *Cluster) withSchedule(handle func(*schedule) any) route {
	return func(r *http.Request, _ []byte) any {
		if s := c.schedules[r.PathValue("name")]; s != nil {
			return handle(s)
		}
		return fail(raftq.ErrNotFound, "cannot find schedule %q", r.PathValue("name"))
	}
}

func (c *Cluster) setSchedule(r *http.Request, request scheduleRequest) any {
	if (request.Cron == "") == (request.EveryMs == 0) {
		return fail(raftq.ErrInvalid, "cannot set the schedule: expected either cron or every_ms")
	}
	request.Name, request.spec = r.PathValue("name"), request.Spec
	if replaced := c.schedules[request.Name]; replaced != nil {
		request.Paused, request.LastJob = request.Paused || replaced.Paused, replaced.LastJob
	}
	c.warn("the in-memory cluster ignores a schedule's timing; call RunSchedule or use StartNode")
	c.schedules[request.Name] = &request.schedule
	return object{}
}

func (c *Cluster) listSchedules(*http.Request, []byte) any {
	var schedules []*schedule
	for _, s := range c.schedules {
		schedules = append(schedules, s)
	}
	slices.SortFunc(schedules, func(a, b *schedule) int { return cmp.Compare(a.Name, b.Name) })
	return object{"schedules": schedules}
}

func (c *Cluster) deleteSchedule(s *schedule) any {
	delete(c.schedules, s.Name)
	return object{}
}

func (c *Cluster) runSchedule(s *schedule) any {
	j, _, failure := c.submit(s.spec, raftq.ConflictAddIfFailed, nil)
	if failure != nil {
		return failure
	}
	s.LastJob = j.id
	return object{"id": j.id}
}

func pauseSchedule(s *schedule) any {
	s.Paused = true
	return object{}
}

func resumeSchedule(s *schedule) any {
	s.Paused = false
	return object{}
}
