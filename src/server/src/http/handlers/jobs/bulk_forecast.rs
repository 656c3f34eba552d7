//! Counts the jobs that a bulk call would change, for a dry run.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::Patch;
use raftq_core::rows::{RowReader, TypedRows, keys, workflow::step_name_key};
use raftq_types::{
    command::{CancelHow, Command},
    feature_level::Rules,
    ids::JobId,
    job::{Job, Status},
};

use super::edit::build_edit;
use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, run_blocking},
    },
    views::jobs::read,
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
