package raftq

import (
	"context"
	"sync"
	"time"
)

// A slotCounter counts the slots that jobs and pending claims occupy. One goroutine can wait for a free slot, and
// another for all slots.
type slotCounter struct {
	total    int
	released chan struct{}
	idle     chan struct{}

	mu   sync.Mutex
	used int
	// lent counts the used slots that claims can fill again, because their workflows are waiting.
	lent int
	// occupied counts the handlers that may run steps. Unlike used, it never exceeds total.
	occupied int
	// returning has the lenders that wait for a slot, oldest first.
	returning []*jobSlot
}

func newSlotCounter(total int) *slotCounter {
	return &slotCounter{total: total, released: make(chan struct{}, 1), idle: make(chan struct{}, 1)}
}

// acquireFree waits for a free slot, and then takes all free slots up to limit. It returns 0 after ctx is done.
func (s *slotCounter) acquireFree(ctx context.Context, limit int) int {
	for {
		s.mu.Lock()
		// Checking under the mutex keeps a claim from beginning after the shutdown has found the worker idle.
		if ctx.Err() != nil {
			s.mu.Unlock()
			return 0
		}
		free := min(max(s.total+s.lent-s.used, 0), limit)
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
	if s.used == 0 {
		notify(s.idle)
	}
}

func (s *slotCounter) waitUntilIdle(timeout time.Duration) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for !s.isIdle() {
		select {
		case <-s.idle:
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

func (s *slotCounter) lenders() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lent + len(s.returning)
}
