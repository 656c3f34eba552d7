package raftq

import (
	"container/list"
	"testing"
)

func TestHistoryCache_Full_DropsTheLeastRecentlyUsedJob(t *testing.T) {
	withResult := func(bytes int) *history {
		h := newHistory()
		h.apply(historyChanges{version: "v", steps: []*storedStep{{Name: "a", Status: stepSuccess, Result: make([]byte, bytes)}}})
		return h
	}

	cache := historyCache{maxBytes: 25_000, byJob: map[int64]*list.Element{}}
	cache.put(1, withResult(10_000))
	cache.put(2, withResult(10_000))
	cache.put(1, cache.take(1))
	cache.put(3, withResult(10_000))
	cache.put(4, withResult(30_000))

	for job, want := range map[int64]bool{1: true, 2: false, 3: true, 4: false} {
		if isCached := cache.take(job) != nil; isCached != want {
			t.Errorf("job %d: got %t, want %t", job, isCached, want)
		}
	}
	if cache.bytes != 0 {
		t.Errorf("an empty cache counts %d bytes", cache.bytes)
	}
}
