package raftq

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// The leader pipelines writes, so a call need not wait for earlier requests. The limit keeps batches large under load.
	maxBatchesInFlight = 8
	maxBatchItems      = 1000
	maxBatchBytes      = 8 << 20
	// maxYields bounds the delay of a call while other calls keep arriving.
	maxYields = 8
	// A yield that takes longer than slowYield has waited for unrelated work, and costs more than a shared sync saves.
	slowYield = 2 * time.Millisecond
	// After a slow yield, the batcher does without yields for this many times as long, which bounds their share of its time.
	yieldBackoff    = 50
	maxYieldBackoff = 10 * time.Second
)

// A batcher merges concurrent calls to one route. It has no timer: an item is sent immediately if fewer than
// maxBatchesInFlight requests are pending, and otherwise joins the next request. Requests can overtake each other, so
// a caller that needs an order waits for one result before it adds the next item.
type batcher struct {
	transport *transport
	// prepare builds the request for a batch. The optional complete function runs once before the callers are woken, with
	// the response or with nil if the request failed. Both functions run while mu is held.
	prepare func(items []*batchItem) (r request, complete func(*batchResponse))

	mu      sync.Mutex
	queue   []*batchItem
	senders int
	// nextYield is the earliest time at which gather yields again.
	nextYield time.Time
}

// A batchItem is one caller's part of a request. The batcher's mutex guards the fields after done.
type batchItem struct {
	body []byte
	// freesSlot marks a lease call that ends a job, so that the same request can claim a replacement.
	freesSlot bool
	// hasSteps marks a record or suspend call, for which every error in the result is final.
	hasSteps bool
	done     chan struct{}

	// alone is set after a request was rejected as a whole, to find the item at fault.
	alone bool
	batch *batch
	// contextErr is set when the caller stops waiting.
	contextErr error
	result     itemResult
	err        error
}

type batch struct {
	items     []*batchItem
	call      *call
	interrupt context.CancelFunc
}

// A batchResponse is the response of POST /v1/jobs, POST /v1/leases or POST /v1/claim.
type batchResponse struct {
	Results  []itemResult `json:"results"`
	Jobs     []grant      `json:"jobs"`
	WaitedMs int64        `json:"waited_ms"`
}

type itemResult struct {
	Error *Error `json:"error"`

	ID      int64         `json:"id"`
	Existed bool          `json:"existed"`
	Differs []string      `json:"differs"`
	Outcome SubmitOutcome `json:"outcome"`

	stopOrder
	LeaseMs int64 `json:"lease_ms"`
	// Steps and Failures belong to the result of a record.
	Steps    *stepPage `json:"steps"`
	Failures int       `json:"failures"`
}

func newBatchItem(body []byte) *batchItem {
	return &batchItem{body: body, done: make(chan struct{})}
}

// do sends one item and waits for its result. The error is about the request: a rejected item is in the result.
func (b *batcher) do(ctx context.Context, item *batchItem) (itemResult, error) {
	if err := ctx.Err(); err != nil {
		return itemResult{}, notApplied(nil, err)
	}
	b.add(item)
	return b.wait(ctx, item)
}

// add queues items together. The caller must wait for each item.
func (b *batcher) add(items ...*batchItem) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queue = append(b.queue, items...)
	b.startSender()
}

func (b *batcher) wait(ctx context.Context, item *batchItem) (itemResult, error) {
	select {
	case <-item.done:
	case <-ctx.Done():
		b.withdraw(item, ctx.Err())
		<-item.done
	}
	return item.result, item.err
}

// withdraw makes an item finish promptly, without failing the other items of its batch.
func (b *batcher) withdraw(item *batchItem, contextErr error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	item.contextErr = contextErr
	switch {
	case item.batch == nil:
		item.finish(itemResult{}, notApplied(b.transport.latestFailure.Load(), contextErr))
	case item.batch.call.mayBeApplied() && item.batch.hasCallers():
		item.finish(itemResult{}, item.batch.call.unknownOutcome(contextErr))
	default:
		// Stopping the request lets the sender tell this caller for certain that the item was not applied.
		item.batch.interrupt()
	}
}

func (b *batcher) startSender() {
	if b.senders < maxBatchesInFlight && len(b.queue) > 0 {
		b.senders++
		go b.sendQueued()
	}
}

func (b *batcher) sendQueued() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for items := b.gather(); len(items) > 0; items = b.gather() {
		b.startSender()
		b.send(items)
	}
	b.senders--
}

