package raftq

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
)

// A Batch is a list of jobs that are submitted in one request.
type Batch struct {
	Jobs []Spec
	// Atomic accepts either all of the jobs or none.
	Atomic bool
	// Once skips a job if a job with the same [Unique] key has succeeded. Every job needs a unique key.
	Once bool
	// IdempotencyKey replaces the generated key. See the option [IdempotencyKey].
	IdempotencyKey string
}

// A SubmitOutcome tells what a submission did, which depends on its [ConflictPolicy].
type SubmitOutcome string

// The outcomes of a submission.
const (
	OutcomeCreated  SubmitOutcome = "created"  // A new job was created.
	OutcomeExisting SubmitOutcome = "existing" // Another job has the unique key.
	OutcomeRetried  SubmitOutcome = "retried"  // The job with the unique key had failed and was retried.
	OutcomeReplaced SubmitOutcome = "replaced" // The job with the unique key took the new spec and start time.
)

// A SubmitResult is the outcome of submitting one job.
type SubmitResult struct {
	ID int64
	// Existed means that ID belongs to an earlier job with the same [Unique] key.
	Existed bool
	Outcome SubmitOutcome
	// Differs lists the fields in which that earlier job differs from the submitted job.
	Differs []string
	// Err is the reason why this job of a batch was rejected.
	Err error
	// State is the state of the recipient of [Client.SignalUnique]. It is empty for other calls.
	State State
}

// A SubmitFunc submits a batch and returns one result for each job.
type SubmitFunc func(ctx context.Context, batch *Batch) ([]SubmitResult, error)

// A SubmitMiddleware wraps every submission, and runs in the caller's goroutine before any merging. A single job appears
// as a batch of one. The middleware can change the batch, in which every [Spec.Meta] is a non-nil copy.
// The results are empty for jobs that are submitted later: those of [Client.SubmitTx], the children of a step, and the jobs of
// [OnFailureJob]. The last two appear as their own atomic batches.
type SubmitMiddleware func(next SubmitFunc) SubmitFunc

// Submit creates one job. Prefer [Kind.Submit], which checks the payload type.
//
// Concurrent calls are merged into one request, and each caller still gets its own result. If ctx is done after the request
// was sent, the error matches both [ErrOutcomeUnknown] and the context's error.
func (c *Client) Submit(ctx context.Context, spec Spec) (SubmitResult, error) {
	batch := Batch{IdempotencyKey: spec.IdempotencyKey}
	spec.IdempotencyKey = ""
	batch.Jobs = []Spec{spec}

	results, err := c.runMiddleware(ctx, batch, c.sendMerged)
	if err != nil {
		return SubmitResult{}, err
	}
	if len(results) != 1 {
		return SubmitResult{}, newError(ErrOutcomeUnknown, "cannot identify the job: middleware returned %d results", len(results))
	}
	return results[0], results[0].Err
}

// SubmitBatch creates up to 10,000 jobs in one request, and returns their results in order. Check each [SubmitResult.Err],
// because jobs are accepted or rejected independently. If an atomic batch is rejected, the job at fault supplies the error.
func (c *Client) SubmitBatch(ctx context.Context, batch Batch) ([]SubmitResult, error) {
	return c.runMiddleware(ctx, batch, c.sendBatch)
}

func (c *Client) runMiddleware(ctx context.Context, batch Batch, send SubmitFunc) ([]SubmitResult, error) {
	batch.Jobs = slices.Clone(batch.Jobs)
	for index, spec := range batch.Jobs {
		batch.Jobs[index] = spec.clone()
	}
	if err := c.prepareFailureJobs(ctx, batch); err != nil {
		return nil, err
	}
	return c.wrap(send)(ctx, &batch)
}

func (c *Client) wrap(send SubmitFunc) SubmitFunc {
	for index := len(c.middleware) - 1; index >= 0; index-- {
		send = c.middleware[index](send)
	}
	return send
}

func (c *Client) sendMerged(ctx context.Context, batch *Batch) ([]SubmitResult, error) {
	if len(batch.Jobs) != 1 || batch.Atomic || batch.Once || batch.IdempotencyKey != "" || !batch.Jobs[0].isMergeable() {
		return c.sendBatch(ctx, batch)
	}

	body, err := encodeSpec(batch.Jobs[0])
	if err != nil {
		return nil, err
	}

	if err := checkRunningJob(ctx); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, c.transport.timeout)
	defer cancel()
	submits := c.submits
	job, release := holdRunningJob(ctx)
	defer release()
	if job != "" {
		submits = c.jobSubmits.acquire(c.transport, job)
		defer c.jobSubmits.release(job)
	}
	result, err := submits.do(ctx, newBatchItem(body))
	if err != nil {
		return nil, err
	}
	return []SubmitResult{c.toSubmitResult(result)}, nil
}

func (c *Client) sendBatch(ctx context.Context, batch *Batch) ([]SubmitResult, error) {
	if len(batch.Jobs) == 0 {
		return nil, nil
	}
	if err := checkRunningJob(ctx); err != nil {
		return nil, err
	}
	body, err := encodeBatch(batch)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, c.transport.timeout)
	defer cancel()
	job, release := holdRunningJob(ctx)
	defer release()
	call := c.transport.newCall(request{
		method: http.MethodPost, path: "/v1/jobs", body: body, key: plainKeyName(batch.IdempotencyKey), parentJob: job,
	})
	defer call.close()
	response, err := call.runBatch(ctx, len(batch.Jobs))
	if err != nil {
		return nil, err
	}

	results := make([]SubmitResult, len(response.Results))
	for index, result := range response.Results {
		results[index] = c.toSubmitResult(result)
	}
	if batch.Atomic {
		return results, atomicFailure(results)
	}
	return results, nil
}

func encodeSpecs(specs []Spec) (jobs []json.RawMessage, err error) {
	jobs = make([]json.RawMessage, len(specs))
	for index, spec := range specs {
		if jobs[index], err = encodeSpec(spec); err != nil {
			return nil, err
		}
	}
	return jobs, nil
}

func encodeBatch(batch *Batch) ([]byte, error) {
	jobs, err := encodeSpecs(batch.Jobs)
	if err != nil {
		return nil, err
	}

	fields := map[string]any{"jobs": jobs}
	setNonzero(fields, "atomic", batch.Atomic)
	setNonzero(fields, "once", batch.Once)
	return encodeJSON(fields)
}

func encodeSpec(spec Spec) ([]byte, error) {
	if spec.IdempotencyKey != "" {
		return nil, newError(ErrInvalid, "cannot use an idempotency key for part of a request; set Batch.IdempotencyKey or use Unique")
	}
	body, err := spec.MarshalJSON()
	if err != nil {
		return nil, newError(ErrInvalid, "cannot encode a job of kind %q: %w", spec.Kind, err)
	}
	return body, nil
}

// atomicFailure prefers the job at fault to the valid jobs, which all fail with ErrAborted.
func atomicFailure(results []SubmitResult) error {
	for _, result := range results {
		if result.Err != nil && !hasCode(result.Err, ErrAborted) {
			return result.Err
		}
	}
	return results[0].Err
}

func (c *Client) toSubmitResult(r itemResult) SubmitResult {
	if r.Error != nil {
		return SubmitResult{Err: r.Error}
	}

	return SubmitResult{ID: r.ID, Existed: r.Existed, Outcome: r.Outcome, Differs: r.Differs}
}
