package raftq

import (
	"net/http"
	"sync"
)

// jobBatchers has a batcher for each running job that has submissions in progress, because a request can name only one
// job as its sender.
type jobBatchers struct {
	mu    sync.Mutex
	byJob map[string]*jobBatcher
}

type jobBatcher struct {
	*batcher
	calls int
}

// newSubmitBatcher returns a batcher whose requests name parentJob, unless that is empty.
func newSubmitBatcher(transport *transport, parentJob string) *batcher {
	prepare := func(items []*batchItem) (request, func(*batchResponse)) {
		body := append(appendArray([]byte(`{"jobs":`), items), '}')
		return request{method: http.MethodPost, path: "/v1/jobs", body: body, parentJob: parentJob}, nil
	}
	return &batcher{transport: transport, prepare: prepare}
}

// acquire returns the job's batcher. The caller must call release after its submission has finished.
func (b *jobBatchers) acquire(transport *transport, job string) *batcher {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byJob == nil {
		b.byJob = map[string]*jobBatcher{}
	}
	if b.byJob[job] == nil {
		b.byJob[job] = &jobBatcher{batcher: newSubmitBatcher(transport, job)}
	}

	b.byJob[job].calls++
	return b.byJob[job].batcher
}

func (b *jobBatchers) release(job string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byJob[job].calls--; b.byJob[job].calls == 0 {
		delete(b.byJob, job)
	}
}
