//! The state machine's commands, one per file, and their shared helpers.
//!
//! Each command contains only its rule and its checks, in order of precedence. [`crate::context`] does the
//! bookkeeping. docs/reference/jobs.md describes the commands' behavior.

pub mod admin;
pub mod archive;
pub mod autoarchive;
pub mod batch;
pub mod bulk;
pub mod cancel;
pub mod delete;
mod delete_plain;
pub mod deploy;
pub mod edit;
pub mod evict;
pub mod failure_job;
pub mod hold;
pub mod lease;
pub mod notices;
pub mod outbox;
pub mod placement;
pub mod priority;
pub mod queue_retention;
pub mod recall;
pub mod removal;
pub mod requeue;
pub mod retention;
pub mod schedule;
mod schedule_edit;
pub mod settle;
pub mod start_deadline;
pub mod submit;
pub mod totals;
pub mod worker;
pub mod workflow;

use std::collections::BTreeSet;

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::panic_record,
    ids::JobId,
    limits,
    refusal::Refusal,
    remainder::POSTPONED,
};

use crate::context::ApplyContext;

/// Applies a command to each job while the budget lasts. The response contains one result per ID, in request order.
fn apply_to_each(
    context: &mut ApplyContext,
    ids: &[JobId],
    reason: Option<&str>,
    mut apply_to_job: impl FnMut(&mut ApplyContext, JobId) -> Result<JobBrief, Refusal>,
) -> CommandResponse {
    let checked = limits::check_count("ids", ids.len(), limits::JOBS_PER_REQUEST_MAX)
        .and_then(|()| limits::check_text("reason", reason, limits::TEXT_BYTES_MAX));
    if let Err(refusal) = checked {
        return CommandResponse::Refused(refusal);
    }
    let mut results = Vec::with_capacity(ids.len());
    for id in ids {
        // The first job never waits, so that every attempt makes progress.
        let must_wait = !results.is_empty() && !context.has_budget() && can_postpone(context, *id);
        results.push(if must_wait {
            Err(POSTPONED)
        } else {
            run_job_unit(context, |context| apply_to_job(context, *id))
        });
    }
    CommandResponse::Jobs(results)
}

/// A job that waits for an earlier job of the request could start before its own turn came, or outlive a job that it
/// depends on.
fn can_postpone(context: &ApplyContext, id: JobId) -> bool {
    let waits = &context.state.waits;
    let has_ended_child = || waits.children_of(id).any(|child| waits.outcome(child.id).is_some());
    let can_wake_early = || context.state.rules().splits_preserve_results && has_exposed_descendant(context, id);
    !context.state.dependencies.has_pending(id) && !has_ended_child() && !can_wake_early()
}

/// Returns whether the rest of the entry could end one of a workflow's descendants, and thereby resume the workflow.
fn has_exposed_descendant(context: &ApplyContext, id: JobId) -> bool {
    let state = &*context.state;
    let mut visited = BTreeSet::new();
    let mut unvisited = vec![id];

    while let Some(parent) = unvisited.pop() {
        for child in state.waits.children_of(parent).filter(|child| visited.insert(child.id)) {
            if state.dependencies.has_pending(child.id) || state.waits.outcome(child.id).is_some() {
                return true;
            }
            unvisited.push(child.id);
        }
    }
    false
}

/// Runs the part of a request that concerns one job, so that a panic rejects only that part.
fn run_job_unit<T>(
    context: &mut ApplyContext,
    work: impl FnOnce(&mut ApplyContext) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    context.run_unit(work).unwrap_or_else(|| Err(panic_record::panic_rejection()))
}
