//! PATCH /v1/jobs/{id}: changes fields of a job that no worker holds.

use std::sync::Arc;

use raftq_api::Patch;
use raftq_core::rows::{Row, RowKey, Rows};
use raftq_raft::View;
use raftq_types::{
    command::{Command, Edit},
    feature_level::FeatureLevel,
    ids::{Index, JobId},
    job::Job,
    refusal::Refusal,
};

use super::actions::one;
use crate::{
    http::{
        error::Failure,
        request::{Call, params::JobPath, response::Reply},
    },
    views::jobs::read,
};

/// Merges the body into the job's spec. If the job changes before the edit is applied, the handler reads and merges
/// again, so that concurrent edits do not overwrite each other. If the body has a `version`, the edit is rejected
/// instead.
pub async fn edit(JobPath(id): JobPath, call: Call) -> Result<Reply, Failure> {
    let patch = Arc::new(call.decode_with(|body| Ok(Patch::read(body)?)).await?);
    call.leader_only().await?;
    let level = call.http.node.feature_level();
    loop {
        let (view, patch_copy) = (call.view().await?, Arc::clone(&patch));
        // A large body is merged on a blocking thread, because each nesting level is parsed again.
        let edit = call.decode_with(move |_| Ok(merged(&view, id, &patch_copy, level))).await?;
        let edit = match patch.names_needs() && level >= FeatureLevel(10) {
            true => Command::EditNeeds { id, edit: Box::new(edit) },
            false => Command::Edit { id, edit: Box::new(edit) },
        };
        let command = match patch.version {
            Some(version) => Command::IfVersion { id, version, command: Box::new(edit) },
            None => edit,
        };
        match one(&call, command).await {
            Err(Failure::Refused(Refusal::Changed { .. })) => {}
            outcome => return outcome,
        }
    }
}

/// Builds the edit to propose. An invalid edit is also proposed, and the state machine rejects it, so that a retry with
/// the same idempotency key gets the original response regardless of the job's current state.
fn merged(view: &View, id: JobId, patch: &Patch, level: FeatureLevel) -> Edit {
    let seen = read::job(view, id, &[]);
    let old = seen.rows.get(&RowKey::Spec(id)).and_then(Row::into_spec);
    let is_raised = |job: &Job| (job.shape.ram_floor_mb, job.shape.time_floor_s) != (0, 0);
    let lowers_needs = level >= FeatureLevel(9)
        && patch.names_needs()
        && seen.value.as_ref().is_some_and(|parts| is_raised(&parts.job));
    let spec = match old {
        // A patch that changes nothing is not an edit, unless it sets resource requests that failures have raised.
        Some((old, _)) => patch
            .over(&old, read::inherited(&*seen.rows, &old))
            .map(|new| Some(new).filter(|new| *new != *old || lowers_needs).map(Arc::new)),
        None => Ok(None),
    };
    // Version 0: the job doesn't exist here yet, so nothing was read.
    Edit { spec, read_at: Some(seen.value.map_or(Index(0), |parts| parts.job.version)) }
}
