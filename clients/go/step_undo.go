package raftq

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sort"
)

// An undoContext also has the values that middleware and the handler gave to the step that is being undone.
type undoContext struct {
	context.Context
	step context.Context
}

func (c undoContext) Value(key any) any {
	return cmp.Or(c.Context.Value(key), c.step.Value(key))
}

// runUndos follows the replay that has supplied the undos. It runs them as the steps of another run, and returns that run.
func (r *workflowRun) runUndos() *workflowRun {
	steps, missing, canUndo := r.collectUndos()
	if !canUndo {
		return r
	}

	undoAll := func(ctx context.Context, _ *RawTask) (any, error) {
		for _, s := range steps {
			undo := StepCase("undo("+s.Name+")", func(ctx context.Context) (any, error) {
				return nil, s.undo(undoContext{ctx, s.call.ctx}, s.undoneRecord)
			}, nil)
			undo.step.isInternal = true
			if _, err := Race(ctx, undo); err != nil {
				return nil, err
			}
		}
		return nil, nil
	}

	next := r.newRun(false)
	r.update(func() { next.reached = maps.Clone(r.reached) })
	next.run(observeHandler(undoAll))
	next.outcome.Result = nil
	next.update(func() {
		if next.outcome.Outcome == "success" && len(missing) > 0 {
			next.endCause = ErrSuspended
			next.diverge("does not supply the undos of the steps", missing)
		}
	})
	return next
}

// collectUndos returns the steps to undo, latest first, up to the first missing undo. If it returns false, it has set the
// outcome of the run.
func (r *workflowRun) collectUndos() (steps []*step, missing map[string]bool, canUndo bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if cause := context.Cause(r.jobContext); cause != nil {
		r.endCause, r.outcome = cause, handlerOutcome(r.jobContext, nil, cause)
		return nil, nil, false
	}
	if r.mustResume {
		return nil, nil, false
	}

	for name, s := range r.steps {
		s.undoneRecord = r.history.steps[name]
		if s.undoneRecord == nil && slices.Contains(r.attempt.replay.Started, name) {
			s.undoneRecord = &storedStep{Position: math.MaxUint64}
		}
		switch {
		case s.undoneRecord == nil || s.undoneRecord.Undo == undoDone:
		case s.undo != nil:
			steps = append(steps, s)
		case s.undoneRecord.Undo == undoPending:
			r.required[name] = true
		}
	}

	slices.SortFunc(steps, func(a, b *step) int { return cmp.Compare(b.undoneRecord.Position, a.undoneRecord.Position) })
	for name := range r.required {
		count := sort.Search(len(steps), func(i int) bool { return steps[i].undoneRecord.Position < r.history.steps[name].Position })
		steps = steps[:count]
	}
	return steps, maps.Clone(r.required), true
}
