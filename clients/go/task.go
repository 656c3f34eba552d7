package raftq

import (
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxProgressBytes   = 4 << 10
	maxCheckpointBytes = 256 << 10
	// The server also drops the oldest lines of a long log, so buffering more lines would only use memory.
	maxBufferedLogLines = 10000
	maxLogLinesPerTouch = 250
)

// A Task is one attempt to run a job with the payload type A.
type Task[A any] struct {
	*RawTask
	Args A
}

// A RawTask is the part of a [Task] that doesn't depend on the payload type. The methods are safe for concurrent use,
// and only Inputs blocks. Updates reach the cluster within about a second, and before the job's outcome.
type RawTask struct {
	JobID int64
	Kind  string
	Queue string
	// Attempt is 1 for the first run of a job. A snooze or a suspension increments Attempt without using a retry.
	Attempt int
	// Failures is the number of retries that the job has used, and Retries is the limit. If they are equal, a failure is
	// permanent. Recording a [Step] resets the job's count, but doesn't change this field.
	Failures, Retries int
	// ScheduledAt is when the job was meant to start: its schedule's occurrence, its start time or its submission.
	ScheduledAt time.Time
	Tenant      string
	// Lease increases with every claim, so an external system can use the number as a fencing token.
	Lease int64
	// Meta holds the job's metadata, with numbers as [json.Number].
	Meta    map[string]any
	RawArgs json.RawMessage

	client     *Client
	sender     sender
	checkpoint json.RawMessage
	// updated wakes the goroutine that holds the lease.
	updated      chan struct{}
	isReplaying  atomic.Bool
	isSuspending atomic.Bool
	// isMuted means that the handler runs only to supply undos.
	isMuted      atomic.Bool
	logLineCount atomic.Int64

	mu      sync.Mutex
	pending taskUpdates
	// held has the updates of a replay since its latest stored step. They are new if no such step follows.
	held taskUpdates
}

// taskUpdates holds the optional fields of a touch.
type taskUpdates struct {
	Progress   json.RawMessage `json:"progress,omitempty"`
	Checkpoint json.RawMessage `json:"checkpoint,omitempty"`
	Log        []logEntry      `json:"log,omitempty"`
}

type logEntry struct {
	Text string `json:"text"`
}

// IsReplaying reports whether the handler is repeating code that an earlier run has passed. During that time,
// [RawTask.Logf] and [RawTask.SetProgress] repeat nothing.
func (t *RawTask) IsReplaying() bool { return t.isReplaying.Load() || t.isMuted.Load() }

// SetProgress publishes a value of up to 4 KiB of JSON, which appears in [JobInfo.Progress] and the web UI.
func (t *RawTask) SetProgress(value any) error {
	progress, err := encodeUpdate("progress", value, maxProgressBytes)
	// A handler that returns for a suspension has not come as far as its error handling assumes.
	if err == nil && !t.isSuspending.Load() {
		t.publish(func(u *taskUpdates) { u.Progress = progress })
	}
	return err
}

// SaveCheckpoint stores a value of up to 256 KiB of JSON for the job's next attempt. A crash can lose the latest checkpoint.
func (t *RawTask) SaveCheckpoint(value any) error {
	checkpoint, err := encodeUpdate("checkpoint", value, maxCheckpointBytes)
	if err == nil {
		t.update(func(u *taskUpdates) { u.Checkpoint = checkpoint })
	}
	return err
}

// LoadCheckpoint decodes the checkpoint of an earlier attempt into target. Without a checkpoint, target is unchanged.
func (t *RawTask) LoadCheckpoint(target any) error {
	if string(t.checkpoint) == "null" {
		return nil
	}
	if err := decodeJSON(t.checkpoint, target); err != nil {
		return newError(ErrInvalid, "cannot decode the checkpoint as %T: %w", target, err)
	}
	return nil
}

// Logf appends a line to the job's log, truncated to 4,096 bytes.
func (t *RawTask) Logf(format string, args ...any) {
	entry := logEntry{Text: truncateText(fmt.Sprintf(format, args...))}
	t.publish(func(u *taskUpdates) { t.appendLog(u, entry) })
}

func (t *RawTask) appendLog(u *taskUpdates, entries ...logEntry) {
	u.Log = append(u.Log, entries...)
	u.Log = u.Log[max(len(u.Log)-maxBufferedLogLines, 0):]
	t.logLineCount.Add(int64(len(entries)))
}

// publish is like update, but holds the change back during a replay.
func (t *RawTask) publish(change func(*taskUpdates)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.isMuted.Load():
	case t.isReplaying.Load():
		change(&t.held)
	default:
		change(&t.pending)
		notify(t.updated)
	}
}

// dropHeldUpdates discards what an earlier run has already sent.
func (t *RawTask) dropHeldUpdates() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held = taskUpdates{}
}

// endReplay publishes the held updates.
func (t *RawTask) endReplay() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isReplaying.Store(false)
	if t.held.isEmpty() {
		return
	}

	t.appendLog(&t.pending, t.held.Log...)
	if t.held.Progress != nil {
		t.pending.Progress = t.held.Progress
	}
	t.held = taskUpdates{}
	notify(t.updated)
}

func (t *RawTask) update(change func(*taskUpdates)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&t.pending)
	notify(t.updated)
}

// takeUpdates removes as many updates as fit in one touch.
func (t *RawTask) takeUpdates() taskUpdates {
	t.mu.Lock()
	defer t.mu.Unlock()

	updates := t.pending
	t.pending = taskUpdates{}
	if len(updates.Log) > maxLogLinesPerTouch {
		updates.Log, t.pending.Log = updates.Log[:maxLogLinesPerTouch], updates.Log[maxLogLinesPerTouch:]
		notify(t.updated)
	}
	return updates
}

func (t *RawTask) hasBufferedLog() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.pending.Log) > 0
}

func (u taskUpdates) isEmpty() bool {
	return u.Progress == nil && u.Checkpoint == nil && len(u.Log) == 0
}

func encodeUpdate(name string, value any, limit int) (json.RawMessage, error) {
	encoded, err := encodeValue(value)
	if err != nil {
		return nil, newError(ErrInvalid, "cannot encode the %s: %w", name, err)
	}
	if len(encoded) > limit {
		return nil, newError(ErrTooLarge, "cannot store a %s value of %d bytes: the limit is %d bytes", name, len(encoded), limit)
	}
	return encoded, nil
}

// notify signals a channel with a buffer of one, without blocking.
func notify(signal chan struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
