package raftq

import (
	"slices"
	"sort"
	"time"
)

// An outcome that no goroutine has asked for might belong to a step that a deploy has removed, so the sequencer skips it
// once the handler has been quiet for a while. It counts ticks instead of reading the clock, so that a stalled process doesn't use up a period.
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
	// replayed has an entry for each outcome of earlier runs, which is true once the outcome was delivered.
	replayed []bool
	// next is the position of the outcome that the replay expects.
	next int
	// isLive means that the replay has nothing to deliver before a new step.
	isLive bool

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

func (s *stepSequencer) quietPeriod() int {
	if s.isConcurrent {
		return concurrentQuietTicks
	}
	return sequentialQuietTicks
}

func (s *stepSequencer) isIdle() bool { return len(s.queue) == 0 && !s.isDelivering }

// position puts a step that has yet to start directly after the replayed outcomes.
func (s *stepSequencer) position(c *stepCall) int {
	if c.stored == nil {
		return len(s.replayed)
	}
	return c.position
}

// skip passes over the outcome of a step that has lost a race.
func (s *stepSequencer) skip(position int) {
	if position < len(s.replayed) {
		s.replayed[position] = true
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
		position := s.position(c)
		s.isLive = position >= len(s.replayed)
		if !s.isLive {
			s.replayed[position] = true
			s.next = position + 1
		}

		s.isDelivering = c.stored != nil
		notify(c.turn)
	}
}

func (s *stepSequencer) isDue(c *stepCall) bool {
	// A step that is called after a failure keeps a retry from reopening that failure, so its siblings must arrive first.
	if s.isConcurrent && c.stored.hasFailed() && s.ticksSinceCall < concurrentQuietTicks {
		return false
	}
	for s.next < len(s.replayed) && s.replayed[s.next] {
		s.next++
	}
	position := min(s.position(c), len(s.replayed))
	// An earlier outcome might never be requested, because a deploy can remove or reorder steps.
	return position <= s.next || s.isLive && position == len(s.replayed) || s.quietTicks >= s.quietPeriod()
}
