//! Fails the jobs that have missed their start deadlines (docs/guides/retries.md, Start deadlines).
//!
//! A tick normally does this. A tick can be late or run out of budget, so a claim also checks each job before granting
//! it. Either way, an expired job uses no slot, no rate and no turn.

use raftq_types::{command::panic_record::BackgroundTask, fail_reason, ids::JobId, job::Job};

use crate::context::{ApplyContext, attempt, authorized_job::AuthorizedJob};

const ERROR: &str = "the job did not start by its deadline";

/// Fails at most `chunk` overdue jobs, and returns their number.
pub fn expire_overdue_jobs(context: &mut ApplyContext, chunk: usize) -> usize {
    let mut expired = 0;
    while expired < chunk && context.has_budget() {
        let Some(id) = next_overdue(context) else { break };
        expire(context, id);
        expired += 1;
    }
    expired
}

/// Fails the job if it is overdue, and returns whether it was.
pub fn expire_if_due(context: &mut ApplyContext, id: JobId) -> bool {
    // Looking up the job would be wasted on nearly every claim.
    let is_due = next_overdue(context).is_some()
        && context.live_job(id).and_then(Job::expires_at).is_some_and(|at| at <= context.wall());
    if is_due {
        expire(context, id);
    }
    is_due
}

fn next_overdue(context: &ApplyContext) -> Option<JobId> {
    let overdue = context.state.indexes.start_deadlines().take_while(|(at, _)| *at <= context.wall());
    overdue.map(|(_, id)| *id).find(|id| !context.state.faults.is_job_suspended(*id))
}

fn expire(context: &mut ApplyContext, id: JobId) {
    // The failure is not a claimant's request, so the claimant's permissions must not restrict its consequences.
    let rights = context.rights.take();
    context.run_background_task(BackgroundTask::Job(id), |context| {
        context.change(AuthorizedJob::system(id), |job, writer| {
            // A user's retry skips a backoff, but not the start time of a job that has never run.
            if job.had_leases() {
                job.wait.set_not_before(None);
            }

            let op = job.current();
            attempt::record_without_lease(job, writer, op, fail_reason::EXPIRED, Some(ERROR));
            attempt::give_up(job, writer);
        });
    });
    context.rights = rights;
}
