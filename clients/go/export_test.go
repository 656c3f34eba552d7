package raftq

// QueuedSubmissions lets a test wait until concurrent calls have reached the batcher.
func (c *Client) QueuedSubmissions() int {
	c.submits.mu.Lock()
	defer c.submits.mu.Unlock()
	return len(c.submits.queue)
}

var Notify = notify

const MaxBatchesInFlight = maxBatchesInFlight
