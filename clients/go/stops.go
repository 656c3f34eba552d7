package raftq

import (
	"context"
	"fmt"
	"net/http"
	"sync"
)

// A stopOrder is the part of a stop request or a lease call's result that tells a job to stop.
type stopOrder struct {
	Stop string `json:"stop"`
}

// cause returns the cause for the handler's context, or nil if the job can continue.
func (o stopOrder) cause() error {
	switch o.Stop {
	case "timeout":
		return ErrJobTimedOut
	case "canceled":
		return ErrJobCanceled
	}
	return nil
}

type leaseID struct{ Job, Lease int64 }

type stopList struct {
	Version uint64
	Stops   []struct {
		leaseID
		stopOrder
	}
}

// An attemptSet holds the attempts whose handlers have not returned, and passes the cluster's stop requests on to them.
type attemptSet struct {
	mu       sync.Mutex
	attempts map[leaseID]*attempt
	// orders is the latest list of stop requests. A request can arrive before the grant of its lease.
	orders map[leaseID]stopOrder
}

func newAttemptSet() *attemptSet { return &attemptSet{attempts: map[leaseID]*attempt{}} }

func (s *attemptSet) add(a *attempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attempts[a.lease.id] = a
	a.applyStop(s.orders[a.lease.id])
}

func (s *attemptSet) remove(a *attempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.attempts, a.lease.id)
}

func (s *attemptSet) isEmpty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.attempts) == 0
}

func (s *attemptSet) list() []*attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	var attempts []*attempt
	for _, a := range s.attempts {
		attempts = append(attempts, a)
	}
	return attempts
}

func (s *attemptSet) applyStops(list stopList) {
	s.mu.Lock()
	defer s.mu.Unlock()
	orders := make(map[leaseID]stopOrder, len(list.Stops))
	for _, entry := range list.Stops {
		orders[entry.leaseID] = entry.stopOrder
		if a := s.attempts[entry.leaseID]; a != nil && s.orders[entry.leaseID] != entry.stopOrder {
			a.applyStop(entry.stopOrder)
		}
	}
	s.orders = orders
}

// watchStops long polls for stop requests whenever the worker holds a job, until ctx is done. Renewals report the same
// requests later, so errors are only logged.
func (s *session) watchStops(ctx context.Context) {
	var version uint64
	failing := false
	for ctx.Err() == nil {
		if s.active.isEmpty() {
			select {
			case <-s.wakeStopWatcher:
			case <-ctx.Done():
			}
			continue
		}

		path := fmt.Sprintf("%s/stops?since=%d&wait_ms=%d", s.workerPath(), version, longPollDuration.Milliseconds())
		poll := request{method: http.MethodGet, path: path, longPoll: longPollDuration, persistent: true, contact: s.contact}
		var list stopList
		if err := s.client.transport.do(ctx, poll, &list); err != nil {
			if !failing && ctx.Err() == nil {
				s.logger.Warn("raftq: cannot watch for cancellations; retrying", "error", err)
			}
			failing = true
			sleep(ctx, errorPause)
			continue
		}

		version, failing = list.Version, false
		s.active.applyStops(list)
	}
}
