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
    ids::{JobId, Priority, WallMs},
    refusal::Refusal,
};

use super::{
    bulk::ROUNDS_MAX,
    bulk_forecast::Forecast,
    bulk_selection::BulkSelection,
    edit::{build_edit, edit_command, editable_job},
};
use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, run_blocking},
    },
    views::jobs::{read, select::Selection},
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
    selection: &BulkSelection,
    patch: &Arc<Patch>,
    ids: &[JobId],
) -> Result<JobResults, ApiError> {
    let mut outcome =
        JobResults { index: 0, results: ids.iter().map(|id| Err(Refusal::Changed { id: *id })).collect() };
    let mut pending = first_round(ids);
    while !pending.is_empty() {
        let commands = next_commands(call, selection, patch, &mut pending).await?;
        for (edit, index, result) in try_join_all(commands.into_iter().map(|built| propose(call, built))).await? {
            if matches!(result, Err(Refusal::Changed { .. })) && edit.round < ROUNDS_MAX {
                pending.push_back(PendingEdit { round: edit.round + 1, ..edit });
            }
            outcome.index = outcome.index.max(index);
            outcome.results[edit.position] = result;
        }
    }
    Ok(outcome)
}

/// Like [`edit_jobs`], for a dry run.
pub async fn predict_edits(
    call: &ApiRequest,
    selection: &BulkSelection,
    patch: &Arc<Patch>,
    ids: &[JobId],
    forecast: &mut Forecast,
) -> Result<(), ApiError> {
    let mut pending = first_round(ids);
    while !pending.is_empty() {
        let commands = next_commands(call, selection, patch, &mut pending).await?;
        forecast.add(call, commands.into_iter().map(|(_, command)| command).collect()).await?;
    }
    Ok(())
}

fn first_round(ids: &[JobId]) -> VecDeque<PendingEdit> {
    ids.iter().enumerate().map(|(position, id)| PendingEdit { position, id: *id, round: 1 }).collect()
}

/// Takes the next jobs from `pending` and builds their commands.
async fn next_commands(
    call: &ApiRequest,
    selection: &BulkSelection,
    patch: &Arc<Patch>,
    pending: &mut VecDeque<PendingEdit>,
) -> Result<Vec<(PendingEdit, Command)>, ApiError> {
    let view = call.view().await?;
    let selection = selection.selection.clone();
    let patch = Arc::clone(patch);
    let now = call.now();
    let mut remaining = std::mem::take(pending);

    let build = move || {
        let mut commands = Vec::new();
        let mut bytes = 0;
        while bytes < PROPOSED_BYTES_MAX
            && let Some(next) = remaining.pop_front()
        {
            let Some((id, edit)) = build_if_selected(&view, &selection, next.id, &patch, now) else {
                // If an earlier attempt of the request edited this job, the idempotency key returns that result.
                let edit = Box::new(JobEdit { spec: Ok(None), read_at: None });
                commands.push((next, Command::Edit { id: next.id, edit }));
                continue;
            };
            bytes += edit.spec.iter().flatten().map(|spec| spec.bytes()).sum::<usize>();
            commands.push((next, edit_command(id, edit, &patch)));
        }
        Ok((commands, remaining))
    };

    let commands;
    (commands, *pending) = run_blocking(build).await?;
    Ok(commands)
}

/// Returns the job to edit, and its edit, unless the job no longer matches.
fn build_if_selected(
    view: &StateView,
    selection: &Selection,
    id: JobId,
    patch: &Patch,
    now: WallMs,
) -> Option<(JobId, JobEdit)> {
    let selector = &selection.selector;
    let id = if selection.is_unconditional() { editable_job(view, selector.scope.as_ref(), id) } else { id };

    let mut found = read::read_job(view, id, &selector.with_filter_fields(&[]));
    let matches = found.value.as_mut().is_some_and(|parts| selector.matches(&*found.rows, parts));
    matches.then(|| (id, build_edit(&found, id, patch, now)))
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
    call.check_level(&command)?;
    let key = call.context.key_for_part(position as u64 + 1, &call.body);
    let committed = call.propose_until(key, command, call.context.deadline).await?;
    let result = match committed.answer {
        CommandResponse::Jobs(mut results) => results.pop().ok_or_else(ApiError::unexpected_result)?,
        CommandResponse::Refused(refusal) => Err(refusal),
        _ => return Err(ApiError::unexpected_result()),
    };
    Ok((committed.index, result))
}
