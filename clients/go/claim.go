package raftq

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"time"
)

const (
	maxJobsPerClaim = 1000
	// claimErrorPause spaces out claims after an error that the transport doesn't retry.
	claimErrorPause = time.Second
)

type claimRequest struct {
	Worker workerIdentity `json:"worker"`
	Queues []string       `json:"queues"`
	Kinds  []string       `json:"kinds"`
	Max    int            `json:"max"`
	WaitMs int64          `json:"wait_ms,omitempty"`
	Start  bool           `json:"start,omitempty"`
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
	}
	Op struct {
		Kind     string
		Args     json.RawMessage
		Attempts int
	}
	Lease   int64
	LeaseMs int64 `json:"lease_ms"`
}

func newClaimRequest(config WorkerConfig, handlers map[string]HandlerFunc) claimRequest {
	claim := claimRequest{Worker: workerIdentity{ID: config.ID, Host: hostname(), PID: os.Getpid()}, Queues: config.Queues}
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

// claimJobs long polls for jobs until the shutdown begins or the cluster rejects the worker.
func (s *session) claimJobs() error {
	for {
		free := s.slots.acquireFree(s.claiming, maxJobsPerClaim)
		if free == 0 {
			return nil
		}
		grants, err := s.poll(free)
		s.slots.release(free - len(grants))
		s.startReserved(grants)
		if hasCode(err, ErrInvalid, ErrUnauthorized, ErrForbidden) {
			return err
		}
		if err != nil && s.claiming.Err() == nil {
			s.logger.Warn("raftq: cannot claim jobs; retrying", "error", err)
			sleep(s.claiming, claimErrorPause)
		}
	}
}

// poll doesn't start the jobs, because the worker can't tell when during the wait their leases began. The poll has no
// deadline, because only a retry under the same key recovers the jobs of a lost response.
func (s *session) poll(count int) ([]grant, error) {
	claim := s.claim
	claim.Max, claim.WaitMs = count, longPollDuration.Milliseconds()
	poll := request{method: http.MethodPost, path: "/v1/claim", body: claim.encode(), longPoll: longPollDuration, persistent: true}
	var response batchResponse
	if err := s.client.transport.do(s.claiming, poll, &response); err != nil {
		s.pollAborted = s.claiming.Err() != nil
		return nil, err
	}
	return response.Jobs, nil
}

// releaseReserved releases the jobs that an aborted poll claimed just before its connection closed. Those jobs would
// otherwise wait for their leases to expire.
func (s *session) releaseReserved(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	var reserved struct {
		Jobs []struct {
			ID  int64
			Ops []struct{ Lease int64 }
		}
	}
	path := fmt.Sprintf("/v1/jobs?status=reserved&worker=%s&fields=id,ops&limit=%d", url.QueryEscape(s.config.ID), maxJobsPerClaim)
	if err := s.client.Do(ctx, http.MethodGet, path, nil, &reserved); err != nil {
		return err
	}
	var releases []leaseCall
	for _, job := range reserved.Jobs {
		release := leaseCall{Job: job.ID, Action: "release"}
		for _, op := range job.Ops {
			release.Lease = max(release.Lease, op.Lease)
		}
		releases = append(releases, release)
	}
	if len(releases) == 0 {
		return nil
	}
	return s.client.Do(ctx, http.MethodPost, "/v1/leases", map[string]any{"items": releases}, nil)
}

// startReserved starts the jobs of a long poll with one request.
func (s *session) startReserved(grants []grant) {
	now := time.Now()
	var starts []*batchItem
	var attempts []*attempt
	for _, granted := range grants {
		granted.Op.Attempts++
		a := s.newAttempt(granted, now)
		if s.claiming.Err() == nil {
			a.start = a.lease.newItem(leaseCall{Action: "start"})
			starts = append(starts, a.start)
		}
		attempts = append(attempts, a)
	}
	s.leases.add(starts...)
	for _, a := range attempts {
		go a.run()
	}
}

// prepareLeaseCalls builds a POST /v1/leases that also claims a job for each slot that the request frees.
func (s *session) prepareLeaseCalls(items []*batchItem) (request, func(*batchResponse)) {
	r := request{method: http.MethodPost, path: "/v1/leases", body: appendArray([]byte(`{"items":`), items), persistent: true}
	claim := s.claim
	claim.Start = true
	for _, item := range items {
		if item.freesSlot {
			claim.Max++
		}
	}
	if claim.Max == 0 || s.claiming.Err() != nil {
		r.body = append(r.body, '}')
		return r, nil
	}

	r.body = slices.Concat(r.body, []byte(`,"claim":`), claim.encode(), []byte("}"))
	s.slots.acquireInAdvance(claim.Max)
	sentAt := time.Now()
	return r, func(response *batchResponse) {
		unused := claim.Max
		if response != nil {
			unused -= len(response.Jobs)
			for _, granted := range response.Jobs {
				go s.newAttempt(granted, sentAt).run()
			}
		}
		s.slots.release(unused)
	}
}
