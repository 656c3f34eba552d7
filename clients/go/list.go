package raftq

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

const maxListPageSize = 1000

// A JobFilter selects the jobs that meet all of its conditions. The zero value selects every job that is not archived.
type JobFilter struct {
	Queue string
	// Group selects the current jobs of this group, without those that were replaced or pruned.
	Group string
	// States selects the jobs that are in one of these states.
	States []State
	// Statuses selects the jobs that have one of these statuses.
	Statuses []Status
	// Expression is a condition on any fields, such as `kind = "mail" and attempts > 1`.
	Expression string
	// NewestFirst starts with the newest job instead of the oldest.
	NewestFirst bool
	// Limit stops after this many jobs. Zero means no limit.
	Limit int
}

type jobPage[T any] struct {
	Jobs []T
	Next string
}

// ListJobs returns the matching jobs, with their payloads and results. A long list takes several requests, so it is not a
// snapshot of one moment.
func (c *Client) ListJobs(ctx context.Context, filter JobFilter) ([]*JobInfo, error) {
	query, limit, err := filter.encode()
	if err != nil {
		return nil, err
	}

	query.Set("fields", jobFields)
	var jobs []*JobInfo
	for {
		query.Set("limit", strconv.Itoa(min(limit-len(jobs), maxListPageSize)))
		var page jobPage[jobRecord]
		if err := c.Do(ctx, http.MethodGet, "/v1/jobs?"+query.Encode(), nil, &page); err != nil {
			return nil, err
		}

		for _, record := range page.Jobs {
			jobs = append(jobs, record.toInfo())
		}
		if page.Next == "" || len(jobs) >= limit {
			return jobs, nil
		}
		query.Set("after", page.Next)
	}
}

// CountJobs counts the jobs that [Client.ListJobs] would return, without transferring them.
func (c *Client) CountJobs(ctx context.Context, filter JobFilter) (int, error) {
	query, limit, err := filter.encode()
	if err != nil {
		return 0, err
	}

	// The node returns one job for all jobs with the same status and failure, with their number.
	query.Set("similar", "1")
	query.Set("fields", "id")

	count := 0
	for {
		var page jobPage[struct{ Similar int }]
		if err := c.Do(ctx, http.MethodGet, "/v1/jobs?"+query.Encode(), nil, &page); err != nil {
			return 0, err
		}

		for _, example := range page.Jobs {
			count += example.Similar
		}
		if page.Next == "" || count >= limit {
			return min(count, limit), nil
		}
		query.Set("after", page.Next)
	}
}

func (f JobFilter) encode() (query url.Values, limit int, err error) {
	if f.Limit < 0 {
		return nil, 0, newError(ErrInvalid, "cannot use the filter: Limit is negative; use 0 for no limit")
	}

	query = url.Values{}
	conditions := map[string]string{
		"queue": f.Queue, "group": f.Group, "state": joinList(f.States), "status": joinList(f.Statuses), "filter": f.Expression,
	}
	for name, value := range conditions {
		if value != "" {
			query.Set(name, value)
		}
	}
	if f.Group != "" {
		query.Set("members", "current")
	}
	if f.NewestFirst {
		query.Set("order", "newest")
	}
	return query, cmp.Or(f.Limit, math.MaxInt), nil
}

func joinList[T ~string](values []T) string {
	texts := make([]string, len(values))
	for index, value := range values {
		texts[index] = string(value)
	}
	return strings.Join(texts, ",")
}
