package raftq

import (
	"cmp"
	"log/slog"
	"sync"
)

// maxRememberedDifferences bounds the memory of an application that has a limit group for each customer.
const maxRememberedDifferences = 1000

// A limitDifference is a submitted limit that has no effect, because its limit group already exists.
type limitDifference struct{ Name, Requested, Actual string }

// limitWarnings logs each difference once, because every submission of a kind reports the same difference.
type limitWarnings struct {
	mu     sync.Mutex
	logged map[limitDifference]bool
}

func (w *limitWarnings) log(logger *slog.Logger, difference limitDifference) {
	if w.remember(difference) {
		logger.Warn("raftq: the limit group keeps its existing limit; change the group with `raftq limit`",
			"limit", difference.Name, "requested", difference.Requested, "actual", cmp.Or(difference.Actual, "none"))
	}
}

// remember reports whether the difference is new.
func (w *limitWarnings) remember(difference limitDifference) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.logged[difference] {
		return false
	}
	if w.logged == nil || len(w.logged) >= maxRememberedDifferences {
		w.logged = map[limitDifference]bool{}
	}
	w.logged[difference] = true
	return true
}
