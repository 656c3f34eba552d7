package raftq

import (
	"log/slog"
	"sync"
	"time"
)

// A contactMonitor reports an outage once, when a worker's requests have failed for the timeout. It acts only on finished
// tries, so a long poll that is still waiting is never mistaken for an outage.
type contactMonitor struct {
	logger  *slog.Logger
	timeout time.Duration

	mu sync.Mutex
	// lostAt is zero unless the latest try has failed.
	lostAt     time.Time
	isReported bool
}

func (m *contactMonitor) observe(result tryResult, sentAt time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if result.reachedLeader() {
		if m.isReported {
			m.logger.Info("raftq: contact with the cluster is restored", "outage", time.Since(m.lostAt).Round(time.Second))
		}
		m.lostAt, m.isReported = time.Time{}, false
		return
	}

	if m.lostAt.IsZero() {
		m.lostAt = time.Now()
		if result.timedOut {
			m.lostAt = sentAt
		}
	} else if !m.isReported && time.Since(m.lostAt) >= m.timeout {
		m.isReported = true
		m.logger.Error("raftq: lost contact with the cluster; retrying", "error", result.failure)
	}
}

func (r tryResult) reachedLeader() bool {
	if r.failure == nil {
		return true
	}
	return !r.transient && !r.foreign && !hasCode(r.failure, errNotLeader, ErrNoLeader, ErrTimeout, ErrOutcomeUnknown)
}
