//! Counts the jobs that a bulk call would change, for a dry run.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::Patch;
use raftq_core::rows::{RowReader, TypedRows, keys, workflow::step_name_key};
use raftq_raft::Consistency;
use raftq_types::{
    command::{CancelHow, Command},
    feature_level::Rules,
    ids::JobId,
    job::{Job, Status},
    workflow::Compensation,
};

use super::edit::build_edit;
use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, run_blocking},
    },
    views::{jobs::read, stepwise::Stepwise},
};

/// Judges by each job's state. The state machine can still reject a change, for example because of a permission.
pub async fn count_changes(call: &ApiRequest, command: Command, ids: Vec<JobId>) -> Result<u64, ApiError> {
    let rules = call.http.node.feature_level().rules();
    count_visible(call, ids, move |_, job| would_change(&command, job, rules)).await
}

/// Replaces each job that has continued with its latest continuation, as a cancel does.
pub async fn follow_continuations(call: &ApiRequest, ids: Vec<JobId>) -> Result<Vec<JobId>, ApiError> {
    let view = call.view().await?;
    let scope = call.read_scope();
    run_blocking(move || {
        let found = read::read_jobs(&view, &ids, &[]);
        let mut targets = BTreeSet::new();
        for mut parts in found.value.into_iter().flatten() {
            let is_visible = scope.as_ref().is_none_or(|scope| scope.is_visible(&*found.rows, &mut parts));
            let chain = parts.job.chain().filter(|_| is_visible && parts.job.continued_as().is_some());
            let latest = chain.and_then(|chain| found.rows.read(keys::LatestContinuation(chain)));
            targets.insert(latest.map_or(parts.job.id, JobId));
        }
        Ok(Vec::from_iter(targets))
    })
    .await
}

/// Like [`count_changes`], for a retry from a step.
pub async fn count_restarts(call: &ApiRequest, step: Arc<str>, ids: Vec<JobId>) -> Result<u64, ApiError> {
    count_visible(call, ids, move |rows, job| {
        let has_step = rows.get(&step_name_key(job.id, job.current() as u32, &step).into()).is_some();
        has_step && is_retryable(job) && !job.is_compensating()
    })
    .await
}

/// Counts the workflows that a deletion would end halfway.
pub async fn count_deleted_workflows(call: &ApiRequest, ids: Vec<JobId>) -> Result<u64, ApiError> {
    count_visible(call, ids, |_, job| job.has_steps() && is_waiting(job)).await
}

/// Returns the workflows that a cancel would stop halfway. A failed workflow has already stopped.
pub async fn uncompensated_workflows(call: &ApiRequest, command: &Command) -> Result<BTreeSet<JobId>, ApiError> {
    let Command::Cancel { ids, how, .. } = command else { return Ok(BTreeSet::new()) };

    // The selection has just been read from this node.
    let view = call.command_view(Consistency::Local, 0, call.context.deadline).await?;
    let stopped = view.select(ids.clone(), |state, rows, id| {
        let job = state.job(state.follow_continuations(rows, id))?;
        let compensates = job.compensation() != Compensation::Off && *how != CancelHow::Force;
        let is_stopped = job.has_steps() && !job.awaits_retry() && would_change(command, job, state.rules());
        (is_stopped && !compensates).then_some(job.id)
    });
    Ok(stopped.into_iter().collect())
}

/// Like [`uncompensated_workflows`], but counts only the jobs that the token can see.
pub async fn count_uncompensated_workflows(call: &ApiRequest, command: &Command) -> Result<Option<u64>, ApiError> {
    let ids = uncompensated_workflows(call, command).await?;
    if ids.is_empty() {
        return Ok(None);
    }
    let count = count_visible(call, ids.into_iter().collect(), |_, _| true).await?;
    Ok((count > 0).then_some(count))
}

async fn count_visible(
    call: &ApiRequest,
    ids: Vec<JobId>,
    is_counted: impl Fn(&dyn RowReader, &Job) -> bool + Send + 'static,
) -> Result<u64, ApiError> {
    let view = call.view().await?;
    let scope = call.read_scope();
    run_blocking(move || {
        let found = read::read_jobs(&view, &ids, &[]);
        let mut count = 0;
        for mut parts in found.value.into_iter().flatten() {
            let is_visible = scope.as_ref().is_none_or(|scope| scope.is_visible(&*found.rows, &mut parts));
            count += u64::from(is_visible && is_counted(&*found.rows, &parts.job));
        }
        Ok(count)
    })
    .await
}

/// Like [`count_changes`], for an edit.
pub async fn count_edits(call: &ApiRequest, patch: Arc<Patch>, ids: Vec<JobId>) -> Result<u64, ApiError> {
    let view = call.view().await?;
    let scope = call.read_scope();
    let level = call.http.node.feature_level();
    run_blocking(move || {
        let mut count = 0;
        for id in ids {
            let mut found = read::read_job(&view, id, &[]);
            let Some(parts) = &mut found.value else { continue };
            let is_visible = scope.as_ref().is_none_or(|scope| scope.is_visible(&*found.rows, parts));
            if is_visible && is_waiting(&parts.job) {
                count += u64::from(matches!(build_edit(&found, id, &patch, level).spec, Ok(Some(_))));
            }
        }
        Ok(count)
    })
    .await
}

fn would_change(command: &Command, job: &Job, rules: &Rules) -> bool {
    let status = job.status();
    match command {
        Command::Cancel { how, .. } if job.is_compensating() && *how != CancelHow::Force => false,
        Command::Cancel { how: CancelHow::Waiting | CancelHow::AfterOp, .. }
            if job.lease().is_some_and(|lease| lease.cancel_after) =>
        {
            false
        }
        Command::Cancel { how: CancelHow::Waiting, .. } => {
            let stops_between_steps = rules.reliable_compensation && status == Status::Running && job.has_steps();
            is_waiting(job) || status == Status::Reserved || stops_between_steps
        }
        Command::Cancel { .. } => !status.is_final(),
        Command::Kick { .. } => is_retryable(job) || (is_waiting(job) && !job.excluded_workers().is_empty()),
        Command::Bury { .. } => is_waiting(job) && !job.is_on_hold(),
        Command::Priority { priority, .. } => !status.is_final() && job.priority() != *priority,
        Command::Archive { .. } => status.is_final() && !job.archived,
        // Only a deletion is left.
        _ => job.lease().is_none(),
    }
}

fn is_retryable(job: &Job) -> bool {
    let is_stopped = matches!(job.status(), Status::Buried | Status::Delayed | Status::Error | Status::Canceled);
    is_stopped && job.extras().replaced_by.is_none()
}

fn is_waiting(job: &Job) -> bool {
    !job.status().is_final() && job.lease().is_none()
}
