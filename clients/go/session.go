package raftq

import (
	"container/list"
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	registrationTTL = time.Minute
	// Cleanup is optional, so an outage must not delay a shutdown for long.
	cleanupTimeout = 2 * time.Second
)

// A session is one call of Worker.Run.
//
// One goroutine long polls for the free slots, and another for stop requests. Each claimed job gets an attempt, whose
// goroutine holds the lease and starts the handler in another goroutine. All attempts send their lease calls through one
// batcher. Under load, the request that finishes jobs also claims their replacements, so each batch of jobs costs one round
// trip.
type session struct {
	client    *Client
	config    WorkerConfig
	logger    *slog.Logger
	handlers  map[string]HandlerFunc
	claim     claimRequest
	slots     *slotCounter
	leases    *batcher
	active    *attemptSet
	histories *historyCache
	contact   *contactMonitor
	stuck     *stuckHandlers
	// patienceByJob has a time.Duration for the ID of each job that this worker has suspended prematurely.
	patienceByJob sync.Map
	// isWaitingForJobs means that the worker has a free slot.
	isWaitingForJobs atomic.Bool
	wakeStopWatcher  chan struct{}
	// registrationIsDue asks for a registration, because the stuck handlers have changed.
	registrationIsDue chan struct{}

	// A shutdown cancels these contexts in order. They stop claims, signal handlers, abandon handlers, and abandon lease calls.
	claiming, handling, supervising, reporting context.Context
}

func newSession(client *Client, config WorkerConfig, handlers map[string]HandlerFunc) *session {
	s := &session{
		client: client, config: config, handlers: handlers, logger: client.transport.logger.With("worker", config.ID),
		claim: newClaimRequest(config, handlers), slots: newSlotCounter(config.Slots), active: newAttemptSet(),
		wakeStopWatcher: make(chan struct{}, 1), registrationIsDue: make(chan struct{}, 1),
		histories: &historyCache{maxBytes: config.HistoryCacheBytes, byJob: map[int64]*list.Element{}},
	}
	s.contact = &contactMonitor{logger: s.logger, timeout: config.ContactTimeout}
	s.stuck = &stuckHandlers{slots: config.Slots, changed: s.registrationIsDue}
	s.leases = &batcher{transport: client.transport, prepare: s.prepareLeaseCalls}
	return s
}

func (s *session) run(ctx context.Context) error {
	s.client.transport.resolveNodes(s.client.transport.router.configured)
	detached := context.WithoutCancel(ctx)
	claiming, stopClaiming := context.WithCancel(ctx)
	handling, signalHandlers := context.WithCancelCause(detached)
	supervising, abandonHandlers := context.WithCancel(detached)
	reporting, abandonReports := context.WithCancel(detached)
	s.claiming = claiming
	s.handling = handling
	s.supervising = supervising
	s.reporting = reporting

	var claimErr error
	var background sync.WaitGroup
	startTask(&background, func() { s.stayRegistered(reporting) })
	startTask(&background, func() { s.watchStops(supervising) })
	startTask(&background, func() {
		defer stopClaiming()
		claimErr = s.claimJobs()
	})

	// The worker stops in stages. Reporting ends last, so that the outcomes of late handlers still reach the cluster.
	<-claiming.Done()
	s.slots.waitUntilIdle(s.config.GracePeriod)
	signalHandlers(ErrWorkerStopped)
	s.awaitSignaledHandlers()
	abandonHandlers()
	s.slots.waitUntilIdle(s.client.transport.timeout)
	abandonReports()
	background.Wait()
	return claimErr
}

// startTask runs task in a goroutine that group waits for.
func startTask(group *sync.WaitGroup, task func()) {
	group.Add(1)
	go func() {
		defer group.Done()
		task()
	}()
}

// awaitSignaledHandlers waits for the stop timeout, and longer for each job that has a longer grace period.
func (s *session) awaitSignaledHandlers() {
	signaledAt := time.Now()
	s.slots.waitUntilIdle(s.config.StopTimeout)
	for _, a := range s.active.list() {
		timer := time.NewTimer(time.Until(signaledAt.Add(a.gracePeriod)))
		select {
		case <-a.executed:
		case <-timer.C:
		}
		timer.Stop()
	}
}

func (s *session) workerPath() string { return "/v1/workers/" + url.PathEscape(s.config.ID) }

// stayRegistered lists the worker in `raftq worker list` until ctx is done. Claims work without a registration, so errors are
// only logged. It also ends the process of a stuck worker, so that no registration can follow the removal.
func (s *session) stayRegistered(ctx context.Context) {
	path := s.workerPath()
	registration := map[string]any{
		"kind": "go", "host": s.claim.Worker.Host, "pid": s.claim.Worker.PID, "instance": randomHex(16), "slots": s.config.Slots,
		"queues": s.claim.Queues, "kinds": s.claim.Kinds, "ttl_ms": registrationTTL.Milliseconds(),
	}
	for ctx.Err() == nil {
		delete(registration, "metadata")
		if report := s.stuck.report(); report != nil {
			registration["metadata"] = map[string]any{"stuck_handlers": report}
		}

		if err := s.client.Do(ctx, http.MethodPut, path, registration, nil); err != nil && ctx.Err() == nil {
			s.logger.Warn("raftq: cannot register the worker", "error", err)
		}
		select {
		case <-time.After(registrationTTL / 3):
		case <-s.registrationIsDue:
		case <-s.stuck.exitDue(s.config.ExitWhenStuck):
			s.logger.Error("raftq: exiting, because stuck handlers have left the worker without a slot")
			s.unregister(ctx)
			os.Exit(1)
		case <-ctx.Done():
		}
	}
	s.unregister(ctx)
}

func (s *session) unregister(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if err := s.client.Do(ctx, http.MethodDelete, s.workerPath(), nil, nil); err != nil && !hasCode(err, ErrNotFound) {
		s.logger.Warn("raftq: cannot unregister the worker; the registration will expire", "error", err)
	}
}
