package raftq

import (
	"cmp"
	"context"
	"net/http"
	"time"
)

// Only a renewal tells the worker that a long lease has ended early, for example through an eviction.
const maxRenewalInterval = 20 * time.Second

// A lease is the exclusive right to run one job. One goroutine owns a lease, so its calls arrive in order.
type lease struct {
	batcher  *batcher
	id       leaseID
	duration time.Duration
	// renewedAt is a time before the latest successful renewal was sent. The cluster starts counting later, so the lease
	// always expires here first.
	renewedAt time.Time
	// stop is ErrJobCanceled or ErrJobTimedOut once the result of a call has told the job to stop.
	stop error
	// latest is the result of the latest successful call.
	latest itemResult
}

func (l *lease) expiry() time.Time     { return l.renewedAt.Add(l.duration) }
func (l *lease) renewalDue() time.Time { return l.renewedAt.Add(min(l.duration/3, maxRenewalInterval)) }

func (l *lease) newItem(call leaseCall) *batchItem {
	call.Job, call.Lease = l.id.Job, l.id.Lease
	body, _ := encodeJSON(call) // The application's values were encoded earlier.
	item := newBatchItem(body)
	item.hasSteps = call.Action == "record" || call.Action == "suspend"
	return item
}

// send retries an item until the cluster accepts or rejects it, or until ctx is done. The error is ErrLeaseLost if the
// cluster no longer accepts the lease. A rejection of the item's content leaves the lease held but not renewed.
func (l *lease) send(ctx context.Context, item *batchItem) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	sentAt := time.Now()
	l.batcher.add(item)
	return l.await(ctx, item, sentAt)
}

// await is like send, for an item that is already in the batcher.
func (l *lease) await(ctx context.Context, item *batchItem, sentAt time.Time) error {
	result, err := l.batcher.wait(ctx, item)
	for failures := 1; ; failures++ {
		switch err := l.record(sentAt, result, err); {
		case err == nil, isRejection(err):
			return err
		case hasCode(err, errStaleLease, errNotClaimed, ErrNotFound, ErrFinished):
			return ErrLeaseLost
		case ctx.Err() != nil, item.hasSteps && result.Error != nil:
			return err
		case hasCode(err, ErrUnauthorized, ErrForbidden) && time.Now().After(l.expiry()):
			// The cluster is up, so the lease has expired there too, and a new token would come too late.
			return err
		}

		sleep(ctx, backoff(failures))
		// An identical lease call is idempotent, even under a new key.
		result, err = l.batcher.do(ctx, newBatchItem(item.body))
	}
}

// sendAlone sends a call in its own request and within the client's timeout, so that the caller can replace it if it fails.
func (l *lease) sendAlone(ctx context.Context, client *Client, call leaseCall) error {
	call.Job, call.Lease = l.id.Job, l.id.Lease
	var response struct{ Results [1]itemResult }
	err := client.Do(ctx, http.MethodPost, "/v1/leases", map[string]any{"items": []leaseCall{call}}, &response)
	return l.record(l.renewedAt, response.Results[0], err)
}

// record updates the lease from the result of a call, and returns the error of the request or the item.
func (l *lease) record(sentAt time.Time, result itemResult, err error) error {
	if err != nil {
		return err
	}
	if result.Error != nil {
		return result.Error
	}

	l.renewedAt, l.latest = sentAt, result
	if result.LeaseMs > 0 {
		l.duration = fromMillis(result.LeaseMs)
	}
	l.stop = cmp.Or(l.stop, result.cause())
	return nil
}

func isRejection(err error) bool {
	return hasCode(err, ErrInvalid, ErrTooLarge, ErrConflict, ErrAborted)
}
