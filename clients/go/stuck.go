package raftq

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// defaultJobGracePeriod is the cluster's grace period for a job without its own.
	defaultJobGracePeriod = 5 * time.Second
	// stuckAfterGrace is how long a handler can outlast its grace period before it counts as stuck.
	stuckAfterGrace = 5 * time.Second
)

// stuckHandlers lists the attempts whose handlers were told to stop but keep their slots.
type stuckHandlers struct {
	slots   int
	changed chan struct{}

	mu sync.Mutex
	// attempts is ordered from the oldest to the newest.
	attempts []*attempt
	// fullSince is zero unless the handlers occupy all slots.
	fullSince time.Time
}

// A stuckReport is the value of metadata.stuck_handlers in the registration.
type stuckReport struct {
	Slots int   `json:"slots"`
	Job   int64 `json:"job"`
}

// watchHandler reports the handler if it keeps running long after ctx has ended. The caller must call the returned function
// when the handler has returned.
func (a *attempt) watchHandler(ctx context.Context) (onReturn func()) {
	returned := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		// A shutdown has its own deadline and warning.
		if context.Cause(ctx) != ErrWorkerStopped {
			a.reportIfStuck(returned)
		}
	})
	return func() {
		stop()
		close(returned)
	}
}

func (a *attempt) reportIfStuck(returned <-chan struct{}) {
	timer := time.NewTimer(cmp.Or(a.gracePeriod, defaultJobGracePeriod) + stuckAfterGrace)
	defer timer.Stop()
	select {
	case <-returned:
		return
	case <-timer.C:
	}

	a.session.logger.Error("raftq: cannot stop the job's handler, so its slot takes no jobs until it returns; pass its context to every call that can hang",
		"job", a.lease.id.Job, "kind", a.task.Kind)
	if !a.slot.isHeld() {
		return // A workflow that has lent its slot keeps no other job from running.
	}

	a.session.stuck.add(a)
	<-returned
	a.session.stuck.remove(a)
}

func (s *stuckHandlers) add(a *attempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attempts = append(s.attempts, a)
	if len(s.attempts) == s.slots {
		s.fullSince = time.Now()
	}
	notify(s.changed)
}

func (s *stuckHandlers) remove(a *attempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attempts = slices.DeleteFunc(s.attempts, func(other *attempt) bool { return other == a })
	s.fullSince = time.Time{}
	notify(s.changed)
}

// report returns nil if no handler is stuck.
func (s *stuckHandlers) report() *stuckReport {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.attempts) == 0 {
		return nil
	}
	return &stuckReport{Slots: len(s.attempts), Job: s.attempts[0].lease.id.Job}
}

// exitDue returns a channel that receives once all slots have been stuck for delay, unless the list changes first. The channel
// is nil if a slot is left or delay is not positive.
func (s *stuckHandlers) exitDue(delay time.Duration) <-chan time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if delay <= 0 || s.fullSince.IsZero() {
		return nil
	}
	return time.After(time.Until(s.fullSince.Add(delay)))
}