// gather lets the ready goroutines run until they add no more items, and then takes a batch. One log entry wakes many
// callers. If the first of them occupied all senders, the others would miss the entry for which the leader is waiting.
func (b *batcher) gather() []*batchItem {
	// In a busy process, yielding would delay a lone call.
	if b.senders == 1 {
		return b.take()
	}

	for yields, queued := 0, 0; yields < maxYields && len(b.queue) > queued; yields++ {
		start := time.Now()
		if start.Before(b.nextYield) {
			break
		}

		queued = len(b.queue)
		b.mu.Unlock()
		runtime.Gosched()
		b.mu.Lock()

		if elapsed := time.Since(start); elapsed > slowYield {
			b.nextYield = start.Add(min(yieldBackoff*elapsed, maxYieldBackoff))
		}
	}
	return b.take()
}

// take removes the items of the next batch from the queue.
func (b *batcher) take() []*batchItem {
	var items []*batchItem
	size := 0
	for len(b.queue) > 0 && len(items) < maxBatchItems {
		item := b.queue[0]
		if item.contextErr == nil {
			size += len(item.body) + len(",")
			if len(items) > 0 && (item.alone || items[0].alone || size > maxBatchBytes-len(`{"jobs":[]}`)) {
				break
			}
			items = append(items, item)
		}
		b.queue[0] = nil
		b.queue = b.queue[1:]
	}
	return items
}

// send is called with mu held, and releases mu while the request is in flight.
func (b *batcher) send(items []*batchItem) {
	r, complete := b.prepare(items)
	current := &batch{items: items, call: b.transport.newCall(r)}
	defer current.call.close()
	for _, item := range items {
		item.batch = current
	}

	for {
		ctx, interrupt := context.WithCancel(context.Background())
		current.interrupt = interrupt
		b.mu.Unlock()
		response, err := current.call.runBatch(ctx, len(items))
		b.mu.Lock()
		interrupted := err != nil && ctx.Err() != nil
		interrupt()

		if interrupted {
			current.finishWithdrawn()
			if current.call.uncertain.Load() && current.hasCallers() {
				continue // Only a retry of the same bytes under the same key is safe.
			}
		}
		if complete != nil {
			complete(response)
		}
		b.settle(current, response, err, interrupted)
		return
	}
}

// settle gives each item its result, or requeues the item if the request certainly had no effect.
func (b *batcher) settle(sent *batch, response *batchResponse, err error, interrupted bool) {
	split := hasCode(err, ErrInvalid, ErrTooLarge, ErrForbidden) && len(sent.items) > 1
	var requeued []*batchItem
	for index, item := range sent.items {
		item.batch = nil
		switch {
		case err == nil:
			item.finish(response.Results[index], nil)
		case !split && !interrupted:
			item.finish(itemResult{}, err)
		case item.contextErr != nil:
			item.finish(itemResult{}, sent.call.interrupted(item.contextErr))
		default:
			item.alone = item.alone || split
			requeued = append(requeued, item)
		}
	}
	b.queue = slices.Insert(b.queue, 0, requeued...)
}

func (b *batch) hasCallers() bool {
	return slices.ContainsFunc(b.items, func(item *batchItem) bool { return item.contextErr == nil })
}

func (b *batch) finishWithdrawn() {
	for _, item := range b.items {
		if item.contextErr != nil {
			item.finish(itemResult{}, b.call.interrupted(item.contextErr))
		}
	}
}

// finish keeps the first outcome, because the caller may already be reading it.
func (i *batchItem) finish(result itemResult, err error) {
	select {
	case <-i.done:
	default:
		i.result, i.err = result, err
		close(i.done)
	}
}

// runBatch runs a call whose response must have one result for each of count items.
func (c *call) runBatch(ctx context.Context, count int) (*batchResponse, error) {
	body, err := c.run(ctx)
	if err != nil {
		return nil, err
	}
	var response batchResponse
	if err := decodeJSON(body, &response); err != nil {
		return nil, c.malformedResponse(err)
	}
	if len(response.Results) != count {
		return nil, c.malformedResponse(fmt.Errorf("expected %d results, got %d", count, len(response.Results)))
	}
	return &response, nil
}

// appendArray appends the items' bodies as a JSON array.
func appendArray(buffer []byte, items []*batchItem) []byte {
	buffer = append(buffer, '[')
	for index, item := range items {
		if index > 0 {
			buffer = append(buffer, ',')
		}
		buffer = append(buffer, item.body...)
	}
	return append(buffer, ']')
}
