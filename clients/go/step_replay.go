package raftq

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
)

const (
	maxNamedSteps  = 10
	repairHint     = "roll back, branch on raftq.Changed, or use `raftq retry --from` or `raftq retry --accept-code`"
	undoRepairHint = "deploy code that matches them, as by a rollback, or skip the remaining undos with `raftq cancel --force`"
)

// replayProgress makes a replay repeat its history before anything new happens.
type replayProgress struct {
	// required has the uncalled steps without which the run cannot continue, and uncalled has the optional ones too.
	required, uncalled map[string]bool
	nameByOrder        map[uint64]string
	// heldCalls counts the undecided calls that wait for the replay to catch up.
	heldCalls int
	// changes has a function with the answer for each name.
	changes    sync.Map
	divergence *divergence
}

// A divergence tells the cluster how the handler differs from the job's history.
type divergence struct {
	Steps   []string `json:"steps"`
	Message string   `json:"message"`
}

func isReservedName(name, prefix string) bool {
	return strings.HasPrefix(name, prefix+"(") && strings.HasSuffix(name, ")")
}

// decideChange stores only a true answer, so that a false one never prevents a rollback.
func (r *workflowRun) decideChange(ctx context.Context, name string) (bool, error) {
	marker := StepCase("changed("+name+")", func(context.Context) (bool, error) { return true, nil }, nil)
	marker.step.isInternal = true

	r.mu.Lock()
	hasMarker := r.history.steps[marker.step.Name] != nil || r.uncalled[marker.step.Name]
	hasPassed := !r.hasEnded() && len(r.uncalled) > 0 && !hasMarker
	r.unlock()
	if hasPassed {
		return false, nil
	}
	_, err := Race(ctx, marker)
	return err == nil, err
}

// The remaining methods require the run's mutex.

func (r *workflowRun) expectHistory() {
	expect := func(name string, isRequired, isAbandoned bool) {
		if isRequired {
			r.required[name] = true
		}
		if !isAbandoned && !isReservedName(name, "undo") {
			r.uncalled[name] = true
		}
	}
	for _, name := range r.attempt.replay.Started {
		expect(name, !r.attempt.replay.Undoing, false)
	}

	s := &r.sequencer
	for name, stored := range r.history.steps {
		needsUndo := stored.Undo == undoPending || stored.Undo == undoUnknown
		expect(name, r.isUndoReplay && needsUndo || !r.attempt.replay.Undoing && !stored.Optional, stored.Status == stepAbandoned)
		r.hasWaited = r.hasWaited || stored.Type != stepRun && !stored.isNew()
		if stored.hasOutcome() {
			r.nameByOrder[stored.Order] = name
			s.expected, s.liveOrder = append(s.expected, stored.Order), max(s.liveOrder, stored.Order+1)
		}
	}
	slices.Sort(s.expected)
	s.isLive = len(s.expected) == 0
}

// markReplayed follows each step that the handler has passed.
func (r *workflowRun) markReplayed() {
	r.attempt.task.dropHeldUpdates()
	if len(r.uncalled) == 0 && r.sequencer.isIdle() {
		r.attempt.task.endReplay()
	}
}

func (r *workflowRun) isBehind() bool { return len(r.required) > 0 }

// holdsSteps reports whether the run must leave the job's steps as they are.
func (r *workflowRun) holdsSteps() bool { return r.isBehind() || r.isUndoReplay || r.divergence != nil }

func (r *workflowRun) noteCalled(s *step) {
	stored := r.history.steps[s.Name]
	lacksUndo := stored == nil && r.uncalled[s.Name] || stored != nil && stored.Undo != undoPending && stored.Undo != undoDone
	if s.undo != nil && lacksUndo {
		r.newUndos = append(r.newUndos, s.Name)
	}

	delete(r.required, s.Name)
	delete(r.uncalled, s.Name)
	if r.heldCalls > 0 && !r.holdsSteps() {
		for c := range r.undecided {
			notify(c.wake)
		}
	}
}

// awaitCatchUp holds a call until it can begin.
func (c *stepCall) awaitCatchUp() {
	r := c.run
	r.undecided[c] = true
	r.heldCalls++
	r.watchForStop()
	for r.holdsSteps() && c.stored == nil && c.ctx.Err() == nil && !r.hasEnded() {
		c.block(c.ctx.Done())
	}
	r.heldCalls--
	delete(r.undecided, c)
	r.noteActivity()
}

// differenceFrom describes how the step differs from its record, and is empty if it does not.
func (s *step) differenceFrom(stored *storedStep) string {
	switch {
	case stored.isNew():
	case stored.Type != s.Type:
		return fmt.Sprintf("changed the type from %s to %s in the step", stored.Type, s.Type)
	case stored.Children != len(s.children):
		return fmt.Sprintf("changed the number of children from %d to %d in the step", stored.Children, len(s.children))
	case stored.Optional && stored.hasOutcome():
	case cmp.Or(stored.Signal, s.Signal) != s.Signal:
		return fmt.Sprintf("changed the signal from %q to %q in the step", stored.Signal, s.Signal)
	case cmp.Or(stored.Digest, s.Digest) != s.Digest:
		return "changed the children's arguments or their order in the step"
	}
	return ""
}

// diverge ends the run like a suspension, after which the cluster tries again.
func (r *workflowRun) diverge(difference string, steps map[string]bool) {
	var names []string
	for name := range steps {
		names = append(names, name)
	}
	slices.Sort(names)
	names = names[:min(len(names), maxNamedSteps)]

	hint := repairHint
	if r.attempt.replay.Undoing {
		hint = undoRepairHint
	}
	r.divergence = &divergence{names, truncateText(fmt.Sprintf("the handler %s %q; %s", difference, names, hint))}
	r.attempt.task.dropHeldUpdates()
	r.end(ErrSuspended, leaseCall{})
}
