package raftq

import (
	"log/slog"
	"sync"
	"time"
)

const (
	// holderWarningPeriod lets a burst of duplicates share one warning.
	holderWarningPeriod  = 10 * time.Second
	maxRememberedHolders = 10_000
)

// holderWarnings reports the failed jobs that absorb submissions, because nothing runs until someone retries them.
type holderWarnings struct {
	mu       sync.Mutex
	loggedAt map[int64]time.Time
}

func (w *holderWarnings) log(logger *slog.Logger, id int64) {
	if w.isDue(id) {
		logger.Warn("raftq: no job was submitted: a job has failed and still holds the unique key; "+
			"run `raftq retry`, or choose another conflict policy", "job", id)
	}
}

func (w *holderWarnings) isDue(id int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at, found := w.loggedAt[id]; found && time.Since(at) < holderWarningPeriod {
		return false
	}

	if w.loggedAt == nil || len(w.loggedAt) >= maxRememberedHolders {
		w.loggedAt = map[int64]time.Time{}
	}
	w.loggedAt[id] = time.Now()
	return true
}
