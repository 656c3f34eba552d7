package raftq

import (
	"context"
	"sync"
	"time"
)

// A slotCounter counts the slots that jobs and pending claims occupy. Only one goroutine can wait at a time.
type slotCounter struct {
	total    int
	released chan struct{}

	mu   sync.Mutex
	used int
}

func newSlotCounter(total int) *slotCounter {
	return &slotCounter{total: total, released: make(chan struct{}, 1)}
}

// acquireFree waits for a free slot, and then takes all free slots up to limit. It returns 0 after ctx is done.
func (s *slotCounter) acquireFree(ctx context.Context, limit int) int {
	for ctx.Err() == nil {
		s.mu.Lock()
		free := min(max(s.total-s.used, 0), limit)
		s.used += free
		s.mu.Unlock()
		if free > 0 {
			return free
		}
		select {
		case <-s.released:
		case <-ctx.Done():
		}
	}
	return 0
}

// acquireInAdvance takes slots that finishing jobs are about to release, so that no other claim can take them.
func (s *slotCounter) acquireInAdvance(count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used += count
}

func (s *slotCounter) release(count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= count
	notify(s.released)
}

func (s *slotCounter) waitUntilIdle(timeout time.Duration) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for !s.isIdle() {
		select {
		case <-s.released:
		case <-timer.C:
			return
		}
	}
}

func (s *slotCounter) isIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used == 0
}
