package raftq

import (
	"context"
	"os"
	"strconv"
	"sync"
)

type runningJobKey struct{}

// A sender tracks the submissions in the name of a handler's job, which the cluster rejects once that job has ended.
type sender struct {
	mu       sync.Mutex
	hasEnded bool
	pending  sync.WaitGroup
}

// end waits for the responses to the pending submissions. Later ones name no job.
func (s *sender) end() {
	s.mu.Lock()
	s.hasEnded = true
	s.mu.Unlock()
	s.pending.Wait()
}

// hold keeps the job from ending until pending.Done is called, unless it has already ended.
func (s *sender) hold() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.hasEnded {
		s.pending.Add(1)
	}
	return !s.hasEnded
}

// holdRunningJob returns the ID of the job whose handler or command is submitting, or "". The callbacks of that job's batch
// also wait for the new members. A handler's job doesn't end before release is called.
func holdRunningJob(ctx context.Context) (id string, release func()) {
	if task, found := ctx.Value(runningJobKey{}).(*RawTask); found && task.sender.hold() {
		return strconv.FormatInt(task.JobID, 10), task.sender.pending.Done
	}
	if id, err := strconv.ParseUint(os.Getenv("RAFTQ_JOB_ID"), 10, 64); err == nil {
		return strconv.FormatUint(id, 10), func() {}
	}
	return "", func() {}
}

// runningJob is like holdRunningJob, for a request that can outlast the job.
func runningJob(ctx context.Context) string {
	id, release := holdRunningJob(ctx)
	release()
	return id
}

// checkRunningJob rejects a subprocess that has the time of a schedule's run, but not the run's job. It also
// rejects a submission that a workflow would repeat.
func checkRunningJob(ctx context.Context) error {
	if os.Getenv("RAFTQ_SCHEDULED_AT") == "" || runningJob(ctx) != "" {
		return checkSubmission(ctx, "submit a job")
	}
	return newError(ErrInvalid, "cannot submit: RAFTQ_SCHEDULED_AT is set without RAFTQ_JOB_ID, so the jobs would belong to "+
		"no run; pass the ID of the running job in RAFTQ_JOB_ID, or use `raftq schedule backfill`")
}
