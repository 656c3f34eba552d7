package raftq

import "slices"

// A jobSlot is one attempt's share of a slotCounter, whose mutex guards it.
type jobSlot struct {
	counter *slotCounter
	// isLent means that claims can fill the slot.
	isLent bool
	// isOccupied means that the attempt's handler may run steps.
	isOccupied bool
	// onReturn is nil unless the attempt waits to get a slot back.
	onReturn func()
}

// occupy returns false if a lender has taken the slot back since the claim was sent.
func (j *jobSlot) occupy() bool {
	j.counter.mu.Lock()
	defer j.counter.mu.Unlock()
	return j.tryOccupy()
}

func (j *jobSlot) isHeld() bool {
	j.counter.mu.Lock()
	defer j.counter.mu.Unlock()
	return j.isOccupied
}

func (j *jobSlot) lend() {
	s := j.counter
	s.mu.Lock()
	defer s.mu.Unlock()
	if j.isOccupied {
		j.passOn()
		j.isLent = true
		s.lent++
		notify(s.released)
	}
}

// reclaim reports whether the attempt has a slot. If not, it gets one before any new job does, and onReturn is then called.
func (j *jobSlot) reclaim(onReturn func()) bool {
	s := j.counter
	s.mu.Lock()
	defer s.mu.Unlock()

	if j.isLent {
		j.isLent = false
		s.lent--
		if !j.tryOccupy() {
			s.returning = append(s.returning, j)
		}
	}

	if !j.isOccupied {
		j.onReturn = onReturn
	}
	return j.isOccupied
}

// vacate is called after the handler returns, and reports whether the worker can now claim another job.
func (j *jobSlot) vacate() bool {
	s := j.counter
	s.mu.Lock()
	defer s.mu.Unlock()
	if j.isOccupied {
		j.passOn()
	} else {
		s.returning = slices.DeleteFunc(s.returning, func(other *jobSlot) bool { return other == j })
	}
	return !j.isLent && s.occupied < s.total
}

// release follows the attempt's last lease call.
func (j *jobSlot) release() {
	s := j.counter
	s.mu.Lock()
	if j.isLent {
		j.isLent = false
		s.lent--
	}
	s.mu.Unlock()
	s.release(1)
}

// The remaining methods require the mutex.

func (j *jobSlot) tryOccupy() bool {
	s := j.counter
	j.isOccupied = s.occupied < s.total
	if j.isOccupied {
		s.occupied++
	}
	return j.isOccupied
}

func (j *jobSlot) passOn() {
	s := j.counter
	j.isOccupied = false
	if len(s.returning) == 0 {
		s.occupied--
		return
	}

	next := s.returning[0]
	s.returning = s.returning[1:]
	next.isOccupied = true
	go next.onReturn() // The callback locks its run, whose mutex comes before this one.
	next.onReturn = nil
}
