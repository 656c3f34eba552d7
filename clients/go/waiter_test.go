package raftq

import (
	"testing"
	"time"
)

func TestServeQueue_EveryPollIsOld_InterruptsWithoutDelay(t *testing.T) {
	w := &jobWaiter{pollers: maxWaitConnections, queue: []*waitCall{{id: 1}}}
	interrupted := 0
	for range maxWaitConnections {
		w.polls = append(w.polls, &jobPoll{
			calls: []*waitCall{{id: 2}}, sentAt: time.Now().Add(-regroupDelay), duration: longPollDuration,
			interrupt: func() { interrupted++ },
		})
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.serveQueue()
	if interrupted != maxWaitConnections || len(w.queue) != maxWaitConnections+1 {
		t.Fatalf("got %d interrupted polls and %d queued calls, want all of both", interrupted, len(w.queue))
	}
}

func TestTake_LongIDs_FitTheRequestLineOfAProxy(t *testing.T) {
	w := &jobWaiter{}
	for index := range int64(maxJobsPerPoll) {
		w.queue = append(w.queue, &waitCall{id: 100_000_000 + index})
	}

	if first, second := len(w.take()), len(w.take()); first != 750 || second != 250 {
		t.Fatalf("got polls of %d and %d jobs, want 750 and 250", first, second)
	}
}
