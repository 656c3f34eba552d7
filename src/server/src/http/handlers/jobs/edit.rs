//! PATCH /v1/jobs/{id}: changes fields of a job that no worker holds.

use std::sync::Arc;

use raftq_api::{JobAnswer, JobParts, Patch, RestartChoice};
use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_raft::StateView;
use raftq_types::{
    command::{Command, JobEdit},
    ids::{Index, JobId, WallMs},
    job::{Job, Spec, StartTime},
    refusal::Refusal,
    workflow::Workflow,
};

use super::actions::propose_for_job;
use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, params::JobPath, response::JsonResult},
    },
    views::{
        jobs::{
            read::{self, WithRows},
            select::latest_job,
        },
        read_scope::ReadScope,
    },
};

const RESTART_REQUIRED: &str = "the workflow has run steps with its old arguments; restart it with --from STEP, or keep \
                                those steps with --keep-steps (in the API, from_step or keep_steps)";
const EXPIRES_BEFORE_START: &str = "the job would expire before it can start; the time counts from now, so extend it with --expire to include the delay";

/// Merges the body into the job's spec. If the job changes before the edit is applied, the handler reads and merges
/// again, so that concurrent edits do not overwrite each other. If the body has a `version`, the edit is rejected
/// instead.
pub async fn edit(JobPath(requested): JobPath, call: ApiRequest) -> JsonResult<JobAnswer> {
    let patch = Arc::new(call.decode_with(|body| Ok(Patch::read(body)?)).await?);
    call.leader_only().await?;
    loop {
        let view = call.view().await?;
        let id = editable_job(&view, call.read_scope().as_ref(), requested);

        // A large body is merged on a blocking thread, because each nesting level is parsed again.
        let patch_copy = Arc::clone(&patch);
        let now = call.now();
        let edit = call.decode_with(move |_| Ok(build_edit(&read::read_job(&view, id, &[]), id, &patch_copy, now)));
        let edit = edit_command(id, edit.await?, &patch);

        let command = match patch.version {
            Some(version) => Command::IfVersion { id, version, command: Box::new(edit) },
            None => edit,
        };
        call.check_level(&command)?;
        match propose_for_job(&call, command).await {
            Err(ApiError::Rejected(Refusal::Changed { .. })) => {}
            outcome => return outcome,
        }
    }
}

/// Returns the job that an edit of job `id` changes. The patch is merged into a spec before it is proposed, so the state
/// machine cannot follow a continuation itself, as it does for other commands.
pub(super) fn editable_job(view: &StateView, scope: Option<&ReadScope>, id: JobId) -> JobId {
    let latest = latest_job(view, id);
    if latest == id {
        return id;
    }

    // The rejection of a hidden job must not reveal that it has continued.
    let mut found = read::read_job(view, latest, &[]);
    let is_visible =
        found.value.as_mut().is_some_and(|parts| scope.is_none_or(|scope| scope.is_visible(&*found.rows, parts)));
    if is_visible { latest } else { id }
}

pub(super) fn edit_command(id: JobId, edit: JobEdit, patch: &Patch) -> Command {
    let edit = Box::new(edit);
    match &patch.restart {
        Some(RestartChoice::FromStep(step)) => {
            Command::EditAndRestart { id, edit, restates_needs: patch.names_needs(), step: Arc::clone(step) }
        }
        _ if patch.names_needs() => Command::EditNeeds { id, edit },
        _ => Command::Edit { id, edit },
    }
}

/// Builds the edit to propose. An invalid edit is also proposed, and the state machine rejects it, so that a retry with
/// the same idempotency key gets the original response regardless of the job's current state.
pub(super) fn build_edit(result: &WithRows<Option<JobParts>>, id: JobId, patch: &Patch, now: WallMs) -> JobEdit {
    let old = result.rows.get(&RowKey::Spec(id)).and_then(Row::into_spec);
    let is_raised = |job: &Job| (job.shape.ram_floor_mb, job.shape.time_floor_s) != (0, 0);
    let lowers_needs = patch.names_needs() && result.value.as_ref().is_some_and(|parts| is_raised(&parts.job));
    let spec = match old {
        // A patch that changes nothing is not an edit, unless it sets resource requests that failures have raised.
        Some((old, _)) => patch
            .over(&old, read::inherited_digest(&*result.rows, &old))
            .and_then(|new| match &result.value {
                Some(parts) if patch.restart.is_none() && mixes_arguments(&parts.job, &old, &new) => {
                    Err(Refusal::invalid("from_step", RESTART_REQUIRED))
                }
                Some(parts) if delays_past_deadline(&parts.job, &old, &new, now) => {
                    Err(Refusal::invalid("expire_ms", EXPIRES_BEFORE_START))
                }
                _ => Ok(new),
            })
            .map(|new| Some(new).filter(|new| *new != *old || lowers_needs).map(Arc::new)),
        None => Ok(None),
    };
    // Version 0: the job doesn't exist here yet, so nothing was read.
    JobEdit { spec, read_at: Some(result.value.as_ref().map_or(Index(0), |parts| parts.job.version)) }
}

/// Returns whether a workflow would continue with other arguments than its recorded steps have had. The state machine
/// has a more useful error for a job that cannot be edited at all.
fn mixes_arguments(job: &Job, old: &Spec, new: &Spec) -> bool {
    let op = job.current();
    let is_editable = !job.status().is_final() && job.lease().is_none();
    let has_steps = job.workflow().is_some_and(Workflow::has_steps);
    is_editable && has_steps && new.ops.get(op).is_some_and(|new| new.payload != old.ops[op].payload)
}

/// Returns whether the edit would leave the job no time to start. Both of these changes restart its deadline.
fn delays_past_deadline(job: &Job, old: &Spec, new: &Spec, now: WallMs) -> bool {
    let delay_ms = match new.when {
        StartTime::Delay(delay_ms) if new.when != old.when => delay_ms,
        StartTime::RunAt(at) => at.0.saturating_sub(now.0),
        _ => return false,
    };
    let is_changed = new.when != old.when || new.policy.start_deadlines_ms != old.policy.start_deadlines_ms;
    let deadline_ms = new.policy.start_deadlines_ms.get(&(job.current() as u32));
    is_changed && !job.has_steps() && deadline_ms.is_some_and(|deadline_ms| *deadline_ms <= delay_ms)
}
