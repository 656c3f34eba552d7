package raftqtest

import (
	"cmp"
	"context"
	"encoding/json"
	"hash/fnv"
	"net/http"
	"slices"
	"strconv"
	"time"

	"raftq.invalid/raftq"
)

// The reasons for a stop request.
const (
	stopCanceled = "canceled"
	stopTimeout  = "timeout"
)

var capabilities = object{"offers": true, "stop_requests": true, "release_causes": true, "steps": true}

type claim struct {
	Worker          struct{ ID string }
	Queues, Kinds   []string
	Max             int
	Start, Steps    bool
	StartRerunnable bool  `json:"start_rerunnable"`
	WaitMs          int64 `json:"wait_ms"`
}

// An offer is a claim that is waiting for a job.
type offer struct {
	worker    string
	withdrawn bool
}

func (c *Cluster) poll(r *http.Request, request claim) any {
	receivedAt, openOffer := time.Now(), &offer{worker: request.Worker.ID}
	stopDrain, draining := r.Context().Value(idleCallbackKey{}).(context.CancelFunc)
	c.offers = append(c.offers, openOffer)

	var grants []object
	c.await(r.Context(), func() bool {
		if openOffer.withdrawn {
			return true
		}
		grants = c.claim(request)
		// A worker's first claim doesn't ask for jobs that have steps.
		if draining && request.Steps && !slices.ContainsFunc(c.jobs, (*job).isClaimed) {
			stopDrain()
			return true
		}
		return len(grants) > 0 || request.WaitMs == 0
	})

	c.offers = slices.DeleteFunc(c.offers, func(other *offer) bool { return other == openOffer })
	return object{"jobs": grants, "waited_ms": time.Since(receivedAt).Milliseconds(), "capabilities": capabilities}
}

func (c *Cluster) withdrawOffers(r *http.Request, _ []byte) any {
	withdrawn := 0
	for _, waiting := range c.offers {
		if waiting.worker == r.PathValue("id") {
			waiting.withdrawn = true
			withdrawn++
		}
	}
	return object{"withdrawn": withdrawn}
}

func (c *Cluster) claim(request claim) []object {
	candidates := slices.DeleteFunc(slices.Clone(c.jobs), func(j *job) bool {
		return c.statusOf(j) != raftq.StatusQueued || !slices.Contains(request.Queues, j.Queue) ||
			!slices.Contains(request.Kinds, j.Kind) || len(j.steps) > 0 && !request.Steps
	})
	slices.SortStableFunc(candidates, func(a, b *job) int { return cmp.Compare(a.Priority, b.Priority) })

	var grants []object
	for _, j := range candidates {
		if len(grants) >= request.Max {
			break
		}
		// A worker offers no resources.
		if len(j.Resources) > 0 || slices.ContainsFunc(j.limitGroups, c.isFull) {
			continue
		}

		c.recordClaim(j)
		j.beginRun()
		c.leases++
		j.hasFailedAttempt = false
		j.status = raftq.StatusReserved
		j.lease = c.leases
		j.worker = request.Worker.ID
		if request.Start || request.StartRerunnable && j.isRerunnable() {
			c.start(j)
		}
		grants = append(grants, j.grant())
	}
	return grants
}

func (j *job) grant() object {
	fields := object{
		"id": j.id, "queue": j.Queue, "meta": j.Meta, "checkpoint": j.checkpoint, "tenant": j.Tenant,
		"failures": j.failures, "retries": j.Retries, "scheduled_at": j.scheduledAt.UnixMilli(),
	}
	if j.GraceS != nil {
		fields["grace_ms"] = secondsToMs(*j.GraceS)
	}
	if len(j.steps) > 0 {
		fields["steps"] = j.replay()
	}

	op := object{"kind": j.Kind, "args": j.Args, "attempts": j.attempts}
	if j.TimeoutS > 0 {
		op["timeout_ms"] = secondsToMs(j.TimeoutS)
	}
	return object{"job": fields, "op": op, "lease": j.lease, "lease_ms": j.LeaseMs, "started": j.status == raftq.StatusRunning}
}

func (c *Cluster) watchStops(r *http.Request, _ []byte) any {
	since, _ := strconv.ParseUint(r.URL.Query().Get("since"), 10, 64) // The default is 0.
	c.await(r.Context(), func() bool { return versionOf(c.stopsFor(r.PathValue("id"))) != since })
	stops := c.stopsFor(r.PathValue("id"))
	return object{"version": versionOf(stops), "stops": stops}
}

func (c *Cluster) stopsFor(worker string) []object {
	stops := []object{}
	for _, j := range c.jobs {
		if stop := c.stopOf(j); stop != "" && j.worker == worker {
			stops = append(stops, object{"job": j.id, "lease": j.lease, "stop": stop, "cancel": "term"})
		}
	}
	return stops
}

// stopOf returns why a job has to stop, or an empty string.
func (c *Cluster) stopOf(j *job) string {
	switch {
	case j.status == raftq.StatusCanceling:
		return stopCanceled
	case j.status == raftq.StatusRunning && j.TimeoutS > 0 && c.now.Sub(j.startedAt) >= millis(secondsToMs(j.TimeoutS)):
		return stopTimeout
	}
	return ""
}

func versionOf(stops []object) uint64 {
	if len(stops) == 0 {
		return 0
	}
	hash := fnv.New64a()
	_ = json.NewEncoder(hash).Encode(stops) // Strings and numbers always encode.
	return hash.Sum64()
}
