package raftq

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	maxWaitConnections = 4
	maxJobsPerPoll     = 1000
	// maxIDListBytes leaves room for the other parameters, because common proxies limit a request line to 8 KiB.
	maxIDListBytes = 7500
	// rotationPeriod is the duration of a poll while other jobs wait for a connection.
	rotationPeriod = 250 * time.Millisecond
	// regroupDelay lets a new poll finish normally, because canceling a poll closes the connection.
	regroupDelay = 20 * time.Millisecond
)

// A jobWaiter waits for all of a client's awaited jobs over a few connections. Each poll takes calls from the front of the
// queue, and returns the unfinished ones to the back.
type jobWaiter struct {
	transport *transport

	mu           sync.Mutex
	queue        []*waitCall
	pollers      int
	polls        []*jobPoll
	isRegrouping bool
}

// A waitCall never joins another call's poll for the same job, whose response could predate a retry of that job.
type waitCall struct {
	id int64
	// needsInfo means that the outcome is not enough for the caller.
	needsInfo bool
	done      chan struct{}

	poll   *jobPoll
	isOver bool
	record *jobRecord
	err    error
}

type jobPoll struct {
	calls     []*waitCall
	isFull    bool
	sentAt    time.Time
	duration  time.Duration
	interrupt context.CancelFunc
}

// wait returns a job once it has finished, has failed or is on hold, or is stuck behind such a job.
func (w *jobWaiter) wait(ctx context.Context, id int64, needsInfo bool) (*jobRecord, error) {
	if id <= 0 {
		return nil, missingJobError(id) // The node would reject the whole poll.
	}
	call := &waitCall{id: id, needsInfo: needsInfo, done: make(chan struct{})}
	w.mu.Lock()
	w.queue = append(w.queue, call)
	w.serveQueue()
	w.mu.Unlock()

	select {
	case <-call.done:
	case <-ctx.Done():
		w.withdraw(call, fmt.Errorf("raftq: cannot wait any longer for job %d: %w", id, ctx.Err()))
	}
	return call.record, call.err
}

func (w *jobWaiter) withdraw(call *waitCall, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	call.finish(nil, err)
	if poll := call.poll; poll != nil && !slices.ContainsFunc(poll.calls, func(other *waitCall) bool { return !other.isOver }) {
		poll.interrupt()
	}
}

func (w *jobWaiter) serveQueue() {
	switch {
	case len(w.queue) == 0 || w.pollers > len(w.polls):
	case w.pollers < maxWaitConnections:
		w.pollers++
		go w.pollQueued()
	case time.Since(w.polls[len(w.polls)-1].sentAt) >= regroupDelay:
		// All polls are waiting for slow jobs, so a delay is unlikely to free a connection.
		w.regroup()
	case !w.isRegrouping:
		w.isRegrouping = true
		time.AfterFunc(regroupDelay, w.regroupAfterDelay)
	}
}

func (w *jobWaiter) regroupAfterDelay() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isRegrouping = false
	w.regroup()
}

// regroup makes room for queued calls by merging the polls that are not full, or else by starting a rotation.
func (w *jobWaiter) regroup() {
	isRotating := slices.ContainsFunc(w.polls, func(poll *jobPoll) bool { return poll.duration == rotationPeriod })
	if len(w.queue) == 0 || len(w.polls) < maxWaitConnections || isRotating {
		return
	}

	partial := slices.DeleteFunc(slices.Clone(w.polls), func(poll *jobPoll) bool { return poll.isFull })
	if len(partial) == 0 {
		partial = w.polls[:1]
	}
	for _, poll := range partial {
		w.requeue(poll)
		poll.interrupt()
	}
}

func (w *jobWaiter) pollQueued() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for calls := w.take(); len(calls) > 0; calls = w.take() {
		w.poll(calls)
	}
	w.pollers--
}

func (w *jobWaiter) take() []*waitCall {
	w.queue = slices.DeleteFunc(w.queue, func(call *waitCall) bool { return call.isOver })
	count, bytes := 0, 0
	for ; count < min(len(w.queue), maxJobsPerPoll) && bytes < maxIDListBytes; count++ {
		bytes += len(strconv.FormatInt(w.queue[count].id, 10)) + len(",")
	}
	calls := slices.Clone(w.queue[:count])
	w.queue = slices.Delete(w.queue, 0, count)
	return calls
}

// poll is called with mu held, and releases mu while the request is in flight.
func (w *jobWaiter) poll(calls []*waitCall) {
	ctx, interrupt := context.WithCancel(context.Background())
	defer interrupt()

	poll := &jobPoll{calls: calls, sentAt: time.Now(), duration: longPollDuration, interrupt: interrupt}
	poll.isFull = len(w.queue) > 0 || len(calls) == maxJobsPerPoll
	w.polls = append(w.polls, poll)
	if len(w.queue) > 0 && len(w.polls) == maxWaitConnections {
		poll.duration = rotationPeriod
	}

	ids := make([]string, len(calls))
	for index, call := range calls {
		call.poll, ids[index] = poll, strconv.FormatInt(call.id, 10)
	}
	fields := outcomeFields
	if slices.ContainsFunc(calls, func(call *waitCall) bool { return call.needsInfo }) {
		fields = jobFields
	}
	w.serveQueue()

	w.mu.Unlock()
	ended, err := w.fetchEnded(ctx, ids, fields, poll.duration)
	w.mu.Lock()

	for _, call := range poll.calls {
		switch record := ended[call.id]; {
		case err != nil && ctx.Err() == nil:
			call.finish(nil, err)
		case record != nil && record.Missing:
			call.finish(nil, missingJobError(call.id))
		case record != nil:
			call.finish(record, nil)
		}
	}

	w.requeue(poll)
	w.polls = slices.DeleteFunc(w.polls, func(other *jobPoll) bool { return other == poll })
}

func (w *jobWaiter) fetchEnded(ctx context.Context, ids []string, fields string, duration time.Duration) (map[int64]*jobRecord, error) {
	slices.Sort(ids)
	path := fmt.Sprintf("/v1/jobs?ids=%s&status=success,error,canceled,buried&wait_ms=%d&fields=",
		strings.Join(slices.Compact(ids), ","), duration.Milliseconds())

	var page struct {
		Jobs  []*jobRecord
		Stuck []struct {
			ID      int64
			Message string
		}
	}
	sentAt := time.Now()
	err := w.transport.do(ctx, request{method: http.MethodGet, path: path + fields, longPoll: duration, persistent: true}, &page)
	if err != nil {
		return nil, err
	}

	for _, job := range page.Stuck {
		page.Jobs = append(page.Jobs, &jobRecord{ID: job.ID, stuck: job.Message})
	}
	if len(page.Jobs) == 0 {
		// A node that is shutting down responds without waiting.
		sleep(ctx, rotationPeriod-time.Since(sentAt))
	}

	ended := make(map[int64]*jobRecord, len(page.Jobs))
	for _, record := range page.Jobs {
		ended[record.ID] = record
	}
	return ended, nil
}

func (w *jobWaiter) requeue(poll *jobPoll) {
	for _, call := range poll.calls {
		if call.poll = nil; !call.isOver {
			w.queue = append(w.queue, call)
		}
	}
	poll.calls = nil
}

func (c *waitCall) finish(record *jobRecord, err error) {
	if !c.isOver {
		c.isOver = true
		c.record = record
		c.err = err
		close(c.done)
	}
}
