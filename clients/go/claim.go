package raftq

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"slices"
	"time"
)

const (
	maxJobsPerClaim = 1000
	// errorPause spaces out long polls after an error that the transport doesn't retry.
	errorPause = time.Second
	// A withdrawal is repeated, because it can overtake its offer.
	withdrawalInterval = 250 * time.Millisecond
)

type claimRequest struct {
	Worker          workerIdentity `json:"worker"`
	Queues          []string       `json:"queues"`
	Kinds           []string       `json:"kinds"`
	Max             int            `json:"max"`
	WaitMs          int64          `json:"wait_ms,omitempty"`
	Start           bool           `json:"start,omitempty"`
	StartRerunnable bool           `json:"start_rerunnable,omitempty"`
	Steps           bool           `json:"steps"`
	StepOutcomes    bool           `json:"step_outcomes"`
	Undo            bool           `json:"undo"`
}

type workerIdentity struct {
	ID   string `json:"id"`
	Host string `json:"host"`
	PID  int    `json:"pid"`
}

// A grant is a claimed job with its lease.
type grant struct {
	Job struct {
		ID          int64
		Queue       string
		Meta        map[string]any
		Checkpoint  json.RawMessage
		Tenant      string
		Failures    int
		Retries     int
		ScheduledAt int64 `json:"scheduled_at"`
		GraceMs     int64 `json:"grace_ms"`
		Steps       *stepPage
		LastAttempt bool      `json:"last_attempt"`
		FinalRun    *finalRun `json:"final_run"`
	}
	Op struct {
		Kind      string
		Args      json.RawMessage
		Attempts  int
		TimeoutMs int64 `json:"timeout_ms"`
	}
	Lease   int64
	LeaseMs int64 `json:"lease_ms"`
	Started bool
	Replay  replayState
}

func newClaimRequest(config WorkerConfig, handlers map[string]HandlerFunc) claimRequest {
	claim := claimRequest{
		Worker: workerIdentity{ID: config.ID, Host: hostname(), PID: os.Getpid()}, Queues: config.Queues,
		Steps: true, StepOutcomes: true, Undo: true,
	}
	for kind := range handlers {
		claim.Kinds = append(claim.Kinds, kind)
	}
	slices.Sort(claim.Kinds)
	return claim
}

func (c claimRequest) encode() []byte {
	body, _ := encodeJSON(c) // Strings and numbers always encode.
	return body
}

// claimJobs fills the free slots until the shutdown begins or the cluster rejects the worker. Only the first claim
// returns without waiting.
func (s *session) claimJobs() error {
	isFirst := true
	for {
		free := s.slots.acquireFree(s.claiming, maxJobsPerClaim)
		if free == 0 {
			return nil
		}

		claim := s.claim
		claim.Max, claim.Start = free, isFirst
		if !isFirst {
			claim.WaitMs, claim.StartRerunnable = longPollDuration.Milliseconds(), true
		}

		sentAt := time.Now()
		s.isWaitingForJobs.Store(true)
		response, err := s.sendClaim(claim)
		s.isWaitingForJobs.Store(err == nil && len(response.Jobs) < free)
		if err == nil {
			isFirst = false
			s.launch(claim, response, sentAt)
			continue
		}

		s.slots.release(free)
		if hasCode(err, ErrInvalid, ErrUnauthorized, ErrForbidden) {
			return err
		}
		if s.claiming.Err() == nil {
			s.logger.Warn("raftq: cannot claim jobs; retrying", "error", err)
			sleep(s.claiming, errorPause)
		}
	}
}

// sendClaim has no deadline before the shutdown, because only a retry under the same key recovers the jobs of a lost
// response.
func (s *session) sendClaim(claim claimRequest) (*batchResponse, error) {
	ctx, abort := context.WithCancel(s.reporting)
	defer abort()
	stop := context.AfterFunc(s.claiming, func() {
		defer abort()
		s.windDownClaim(ctx, claim)
	})
	defer stop()

	var response batchResponse
	err := s.client.transport.do(ctx, request{
		method: http.MethodPost, path: "/v1/claim", body: claim.encode(), longPoll: fromMillis(claim.WaitMs),
		persistent: true, wanted: s.claiming, contact: s.contact,
	}, &response)
	return &response, err
}

// windDownClaim returns when the claim has returned, which ends ctx, or when the shutdown should abort the claim. Aborting
// is the last resort, because the response might contain started jobs, which would count as lost.
func (s *session) windDownClaim(ctx context.Context, claim claimRequest) {
	ctx, cancel := context.WithTimeout(ctx, longPollDuration)
	defer cancel()
	switch {
	case claim.Start:
		<-ctx.Done()
	case claim.StartRerunnable:
		for ctx.Err() == nil {
			if err := s.client.Do(ctx, http.MethodDelete, s.workerPath()+"/offers", nil, nil); err != nil && ctx.Err() == nil {
				s.logger.Debug("raftq: cannot withdraw the waiting claim; retrying", "error", err)
			}
			sleep(ctx, withdrawalInterval)
		}
	}
}

// launch runs the granted jobs and frees the claim's other slots. The jobs that need a start call share one request.
func (s *session) launch(claim claimRequest, response *batchResponse, sentAt time.Time) {
	grantedAt := sentAt.Add(min(fromMillis(response.WaitedMs), time.Since(sentAt)))
	var starts []*batchItem
	var attempts []*attempt
	for _, granted := range response.Jobs {
		a := s.newAttempt(granted, grantedAt)
		if a.prepareStart() {
			starts = append(starts, a.start)
		}
		attempts = append(attempts, a)
	}
	s.leases.add(starts...)
	for _, a := range attempts {
		go a.run()
	}
	s.slots.release(claim.Max - len(attempts))
}

// prepareLeaseCalls builds a POST /v1/leases that also claims a job for each slot that the request frees.
func (s *session) prepareLeaseCalls(items []*batchItem) (request, func(*batchResponse)) {
	r := request{method: http.MethodPost, path: "/v1/leases", body: appendArray([]byte(`{"items":`), items), persistent: true, contact: s.contact}
	claim := s.claim
	claim.Start = true
	for _, item := range items {
		if item.freesSlot && s.claiming.Err() == nil {
			claim.Max++
		}
	}
	if claim.Max > 0 {
		r.body = slices.Concat(r.body, []byte(`,"claim":`), claim.encode())
		s.slots.acquireInAdvance(claim.Max)
	}
	r.body = append(r.body, '}')

	sentAt := time.Now()
	return r, func(response *batchResponse) {
		if response == nil || len(response.Jobs) == 0 {
			s.slots.release(claim.Max)
			return
		}
		go s.launch(claim, response, sentAt) // This function holds the batcher's mutex, which launch needs.
	}
}
