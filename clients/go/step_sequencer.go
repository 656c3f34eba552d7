package raftq

import (
	"slices"
	"sort"
	"time"
)

// An outcome that no goroutine has asked for might belong to an optional or a reordered step, so the sequencer skips it
// once the handler has been quiet for a while. It counts ticks instead of reading the clock, so that a stalled process doesn't
// use up a period.
const (
	tickInterval = time.Millisecond
	// sequentialQuietTicks applies while only the handler's own goroutine has called steps.
	sequentialQuietTicks = 2
	concurrentQuietTicks = 100
	// maxHandoffTicks is how long a goroutine has to act on an outcome before another goroutine receives the next one. The
	// pause shrinks to one tick in a run with many handoffs.
	maxHandoffTicks = 10
)

// A stepSequencer lets steps return one at a time, in the order of their commits. The run's mutex guards it.
type stepSequencer struct {
	isConcurrent bool
	// queue holds the calls that wait for their turn, by position.
	queue []*stepCall
	// expected has the ascending orders of the earlier runs' outcomes that are still to come, and liveOrder exceeds them all.
	expected  []uint64
	liveOrder uint64
	// isLive means that the replay has nothing to deliver before a new step.
	isLive bool
	// failureTicks is how long a failure waits for other branches to call their steps, before it unwinds them.
	failureTicks int
	// branchTicks is how long a branch's outcome waits for the earlier outcome of a required step.
	branchTicks int
	// hasWaitedInVain limits the cost of steps that a deploy has reordered to one such wait.
	hasWaitedInVain bool

	isDelivering           bool
	lastReceiver           callerKind
	handoffs, handoffTicks int
	// quietTicks restarts at every event, and ticksSinceCall only when the handler calls a step.
	quietTicks, ticksSinceCall int
}

func (s *stepSequencer) noteCall(caller callerKind) {
	s.isConcurrent = s.isConcurrent || caller == callerBranch
	s.quietTicks, s.ticksSinceCall = 0, 0

	// The receiver's next call ends its pause. Early in a run, a branch's call could be the first one of another branch.
	if caller == s.lastReceiver && (caller == callerHandler || s.handoffPause() == 1) {
		s.handoffTicks = 0
	}
}

func (s *stepSequencer) handoffPause() int { return max(maxHandoffTicks-s.handoffs/4, 1) }

func (s *stepSequencer) noteActivity() { s.quietTicks = 0 }

// noteDelivery starts the pause only once the receiver is running, however long the scheduler took to wake it.
func (s *stepSequencer) noteDelivery(receiver callerKind) {
	if receiver == callerBranch {
		s.handoffs++
	}
	s.isDelivering = false
	s.lastReceiver = receiver
	s.quietTicks = 0
	s.handoffTicks = s.handoffPause()
}

func (s *stepSequencer) tick() {
	s.quietTicks++
	s.ticksSinceCall++
	s.handoffTicks = max(s.handoffTicks-1, 0)
}

func (s *stepSequencer) quietPeriod(c *stepCall) int {
	if c.caller == callerBranch && c.stored != nil && !s.hasWaitedInVain {
		return max(concurrentQuietTicks, s.branchTicks)
	}
	if s.isConcurrent {
		return concurrentQuietTicks
	}
	return sequentialQuietTicks
}

func (s *stepSequencer) isIdle() bool { return len(s.queue) == 0 && !s.isDelivering }

// position puts a step that has yet to start directly after the replayed outcomes.
func (s *stepSequencer) position(c *stepCall) uint64 {
	if c.stored == nil {
		return s.liveOrder
	}
	return c.stored.Order
}

// skip passes over the outcome, if any, of a step that has lost a race or has changed.
func (s *stepSequencer) skip(stored *storedStep) {
	if stored.hasOutcome() {
		if index, found := slices.BinarySearch(s.expected, stored.Order); found {
			s.expected = slices.Delete(s.expected, index, index+1)
		}
	}
}

func (s *stepSequencer) add(c *stepCall) {
	index := sort.Search(len(s.queue), func(index int) bool { return s.position(s.queue[index]) > s.position(c) })
	s.queue = slices.Insert(s.queue, index, c)
}

// dispatch wakes the calls whose turn has come.
func (s *stepSequencer) dispatch() {
	for len(s.queue) > 0 && !s.isDelivering && s.handoffTicks == 0 && s.isDue(s.queue[0]) {
		c := s.queue[0]
		s.queue = s.queue[1:]
		s.hasWaitedInVain = s.hasWaitedInVain || s.branchTicks > 0 && len(s.expected) > 0 && s.position(c) > s.expected[0]
		s.isLive = s.position(c) >= s.liveOrder
		passed, _ := slices.BinarySearch(s.expected, s.position(c)+1)
		s.expected = s.expected[passed:]
		s.isDelivering = c.stored != nil
		notify(c.turn)
	}
}

func (s *stepSequencer) isDue(c *stepCall) bool {
	// A step that is called after a failure keeps a retry from reopening that failure, so its siblings must arrive first.
	if c.stored.hasFailed() && (s.isConcurrent && s.ticksSinceCall < concurrentQuietTicks || s.ticksSinceCall < s.failureTicks) {
		return false
	}
	return len(s.expected) == 0 || s.position(c) <= s.expected[0] || s.quietTicks >= s.quietPeriod(c)
}
