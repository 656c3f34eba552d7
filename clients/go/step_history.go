package raftq

import (
	"cmp"
	"container/list"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"
)

// bytesPerEntry approximates the memory of a step or a child, apart from its texts.
const bytesPerEntry = 256

// A history mirrors the steps that the cluster has for one job. One attempt owns it at a time.
type history struct {
	steps map[string]*storedStep
	// version is empty until the job has steps.
	version string
	bytes   int
	// jobID is set while the history is cached.
	jobID int64
}

// historyChanges is the content of all pages of one read.
type historyChanges struct {
	// steps is sorted by the order of the outcomes.
	steps   []*storedStep
	version string
	isReset bool
}

// A historyCache keeps the histories of the jobs that are likely to return to this worker.
type historyCache struct {
	maxBytes int

	mu    sync.Mutex
	bytes int
	// recent holds a *history for each job, with the least recently used at the back.
	recent list.List
	byJob  map[int64]*list.Element
}

func newHistory() *history { return &history{steps: map[string]*storedStep{}} }

func (h *history) apply(changes historyChanges) {
	if changes.isReset {
		*h = *newHistory()
	}
	for _, stored := range changes.steps {
		if previous := h.steps[stored.Name]; previous != nil {
			h.bytes -= previous.size()
			delete(h.steps, stored.Name)
		}
		if stored.Status != stepCanceled && stored.Status != stepReopened {
			h.bytes += stored.size()
			h.steps[stored.Name] = stored
		}
	}
	h.version = changes.version
}

func (s *storedStep) size() int {
	bytes := bytesPerEntry + len(s.Name) + len(s.Result) + len(s.Error) + len(s.Data)
	for _, child := range s.results {
		bytes += bytesPerEntry + len(child.value) + len(child.Message) + len(child.Summary)
	}
	return bytes
}

// take removes a job's history from the cache, and returns nil if there is none.
func (c *historyCache) take(jobID int64) *history {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.remove(jobID)
}

func (c *historyCache) put(jobID int64, h *history) {
	if h.version == "" || h.bytes > c.maxBytes {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(jobID)
	h.jobID, c.byJob[jobID] = jobID, c.recent.PushFront(h)
	c.bytes += bytesPerEntry + h.bytes

	for c.bytes > c.maxBytes && c.recent.Len() > 0 {
		c.remove(c.recent.Back().Value.(*history).jobID)
	}
}

func (c *historyCache) remove(jobID int64) *history {
	element := c.byJob[jobID]
	if element == nil {
		return nil
	}
	delete(c.byJob, jobID)
	h := c.recent.Remove(element).(*history)
	c.bytes -= bytesPerEntry + h.bytes
	return h
}

// loadHistory completes the page of the grant, or brings the cached history up to date.
func (a *attempt) loadHistory(ctx context.Context) (*history, error) {
	h, page := a.session.histories.take(a.task.JobID), a.firstSteps
	if page == nil {
		return newHistory(), nil
	}

	var err error
	if h == nil || page.Next == "" {
		h = newHistory()
	} else if page, err = a.readPage(ctx, a.replayQuery(h.version), 0); err != nil {
		return nil, err
	}

	changes, err := a.readChanges(ctx, h.version, page)
	if err != nil {
		return nil, err
	}
	h.apply(changes)
	return h, nil
}

// readChanges reads the pages that follow the first page of the changes after a version.
func (a *attempt) readChanges(ctx context.Context, since string, page *stepPage) (historyChanges, error) {
	var changes historyChanges
	byName := map[string]*storedStep{}
	for {
		changes.isReset = changes.isReset || page.Reset
		changes.steps = append(changes.steps, page.Steps...)
		for _, stored := range page.Steps {
			byName[stored.Name] = stored
		}
		// A step comes before its children, which are sorted by their index.
		for _, child := range page.Children {
			if stored := byName[child.Step]; stored != nil {
				stored.results = append(stored.results, child.toResult())
			}
		}

		if page.Next == "" {
			break
		}
		query := a.replayQuery(since)
		query.Set("after", page.Next)
		var err error
		if page, err = a.readPage(ctx, query, 0); err != nil {
			return changes, err
		}
	}

	for _, stored := range changes.steps {
		if stored.Status == stepSuccess && len(stored.results) != stored.Children {
			return changes, newError(ErrUnexpectedResponse, "step %q has %d of %d children", stored.Name, len(stored.results), stored.Children)
		}
	}

	slices.SortStableFunc(changes.steps, func(a, b *storedStep) int { return cmp.Compare(a.Order, b.Order) })
	changes.version = page.Version
	return changes, nil
}

func (a *attempt) replayQuery(since string) url.Values {
	query := url.Values{"lease": {strconv.FormatInt(a.task.Lease, 10)}}
	if since != "" {
		query.Set("since", since)
	}
	return query
}

// readPage waits for a change if wait is positive.
func (a *attempt) readPage(ctx context.Context, query url.Values, wait time.Duration) (*stepPage, error) {
	if wait > 0 {
		query.Set("wait_ms", strconv.FormatInt(toMillis(wait), 10))
	}
	path := fmt.Sprintf("/v1/jobs/%d/replay?%s", a.task.JobID, query.Encode())
	var page stepPage
	err := a.session.client.transport.do(ctx, request{method: http.MethodGet, path: path, longPoll: wait, persistent: true}, &page)
	return &page, err
}
