package raftq_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"raftq.invalid/raftq"
)

// A batchTest holds each submission request until the test responds. All senders start out busy, so that the test's calls
// are queued.
type batchTest struct {
	environment
	requests chan heldRequest
	blocker  heldRequest
}

type heldRequest struct {
	sentRequest
	// response takes nil to pass the request on to the cluster.
	response chan *http.Response
}

func newBatchTest(t *testing.T) *batchTest {
	b := &batchTest{requests: make(chan heldRequest)}
	b.environment = intercepted(t, func(r sentRequest) *http.Response {
		// Ignoring the request's context keeps a slow machine from causing extra tries.
		held := heldRequest{r, make(chan *http.Response, 1)}
		select {
		case b.requests <- held:
		case <-b.ctx.Done():
		}
		select {
		case response := <-held.response:
			if response == nil {
				return b.forward(r.WithContext(b.ctx))
			}
			return response
		case <-b.ctx.Done():
			return reject("drained")
		}
	})
	for range raftq.MaxBatchesInFlight {
		inBackground(func() error {
			_, err := b.client.Submit(b.ctx, raftq.Spec{Kind: "blocker"})
			return err
		})
		b.blocker = b.next()
	}
	return b
}

func (b *batchTest) next() heldRequest { return receive(b.T, b.requests) }

// enqueue starts a submission, and returns once the submission waits in the batcher.
func (b *batchTest) enqueue(ctx context.Context, spec raftq.Spec) <-chan raftq.SubmitResult {
	before := b.client.QueuedSubmissions()
	result := inBackground(func() raftq.SubmitResult {
		result, err := b.client.Submit(ctx, spec)
		result.Err = err
		return result
	})
	eventually(b.T, func() bool { return b.client.QueuedSubmissions() > before })
	return result
}

// flush frees one sender, and returns the request that the sender makes from the queue.
func (b *batchTest) flush() heldRequest {
	b.blocker.response <- nil
	return b.next()
}

func TestSubmit_ConcurrentCalls_ShareARequestWithOwnResults(t *testing.T) {
	b := newBatchTest(t)
	var results []<-chan raftq.SubmitResult
	for index := range 10 {
		results = append(results, b.enqueue(b.ctx, echo.Spec(fmt.Sprint(index))))
	}
	invalid := b.enqueue(b.ctx, raftq.Spec{})
	b.flush().response <- nil

	assertIs(t, receive(t, invalid).Err, raftq.ErrInvalid)
	jobs := b.jobs("echo")
	assertEqual(t, len(jobs), len(results))
	for index, job := range jobs {
		assertEqual(t, job.ID, receive(t, results[index]).ID)
		assertEqual(t, string(job.Args), fmt.Sprintf(`"%d"`, index))
	}
}

func TestSubmit_OrderDependentCall_BypassesTheQueue(t *testing.T) {
	b := newBatchTest(t)
	b.enqueue(b.ctx, echo.Spec("queued"))

	for _, option := range []raftq.Option{
		raftq.IdempotencyKey("own"), raftq.After(-1), raftq.AfterGroup("g", raftq.AnyOutcome), raftq.AfterLabel("l"),
		raftq.Label("l"), raftq.OnConflict(raftq.ConflictReplace),
		raftq.Field("depends", []any{}),
	} {
		result := inBackground(func() error {
			_, err := echo.Submit(b.ctx, b.client, "alone", option)
			return err
		})
		request := b.next()
		assertEqual(t, strings.Count(request.body, `"kind"`), 1)
		request.response <- reject("drained")
		assertIs(t, receive(t, result), raftq.ErrDrained)
	}
}

func TestSubmit_MergedRequestRejected_FailsOnlyTheJobAtFault(t *testing.T) {
	b := newBatchTest(t)
	bad, good := b.enqueue(b.ctx, echo.Spec("bad")), b.enqueue(b.ctx, echo.Spec("good"))
	merged := b.flush()
	merged.response <- reject("invalid")
	b.next().response <- reject("invalid")
	alone := b.next()
	alone.response <- nil

	assertIs(t, receive(t, bad).Err, raftq.ErrInvalid)
	assertIs(t, receive(t, good).Err, nil)
	assertEqual(t, alone.key() == merged.key(), false)
}

func TestSubmit_CanceledWhileQueued_IsNeverSent(t *testing.T) {
	b := newBatchTest(t)
	ctx, cancel := context.WithCancel(b.ctx)
	canceled := b.enqueue(ctx, echo.Spec("canceled"))
	b.enqueue(b.ctx, echo.Spec("kept"))
	cancel()
	assertEqual(t, receive(t, canceled).Err, context.Canceled)
	assertEqual(t, b.flush().body, `{"jobs":[{"args":"kept","kind":"echo"}]}`)
}

func TestSubmit_CanceledAfterUncertainTry_LeavesTheBatchUnchanged(t *testing.T) {
	b := newBatchTest(t)
	ctx, cancel := context.WithCancel(b.ctx)
	canceled, kept := b.enqueue(ctx, echo.Spec("canceled")), b.enqueue(b.ctx, echo.Spec("kept"))
	first := b.flush()
	first.response <- reject("outcome_unknown")
	second := b.next()
	b.enqueue(b.ctx, echo.Spec("later"))
	cancel()
	assertIs(t, receive(t, canceled).Err, raftq.ErrOutcomeUnknown, context.Canceled)
	second.response <- nil

	assertIs(t, receive(t, kept).Err, nil)
	assertEqual(t, []string{second.key(), second.body}, []string{first.key(), first.body})
}

func TestSubmit_CanceledAfterRejectedTry_IsNeverApplied(t *testing.T) {
	b := newBatchTest(t)
	ctx, cancel := context.WithCancel(b.ctx)
	canceled, kept := b.enqueue(ctx, echo.Spec("canceled")), b.enqueue(b.ctx, echo.Spec("kept"))
	request := b.flush()
	cancel()
	for strings.Contains(request.body, "canceled") {
		request.response <- reject("no_leader")
		request = b.next()
	}
	request.response <- nil

	assertEqual(t, receive(t, canceled).Err, context.Canceled)
	assertIs(t, receive(t, kept).Err, nil)
	assertEqual(t, len(b.jobs("echo")), 1)
}

func TestSubmit_QueueExceedsByteLimit_StartsANewBatch(t *testing.T) {
	b := newBatchTest(t)
	for range 3 {
		b.enqueue(b.ctx, echo.Spec(strings.Repeat("x", 3<<20)))
	}
	assertEqual(t, strings.Count(b.flush().body, `"kind"`), 2)
	assertEqual(t, b.client.QueuedSubmissions(), 1)
}
