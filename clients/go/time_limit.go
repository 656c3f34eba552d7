package raftq

import (
	"context"
	"sync"
	"time"
)

// A timeLimitContext ends with the cause ErrJobTimedOut at a deadline that can move. A job's time limit restarts whenever a
// wait opens or ends, and the contexts of the standard library have fixed deadlines.
type timeLimitContext struct {
	// Context holds the cause.
	context.Context
	cancel context.CancelCauseFunc
	limit  time.Duration
	// done differs from the inner channel, so that derived contexts take their error from Err.
	done  chan struct{}
	timer *time.Timer

	mu       sync.Mutex
	deadline time.Time
}

// newTimeLimitContext calls onExpiry when the limit is reached. The caller must call close.
func newTimeLimitContext(parent context.Context, limit time.Duration, onExpiry func()) *timeLimitContext {
	c := &timeLimitContext{limit: limit, done: make(chan struct{}), deadline: time.Now().Add(limit)}
	c.Context, c.cancel = context.WithCancelCause(parent)
	context.AfterFunc(c.Context, func() { close(c.done) })
	c.timer = time.AfterFunc(limit, func() {
		c.cancel(ErrJobTimedOut)
		onExpiry()
	})
	return c
}

func (c *timeLimitContext) Deadline() (time.Time, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.deadline, true
}

func (c *timeLimitContext) Done() <-chan struct{} { return c.done }

func (c *timeLimitContext) Err() error {
	select {
	case <-c.done:
	default:
		return nil
	}
	if context.Cause(c.Context) == ErrJobTimedOut {
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}

// restart does nothing if the job has no limit, which is a nil context, or if the deadline has passed.
func (c *timeLimitContext) restart() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Before(c.deadline) && c.timer.Stop() {
		c.deadline = now.Add(c.limit)
		c.timer.Reset(c.limit)
	}
}

func (c *timeLimitContext) close() {
	c.timer.Stop()
	c.cancel(nil)
}
