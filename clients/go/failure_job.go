package raftq

import (
	"context"
	"fmt"
)

// A FailureJob is a [Kind], which receives the payload of the failed job, or a [Spec] with its own payload.
type FailureJob interface{ failureSpec(failedArgs any) Spec }

func (k Kind[A, R]) failureSpec(failedArgs any) Spec { return k.spec(snapshot(failedArgs), nil) }

func (s Spec) failureSpec(any) Spec { return s.clone() }

// OnFailureJob names the job that the cluster submits after each final failure, including a crash and a missed deadline. Its
// handler finds the failed job and the cause in [RawTask.Inputs]. It cannot have a [Unique] key, dependencies or its own
// OnFailureJob.
func OnFailureJob(job FailureJob) Option {
	return func(s *Spec) {
		spec := job.failureSpec(s.Args)
		s.OnFailureJob = &spec
	}
}

func (s Spec) encodeAsFailureJob() ([]byte, error) {
	if s.Unique != "" || len(s.Dependencies) > 0 || s.OnFailureJob != nil || s.Label != "" || s.IdempotencyKey != "" {
		return nil, fmt.Errorf("kind %q cannot have a key, a label, dependencies or its own OnFailureJob; remove that option", s.Kind)
	}
	return s.MarshalJSON()
}

// prepareFailureJobs passes the batch's failure jobs through the middleware, so that they run in the caller's context.
func (c *Client) prepareFailureJobs(ctx context.Context, batch Batch) error {
	var targets []*Spec
	failureJobs := Batch{Atomic: true, IdempotencyKey: batch.IdempotencyKey}
	for _, spec := range batch.Jobs {
		if spec.OnFailureJob != nil {
			targets, failureJobs.Jobs = append(targets, spec.OnFailureJob), append(failureJobs.Jobs, *spec.OnFailureJob)
		}
	}
	if len(targets) == 0 {
		return nil
	}

	_, err := c.wrap(func(_ context.Context, changed *Batch) ([]SubmitResult, error) {
		if len(changed.Jobs) != len(targets) {
			return nil, newError(ErrInvalid, "cannot submit an OnFailureJob: middleware changed the number of jobs")
		}
		for index, target := range targets {
			*target = changed.Jobs[index]
		}
		return make([]SubmitResult, len(targets)), nil
	})(ctx, &failureJobs)
	return err
}
