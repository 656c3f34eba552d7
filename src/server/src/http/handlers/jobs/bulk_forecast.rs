//! Counts the jobs that a bulk call would change, for a dry run.

use std::sync::Arc;

use raftq_api::Patch;
use raftq_types::{
    command::{CancelHow, Command},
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
    let view = call.view().await?;
    let scope = call.read_scope();
    run_blocking(move || {
        let found = read::read_jobs(&view, &ids, &[]);
        let mut count = 0;
        for mut parts in found.value.into_iter().flatten() {
            let is_visible = scope.as_ref().is_none_or(|scope| scope.is_visible(&*found.rows, &mut parts));
            count += u64::from(is_visible && would_change(&command, &parts.job));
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

fn would_change(command: &Command, job: &Job) -> bool {
    let status = job.status();
    match command {
        Command::Cancel { how: CancelHow::Waiting, .. } => is_waiting(job) || status == Status::Reserved,
        Command::Cancel { .. } => !status.is_final(),
        Command::Kick { .. } => {
            let is_stopped = matches!(status, Status::Buried | Status::Delayed | Status::Error | Status::Canceled);
            (is_stopped && job.extras().replaced_by.is_none())
                || (is_waiting(job) && !job.excluded_workers().is_empty())
        }
        Command::Bury { .. } => is_waiting(job) && !job.is_on_hold(),
        Command::Priority { priority, .. } => !status.is_final() && job.priority() != *priority,
        Command::Archive { .. } => status.is_final() && !job.archived,
        // Only a deletion is left.
        _ => job.lease().is_none(),
    }
}

fn is_waiting(job: &Job) -> bool {
    !job.status().is_final() && job.lease().is_none()
}
