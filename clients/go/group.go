package raftq

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	// blockedPollDelay applies while all members wait for other jobs, because a long poll returns immediately in that state.
	blockedPollDelay = 500 * time.Millisecond
	// The IDs of a page must fit in a request line of 8 KiB.
	blockedPageSize = 400
)

// GroupInfo is a snapshot of the progress of a [Group].
type GroupInfo struct {
	Name   string
	Total  int64
	Counts GroupCounts
	// Progress is the share of the members that have succeeded, failed or were canceled, from 0 to 1.
	Progress float64
	// Remaining is the estimated time until the group settles, or zero without an estimate.
	Remaining time.Duration
	// A time is zero if the event has not happened.
	StartedAt, LastFinishedAt time.Time
	// Outcome is empty until the group ends. It is then [StatusError] if a member failed, otherwise [StatusCanceled] if a
	// member was canceled, and otherwise [StatusSuccess].
	Outcome Status
	// Settled means that no member is ready, delayed or running.
	Settled bool
}

// GroupCounts counts the members of a group by status.
type GroupCounts struct {
	Waiting   int64 `json:"waiting"`
	Running   int64 `json:"running"`
	Succeeded int64 `json:"succeeded"`
	Failed    int64 `json:"failed"`
	OnHold    int64 `json:"on_hold"`
	Canceled  int64 `json:"canceled"`
}

// GroupInfo returns the progress of a group. An unknown group fails with [ErrNotFound].
func (c *Client) GroupInfo(ctx context.Context, name string) (*GroupInfo, error) {
	var record groupRecord
	if err := c.Do(ctx, http.MethodGet, groupPath(name), nil, &record); err != nil {
		return nil, err
	}
	return record.toInfo(), nil
}

// StartBatch starts a new, empty batch, so that a job can depend on a group that may get no members. The previous batch
// keeps its jobs and callbacks.
func (c *Client) StartBatch(ctx context.Context, group string) error {
	job, release := holdRunningJob(ctx)
	defer release()
	start := request{method: http.MethodPost, path: groupPath(group) + "/batches", body: []byte("{}"), parentJob: job}
	return c.transport.do(ctx, start, nil)
}

// WaitGroup blocks until no member can run without a user's action. Only ctx limits the wait, which continues through
// failovers and outages.
func (c *Client) WaitGroup(ctx context.Context, name string) (*GroupInfo, error) {
	info, err := c.waitGroup(ctx, name)
	if err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("raftq: cannot wait any longer for group %q: %w", name, ctx.Err())
	}
	return info, err
}

func (c *Client) waitGroup(ctx context.Context, name string) (*GroupInfo, error) {
	path := fmt.Sprintf("%s?wait_ms=%d", groupPath(name), longPollDuration.Milliseconds())
	poll := request{method: http.MethodGet, path: path, longPoll: longPollDuration, persistent: true, parentJob: runningJob(ctx)}
	isStuck := false
	for {
		var record groupRecord
		err := c.transport.do(ctx, poll, &record)
		if err != nil {
			return nil, err
		}
		if !record.Settled {
			isStuck = false
			continue
		}
		if record.Counts.Waiting == 0 || isStuck {
			return record.toInfo(), nil
		}

		// A group also settles while its members wait for a job outside the group.
		if isStuck, err = c.areBlockedMembersStuck(ctx, name); err != nil {
			return nil, err
		}
		if !isStuck {
			sleep(ctx, blockedPollDelay)
		}
	}
}

func (c *Client) areBlockedMembersStuck(ctx context.Context, name string) (bool, error) {
	list := func(query string, page any) error {
		read := request{method: http.MethodGet, path: "/v1/jobs?fields=id&" + query, persistent: true, parentJob: runningJob(ctx)}
		return c.transport.do(ctx, read, page)
	}

	query := url.Values{"group": {name}, "members": {"batch"}, "status": {"blocked"}, "limit": {strconv.Itoa(blockedPageSize)}}
	for {
		var page jobPage[struct{ ID int64 }]
		if err := list(query.Encode(), &page); err != nil {
			return false, err
		}

		if len(page.Jobs) > 0 {
			ids := make([]string, len(page.Jobs))
			for index, job := range page.Jobs {
				ids[index] = strconv.FormatInt(job.ID, 10)
			}
			var ended struct{ Stuck []struct{} }
			err := list("status=success,error,canceled,buried&wait_ms=0&ids="+strings.Join(ids, ","), &ended)
			if err != nil || len(ended.Stuck) < len(ids) {
				return false, err
			}
		}
		if page.Next == "" {
			return true, nil
		}
		query.Set("after", page.Next)
	}
}

// A groupRecord is a group in the format of the HTTP API.
type groupRecord struct {
	Name           string
	Total          int64
	Counts         GroupCounts
	Progress       float64
	Outcome        Status
	Settled        bool
	EtaMs          int64 `json:"eta_ms"`
	StartedAt      int64 `json:"started_at"`
	LastFinishedAt int64 `json:"last_finished_at"`
}

func (r *groupRecord) toInfo() *GroupInfo {
	return &GroupInfo{
		Name: r.Name, Total: r.Total, Counts: r.Counts, Progress: r.Progress, Outcome: r.Outcome, Settled: r.Settled,
		Remaining: fromMillis(r.EtaMs), StartedAt: fromTimestamp(r.StartedAt), LastFinishedAt: fromTimestamp(r.LastFinishedAt),
	}
}

func groupPath(name string) string { return "/v1/groups/" + url.PathEscape(name) }
