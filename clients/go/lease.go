package raftq

import (
	"context"
	"net/http"
	"time"
)

// A lease is the exclusive right to run one job. One goroutine owns a lease, so its calls arrive in order.
type lease struct {
	batcher  *batcher
	job      int64
	number   int64
	duration time.Duration
	// renewedAt is a time before the latest successful renewal was sent. The cluster starts counting later, so the lease
	// always expires here first.
	renewedAt time.Time
	// canceled is set once the cluster reports that a user canceled the job.
	canceled bool
}

func (l *lease) expiry() time.Time     { return l.renewedAt.Add(l.duration) }
func (l *lease) renewalDue() time.Time { return l.renewedAt.Add(l.duration / 3) }

func (l *lease) newItem(call leaseCall) *batchItem {
	call.Job, call.Lease = l.job, l.number
	body, _ := encodeJSON(call) // The application's values were encoded earlier.
	return newBatchItem(body)
}

// send retries an item until the cluster accepts or rejects it. The error is ErrLeaseLost if the job is no longer ours or
// ctx is done. Any other error is a rejection of the item's content, which leaves the lease held but not renewed.
func (l *lease) send(ctx context.Context, item *batchItem) error {
	sentAt := time.Now()
	for failures := 1; ctx.Err() == nil; failures++ {
		result, err := l.batcher.do(ctx, item)
		switch err := l.record(sentAt, result, err); {
		case err == nil, isRejection(err):
			return err
		case hasCode(err, errStaleLease, errNotClaimed, ErrNotFound, ErrFinished):
			return ErrLeaseLost
		}
		// An identical lease call is idempotent, even under a new key.
		item = newBatchItem(item.body)
		sleep(ctx, backoff(failures))
	}
	return ErrLeaseLost
}

// sendWhileValid is like send, but gives up when the lease expires.
func (l *lease) sendWhileValid(ctx context.Context, item *batchItem) error {
	ctx, cancel := context.WithDeadline(ctx, l.expiry())
	defer cancel()
	return l.send(ctx, item)
}

// sendAlone sends a call that a cluster at an older feature level rejects together with the rest of its request. The call
// uses at most half of the remaining lease, which leaves time for an alternative.
func (l *lease) sendAlone(ctx context.Context, client *Client, call leaseCall) error {
	ctx, cancel := context.WithTimeout(ctx, time.Until(l.expiry())/2)
	defer cancel()
	call.Job, call.Lease = l.job, l.number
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
	l.renewedAt = sentAt
	if result.LeaseMs > 0 {
		l.duration = fromMillis(result.LeaseMs)
	}
	l.canceled = l.canceled || result.Cancel != "" && result.Cancel != "none"
	return nil
}

func isRejection(err error) bool {
	return hasCode(err, ErrInvalid, ErrTooLarge, ErrConflict, ErrAborted)
}
