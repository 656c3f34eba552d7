//! The cluster's policy: /v1/policy

use raftq_api::{NoticeView, PolicyRequest, PolicyResponse, PolicyView, endpoints::PolicyPreview};
use raftq_raft::Consistency;
use raftq_types::{
    command::Command,
    limits::{DELAY_MS_MAX, POOL_TIMEOUT_MS_MIN},
};

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            response::{JsonResponse, JsonResult},
        },
    },
    views::{jobs::read::query_state, retention::count_deletable},
};

const ARCHIVE_AGE_LOWERED: Notice = Notice {
    code: "archive_age_lowered",
    message: "lowered the archive age to the delete age, because only archived jobs are deleted",
};
const DELETION_DELAYED: Notice = Notice {
    code: "deletion_delayed",
    message: "jobs will outlive the delete age, because only archived jobs are deleted; set the delete age again to \
              lower the archive age",
};

/// Reports an effect of a change that the client did not ask for.
struct Notice {
    code: &'static str,
    message: &'static str,
}

pub async fn policy(call: ApiRequest) -> JsonResult<PolicyView> {
    let view = call.view().await?;
    let mut result = query_state(&view, PolicyView::new);
    // The command can contain a secret, such as a webhook's address.
    if call.read_scope().is_some_and(|scope| !scope.includes_all_queues())
        && let Some(command) = &mut result.value.on_failure_run
    {
        *command = raftq_api::HIDDEN.into();
    }
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

pub async fn set_policy(WithBody(call, mut request): WithBody<PolicyRequest>) -> JsonResult<PolicyResponse> {
    call.wait_for_initial_settings().await?;

    // A partitioned leader runs its jobs for this long, so a shorter timeout is raised. The response shows the result.
    let minimum_ms = call.http.node.pool_timeout_min_ms();
    if request.pool_timeout_ms.is_some_and(|timeout_ms| (POOL_TIMEOUT_MS_MIN..minimum_ms).contains(&timeout_ms)) {
        request.pool_timeout_ms = Some(minimum_ms);
    }
    let lowered = lower_archive_age(&call, &mut request).await?;
    let sets_archive_age = request.archive_after_ms.is_some();

    let command = Command::from(request);
    call.check_level(&command)?;
    let committed = call.propose(command).await?;

    let view = call.command_view(Consistency::Local, committed.index, call.context.deadline).await?;
    let result = query_state(&view, PolicyView::new);
    let policy = result.value;

    // Raising only the archive age is allowed. Capping it would delete jobs that the operator wants to keep longer.
    let is_delayed =
        policy.delete_after_ms.is_some_and(|delete_ms| delays_deletion(policy.archive_after_ms, delete_ms));
    let notice = if is_delayed { sets_archive_age.then_some(DELETION_DELAYED) } else { lowered };
    let notice = notice.map(|Notice { code, message }| NoticeView { code: code.into(), message: message.into() });

    let response = PolicyResponse { policy, notice };
    Ok(JsonResponse::json(&response).at_index(result.index))
}

pub async fn preview(WithBody(call, request): WithBody<PolicyRequest>) -> JsonResult<PolicyPreview> {
    let view = call.view().await?;
    let current = query_state(&view, PolicyView::new);
    let delete_ms = request.delete_after_ms.unwrap_or(current.value.delete_after_ms);
    let archive_ms = request.archive_after_ms.unwrap_or(current.value.archive_after_ms);
    let cap_ms = request.delete_after_ms.flatten().filter(|delete_ms| delays_deletion(archive_ms, *delete_ms));
    let archive_after_ms = cap_ms.or(archive_ms);

    let now = call.now();
    let count = call.run_reader(view, move |view| Ok(count_deletable(view, now, archive_after_ms, delete_ms)));
    let response = PolicyPreview { archive_after_ms, would_delete: count.await? };
    Ok(JsonResponse::json(&response).at_index(current.index))
}

/// Only archived jobs are deleted, so a request that sets the delete age must also cap the archive age.
///
/// The handler decides this instead of `apply`, so that stored policies and existing log entries keep their meaning.
async fn lower_archive_age(call: &ApiRequest, request: &mut PolicyRequest) -> Result<Option<Notice>, ApiError> {
    let Some(Some(delete_ms)) = request.delete_after_ms else { return Ok(None) };
    let archive_ms = match request.archive_after_ms {
        Some(requested) => requested,
        None => {
            call.leader_only().await?;
            let view = call.command_view(Consistency::Linearizable, 0, call.context.deadline).await?;
            query_state(&view, |state| state.settings().archive_after_ms).value
        }
    };

    // Leave invalid ages unchanged, so that the error names the right field.
    let is_valid = delete_ms <= DELAY_MS_MAX && archive_ms.is_none_or(|archive_ms| archive_ms <= DELAY_MS_MAX);
    if !is_valid || !delays_deletion(archive_ms, delete_ms) {
        return Ok(None);
    }
    request.archive_after_ms = Some(Some(delete_ms));
    Ok(Some(ARCHIVE_AGE_LOWERED))
}

/// `archive_ms` is `None` if archiving is off.
fn delays_deletion(archive_ms: Option<u64>, delete_ms: u64) -> bool {
    archive_ms.is_none_or(|archive_ms| archive_ms > delete_ms)
}
