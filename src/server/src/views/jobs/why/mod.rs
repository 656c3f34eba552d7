//! Explains why a job is not running. For a finished or suspended job, it explains the outcome and what the user can do.

mod explanation;
mod history;
pub mod limit_holders;
pub mod obstacles;
mod root_causes;

use std::collections::BTreeMap;

use raftq_api::{Blocker, BlockerRecord, Field, JobId, JobParts, JobState, WaitCause, WhyResponse};
use raftq_core::{State, rows::RowReader};
use raftq_types::job::Job;
use serde_json::{Value, json};

use self::obstacles::Obstacle;
use super::read;
use crate::views::{queues::predecessors, redaction::Redaction, stepwise::Stepwise};

const PARTIAL_SEARCH: &str =
    "there are too many dependencies, failed jobs or jobs on hold to search them all; see also `raftq failures`";

/// The context from the state that explains a job, in addition to its own record.
#[derive(Debug, Default)]
pub struct WhyContext {
    /// The suspended jobs in awaited groups. A group can be arbitrarily large, so only jobs that need intervention are
    /// listed.
    suspended: Vec<Blocker>,
    suspended_states: BTreeMap<JobId, JobState>,
    obstacles: Vec<Obstacle>,
    limit_holders: Vec<String>,
    /// What to do about the job's worker, if it shows no sign of life or is stuck.
    silence: Option<String>,
    /// The job that has taken over the work of this failed job.
    successor: Option<JobId>,
    root_causes: root_causes::RootCauses,
}

impl WhyContext {
    /// The job may have been read earlier.
    pub fn collect(view: &impl Stepwise, job: &Job, redaction: &Redaction) -> Self {
        let direct_causes = view.step(|state, rows| {
            let job = state.job(job.id).filter(|current| current.status() == job.status())?;
            let suspended = read::suspended_in_awaited_groups(state, job.id);
            Some(Self {
                suspended_states: read::blocker_states(state, &suspended),
                suspended,
                silence: describe_silence(state, job).or_else(|| obstacles::describe_stuck_worker(state, job)),
                obstacles: obstacles::collect(state, job),
                limit_holders: limit_holders::describe(state, job.id, &|holder| redaction.is_job_visible(rows, holder)),
                successor: successor_of_failed(state, rows, job),
                root_causes: root_causes::RootCauses::default(),
            })
        });
        let Some(context) = direct_causes else { return Self::default() };
        Self { root_causes: root_causes::find(view, job.id, redaction), ..context }
    }
}

/// Returns the job that debouncing has put in a failed job's place. A job that was only rerun can still be retried.
fn successor_of_failed(state: &State, rows: &dyn RowReader, job: &Job) -> Option<JobId> {
    if !job.awaits_retry() || job.has_lost_place() {
        return None;
    }
    state.holder_of_place(rows, job.id)
}

fn describe_silence(state: &State, job: &Job) -> Option<String> {
    let worker = &*job.lease()?.holder.worker;
    if state.is_silent_holder(worker) {
        return Some(format!("worker {worker} is silent, and {}", raftq_api::eviction_advice(worker)));
    }
    let is_abandoned = predecessors::abandoned_jobs(state, worker).iter().any(|abandoned| abandoned.id == job.id);
    is_abandoned.then(|| predecessors::describe(worker))
}

/// Builds the explanation for a job that was read with [`Field::WaitReasons`]. The result is a [`WhyResponse`] with
/// sorted fields.
pub fn explain_job(rows: &dyn RowReader, parts: &mut JobParts, context: WhyContext, redaction: &Redaction) -> Value {
    let WhyContext { suspended, suspended_states, obstacles, limit_holders, silence, successor, root_causes } = context;
    parts.blocked_by.extend(suspended);
    parts.blocker_states.extend(suspended_states);
    redaction.redact_blockers(rows, parts);
    read::load_fields(rows, parts, &[Field::Ops, Field::Reasons]);

    parts.wait_reasons.extend(obstacles.iter().map(Obstacle::to_view));
    let failure_limit = history::reached_failure_limit(parts);
    parts.wait_reasons.extend(failure_limit.map(|max_fails| WaitCause::MaxFails { max_fails }.into()));
    let caveat = root_causes.is_partial.then(|| PARTIAL_SEARCH.to_owned());

    let mut explanation = explanation::explain(rows, parts, successor);
    explanation.extend(limit_holders);
    explanation.extend(silence);
    explanation.extend(caveat);

    let mut response = WhyResponse {
        id: parts.job.id.0,
        status: parts.job.status().name().to_owned(),
        why: explanation.clone(),
        explanation,
        wait_reasons: std::mem::take(&mut parts.wait_reasons),
        ready_at: parts.ready_at.map(|at| at.0),
        version: parts.job.version.0,
        ..Default::default()
    };
    response.state = Some(parts.job.state().into());
    response.root_causes = root_causes.listed;
    response.blocked_by = parts.blocked_by.iter().map(|blocker| blocker_view(parts, blocker)).collect();
    json!(response)
}

fn blocker_view(parts: &JobParts, blocker: &Blocker) -> BlockerRecord {
    BlockerRecord {
        id: blocker.id,
        status: blocker.status.map(|status| status.0.into()),
        state: parts.blocker_states.get(&blocker.id).copied().map(Into::into),
    }
}

#[cfg(test)]
mod tests;
