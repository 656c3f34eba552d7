package raftq

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"time"
)

const (
	registrationTTL = time.Minute
	// Cleanup is optional, so an outage must not delay a shutdown for long.
	cleanupTimeout = 2 * time.Second
)

// A session is one call of Worker.Run.
//
// The session's own goroutine long polls for the free slots. Each claimed job gets an attempt, whose goroutine holds the
// lease and starts the handler in another goroutine. All attempts send their lease calls through one batcher. Under load,
// the request that finishes jobs also claims their replacements, so each batch of jobs costs one round trip.
type session struct {
	client   *Client
	config   WorkerConfig
	logger   *slog.Logger
	handlers map[string]HandlerFunc
	claim    claimRequest
	slots    *slotCounter
	leases   *batcher
	// pollAborted means that the cluster might have reserved jobs for a poll whose response never arrived.
	pollAborted bool

	// A shutdown cancels these contexts in order. They stop claims, signal handlers, abandon handlers, and abandon lease calls.
	claiming, handling, supervising, reporting context.Context
}

func newSession(client *Client, config WorkerConfig, handlers map[string]HandlerFunc) *session {
	s := &session{
		client: client, config: config, handlers: handlers, logger: client.transport.logger.With("worker", config.ID),
		claim: newClaimRequest(config, handlers), slots: newSlotCounter(config.Slots),
	}
	s.leases = &batcher{transport: client.transport, prepare: s.prepareLeaseCalls}
	return s
}

func (s *session) run(ctx context.Context) error {
	s.client.transport.resolveNodes()
	detached := context.WithoutCancel(ctx)
	claiming, stopClaiming := context.WithCancel(ctx)
	handling, signalHandlers := context.WithCancelCause(detached)
	supervising, abandonHandlers := context.WithCancel(detached)
	reporting, abandonReports := context.WithCancel(detached)
	s.claiming, s.handling, s.supervising, s.reporting = claiming, handling, supervising, reporting
	unregistered := make(chan struct{})
	go func() {
		defer close(unregistered)
		s.stayRegistered(reporting)
	}()

	err := s.claimJobs()

	stopClaiming()
	s.slots.waitUntilIdle(s.config.GracePeriod)
	signalHandlers(ErrWorkerStopped)
	s.slots.waitUntilIdle(s.config.StopTimeout)
	abandonHandlers()
	s.slots.waitUntilIdle(s.client.transport.timeout)
	abandonReports()
	if s.pollAborted {
		if err := s.releaseReserved(detached); err != nil {
			s.logger.Debug("raftq: cannot release reserved jobs; their leases will expire", "error", err)
		}
	}
	<-unregistered
	return err
}

// stayRegistered lists the worker in `raftq workers` until ctx is done. Claims work without a registration, so errors are
// only logged.
func (s *session) stayRegistered(ctx context.Context) {
	path := "/v1/workers/" + url.PathEscape(s.config.ID)
	registration := map[string]any{
		"kind": "go", "host": s.claim.Worker.Host, "pid": s.claim.Worker.PID, "slots": s.config.Slots,
		"ttl_ms": registrationTTL.Milliseconds(),
	}
	for ctx.Err() == nil {
		if err := s.client.Do(ctx, http.MethodPut, path, registration, nil); err != nil && ctx.Err() == nil {
			s.logger.Warn("raftq: cannot register the worker", "error", err)
		}
		sleep(ctx, registrationTTL/3)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if err := s.client.Do(ctx, http.MethodDelete, path, nil, nil); err != nil && !hasCode(err, ErrNotFound) {
		s.logger.Warn("raftq: cannot unregister the worker; the registration will expire", "error", err)
	}
}
