package raftq

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"
)

// A Schedule submits a recurring job. The cluster runs the schedule, so each run is submitted once, regardless of how many
// processes define the schedule. Set either Cron or Every.
type Schedule struct {
	Name string
	// Cron is a five-field crontab expression, or a shortcut such as "@daily".
	Cron string
	// TimeZone is the IANA time zone for Cron, such as "Europe/Berlin". The default is UTC.
	TimeZone string
	// Every is a fixed interval of at least one second.
	Every time.Duration
	// SkipOverlap skips a run while the previous job is unfinished.
	SkipOverlap bool
	// SkipMissed skips the runs that were missed during an outage, instead of submitting one job for all of them.
	SkipMissed bool
	// Job is the job to submit. Submit middleware doesn't apply to this job.
	Job Spec
}

// ScheduleInfo is a snapshot of a schedule.
type ScheduleInfo struct {
	Name     string
	Cron     string
	TimeZone string
	Every    time.Duration
	Paused   bool
	// NextRun is zero if no run is planned.
	NextRun time.Time
	// LastJobID is zero if the schedule has not submitted a job.
	LastJobID int64
}

// SetSchedule creates or replaces a schedule.
func (c *Client) SetSchedule(ctx context.Context, schedule Schedule) error {
	spec, err := encodeSpec(schedule.Job)
	if err != nil {
		return err
	}

	fields := map[string]any{"spec": json.RawMessage(spec)}
	setNonzero(fields, "cron", schedule.Cron)
	setNonzero(fields, "time_zone", schedule.TimeZone)
	setNonzero(fields, "every_ms", toMillis(schedule.Every))
	if schedule.SkipOverlap {
		fields["overlap"] = "skip"
	}
	if schedule.SkipMissed {
		fields["missed"] = "skip"
	}

	if schedule.Name == "" {
		return newError(ErrInvalid, "cannot set the schedule: the name is empty; set Schedule.Name")
	}
	return c.Do(ctx, http.MethodPut, schedulePath(schedule.Name), fields, nil)
}

// Schedules lists all schedules.
func (c *Client) Schedules(ctx context.Context) ([]ScheduleInfo, error) {
	var response struct {
		Schedules []struct {
			Name, Cron string
			Paused     bool
			TimeZone   string `json:"time_zone"`
			EveryMs    int64  `json:"every_ms"`
			NextAt     int64  `json:"next_at"`
			LastJob    int64  `json:"last_job"`
		}
	}
	if err := c.Do(ctx, http.MethodGet, "/v1/schedules", nil, &response); err != nil {
		return nil, err
	}

	schedules := make([]ScheduleInfo, len(response.Schedules))
	for index, s := range response.Schedules {
		schedules[index] = ScheduleInfo{
			Name: s.Name, Cron: s.Cron, TimeZone: s.TimeZone, Every: fromMillis(s.EveryMs), Paused: s.Paused,
			NextRun: fromTimestamp(s.NextAt), LastJobID: s.LastJob,
		}
	}
	return schedules, nil
}

// RunSchedule submits the schedule's job now, and returns the job ID.
func (c *Client) RunSchedule(ctx context.Context, name string) (int64, error) {
	var response struct{ ID int64 }
	err := c.post(ctx, schedulePath(name)+"/run", &response)
	return response.ID, err
}

// PauseSchedule stops a schedule from submitting jobs.
func (c *Client) PauseSchedule(ctx context.Context, name string) error {
	return c.post(ctx, schedulePath(name)+"/pause", nil)
}

// ResumeSchedule continues a paused schedule from the current time.
func (c *Client) ResumeSchedule(ctx context.Context, name string) error {
	return c.post(ctx, schedulePath(name)+"/resume", nil)
}

// DeleteSchedule deletes a schedule, but not the jobs that the schedule submitted.
func (c *Client) DeleteSchedule(ctx context.Context, name string) error {
	return c.Do(ctx, http.MethodDelete, schedulePath(name), nil, nil)
}

func schedulePath(name string) string { return "/v1/schedules/" + url.PathEscape(name) }
