//! The bulk action `edit`, which applies one patch to the jobs of a chunk.
//!
//! Each job gets the command of a single edit, so the same rules and permissions apply. The commands are proposed
//! together and therefore share log entries. A retried request must neither edit other jobs nor edit a job twice, so
//! the chunk's IDs are stored under the request's idempotency key first, and each edit has a separate key.

use std::{collections::VecDeque, sync::Arc};

use futures::future::try_join_all;
use raftq_api::Patch;
use raftq_raft::StateView;
use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::{Command, JobEdit},
    feature_level::FeatureLevel,
    ids::{JobId, Priority},
    refusal::Refusal,
};

use super::{
    bulk::ROUNDS_MAX,
    edit::{build_edit, edit_command},
};
use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, run_blocking},
    },
    views::jobs::{read, select::JobSelector},
};

/// Bounds memory use: once the edited specs reach this size, they are proposed before more are built.
const PROPOSED_BYTES_MAX: usize = 4 << 20;

/// The result of each job, and the log index of the last change.
pub struct JobResults {
    pub index: u64,
    pub results: Vec<Result<JobBrief, Refusal>>,
}

#[derive(Clone, Copy)]
struct PendingEdit {
    /// The job's position in the chunk, which identifies its idempotency key.
    position: usize,
    id: JobId,
    round: u64,
}

/// Returns a command that changes nothing, and that needs the same permission and selects the same jobs as an edit.
pub fn placeholder() -> Command {
    Command::Priority { ids: Vec::new(), priority: Priority::default() }
}

/// Edits the jobs that still match the selection, and reports the others as unchanged.
pub async fn edit_jobs(
    call: &ApiRequest,
    selection: &JobSelector,
    patch: &Arc<Patch>,
    ids: &[JobId],
) -> Result<JobResults, ApiError> {
    let mut outcome =
        JobResults { index: 0, results: ids.iter().map(|id| Err(Refusal::Changed { id: *id })).collect() };
    let mut pending: VecDeque<PendingEdit> =
        ids.iter().enumerate().map(|(position, id)| PendingEdit { position, id: *id, round: 1 }).collect();
    let level = call.http.node.feature_level();
    while !pending.is_empty() {
        let (view, selection, patch) = (call.view().await?, selection.clone(), Arc::clone(patch));
        let commands;
        (commands, pending) =
            run_blocking(move || Ok((build_commands(&view, &selection, &patch, level, &mut pending), pending))).await?;
        for (edit, index, result) in try_join_all(commands.into_iter().map(|built| propose(call, built))).await? {
            if matches!(result, Err(Refusal::Changed { .. })) && edit.round < ROUNDS_MAX {
                pending.push_back(PendingEdit { round: edit.round + 1, ..edit });
            }
            (outcome.index, outcome.results[edit.position]) = (outcome.index.max(index), result);
        }
    }
    Ok(outcome)
}

/// Takes the next jobs from `pending` and builds their commands.
fn build_commands(
    view: &StateView,
    selection: &JobSelector,
    patch: &Patch,
    level: FeatureLevel,
    pending: &mut VecDeque<PendingEdit>,
) -> Vec<(PendingEdit, Command)> {
    let (mut commands, mut bytes) = (Vec::new(), 0);
    while bytes < PROPOSED_BYTES_MAX
        && let Some(next) = pending.pop_front()
    {
        let mut found = read::read_job(view, next.id, &selection.with_filter_fields(&[]));
        let edit = match found.value.as_mut().is_some_and(|parts| selection.matches(&*found.rows, parts)) {
            true => build_edit(&found, next.id, patch, level),
            // If an earlier attempt of the request edited this job, the idempotency key returns that result.
            false => JobEdit { spec: Ok(None), read_at: None },
        };
        bytes += edit.spec.iter().flatten().map(|spec| spec.bytes()).sum::<usize>();
        commands.push((next, edit_command(next.id, edit, patch, level)));
    }
    commands
}

async fn propose(
    call: &ApiRequest,
    (edit, command): (PendingEdit, Command),
) -> Result<(PendingEdit, u64, Result<JobBrief, Refusal>), ApiError> {
    let (index, result) = propose_for_position(call, edit.position, command).await?;
    Ok((edit, index, result))
}

/// Proposes the command for the job at this position of the chunk. Returns the log index and the job's result.
pub async fn propose_for_position(
    call: &ApiRequest,
    position: usize,
    command: Command,
) -> Result<(u64, Result<JobBrief, Refusal>), ApiError> {
    let key = call.context.key_for_part(position as u64 + 1, &call.body);
    let committed = call.propose_until(key, command, call.context.deadline).await?;
    let result = match committed.answer {
        CommandResponse::Jobs(mut results) => results.pop().ok_or_else(ApiError::unexpected_result)?,
        CommandResponse::Refused(refusal) => Err(refusal),
        _ => return Err(ApiError::unexpected_result()),
    };
    Ok((committed.index, result))
}
