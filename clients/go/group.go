package raftq

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"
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
	start := request{method: http.MethodPost, path: groupPath(group) + "/batches", body: []byte("{}"), parentJob: runningJob(ctx)}
	return c.transport.do(ctx, start, nil)
}

// WaitGroup blocks until a group has settled. Only ctx limits the wait, which continues through failovers and outages.
func (c *Client) WaitGroup(ctx context.Context, name string) (*GroupInfo, error) {
	path := fmt.Sprintf("%s?wait_ms=%d", groupPath(name), longPollDuration.Milliseconds())
	poll := request{method: http.MethodGet, path: path, longPoll: longPollDuration, persistent: true, parentJob: runningJob(ctx)}
	for {
		var record groupRecord
		if err := c.transport.do(ctx, poll, &record); err != nil {
			if ctx.Err() != nil {
				return nil, fmt.Errorf("raftq: cannot wait any longer for group %q: %w", name, ctx.Err())
			}
			return nil, err
		}
		if record.Settled {
			return record.toInfo(), nil
		}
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
