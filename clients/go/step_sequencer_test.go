package raftq

import (
	"slices"
	"testing"
)

// The test drives the ticks itself, so that the order doesn't depend on the machine's load.
func TestSequencer_CallsArriveInReverse_TakeTurnsInCommitOrder(t *testing.T) {
	s := stepSequencer{expected: []uint64{0, 1}, liveOrder: 2}
	calls := []*stepCall{{stored: &storedStep{Status: stepSuccess}}, {stored: &storedStep{Status: stepSuccess, Order: 1}}, {}}
	var turns []int

	advance := func(ticks int, want ...int) {
		t.Helper()
		for range ticks {
			s.tick()
			s.dispatch()
			for index, c := range calls {
				if len(c.turn) > 0 {
					<-c.turn
					turns = append(turns, index)
					s.noteDelivery(c.caller)
				}
			}
		}
		if !slices.Equal(turns, want) {
			t.Fatalf("got %v, want %v", turns, want)
		}
	}

	for index := len(calls) - 1; index >= 0; index-- {
		advance(concurrentQuietTicks - 1)
		calls[index].caller, calls[index].turn = callerBranch, make(chan struct{}, 1)
		s.noteCall(calls[index].caller)
		s.add(calls[index])
	}

	advance(maxHandoffTicks, 0)
	advance(maxHandoffTicks, 0, 1)
	advance(maxHandoffTicks, 0, 1, 2)
}
