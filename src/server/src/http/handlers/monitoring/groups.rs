//! The routes under /v1/groups that show the progress of job groups, and that change their batches.

use std::{sync::Arc, time::Duration};

use raftq_api::{
    GroupListResponse, GroupResetResponse, GroupView, Nothing, ReplaceMembersRequest, ReplaceMembersResponse,
    StartBatchRequest, StartBatchResponse,
    endpoints::{GroupListQuery, GroupQuery, PlanRequest, PlanResponse},
};
use raftq_core::query::group_names::QUALIFIER_SEPARATOR;
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    applied::CommandResponse,
    command::{Command, MemberReplacement},
    error_code::ErrorCode,
    limits,
};
use tokio::time::Instant;

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            headers,
            params::{NamePath, QueryParams, parse_wait},
            response::{JsonResponse, JsonResult},
        },
    },
    views::{
        groups::{GroupFilter, GroupReader},
        jobs::read::{AtIndex, query_state},
        plan::{Planner, Submitter},
        stepwise::Stepwise,
    },
    waiters::GroupWaiter,
};

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1_000;
/// The minimum interval between reads while a request waits for a group to settle.
const REREAD_INTERVAL: Duration = Duration::from_millis(50);
/// The time for the read that follows the end of a wait.
const REREAD_TIME: Duration = Duration::from_secs(1);

pub async fn list(QueryParams(params): QueryParams<GroupListQuery>, call: ApiRequest) -> JsonResult<GroupListResponse> {
    let limit = params.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(ApiError::invalid("limit", "expected 1 to 1000 groups per page"));
    }
    let query = GroupFilter { prefix: params.prefix, after: params.after, limit, only_active: params.active };
    let page = read_groups(&call, call.view().await?, move |reader, view| reader.list(view, &query)).await?;
    Ok(JsonResponse::json(&page.value).at_index(page.index))
}

pub async fn show(
    NamePath(name): NamePath,
    QueryParams(params): QueryParams<GroupQuery>,
    call: ApiRequest,
) -> JsonResult<GroupView> {
    let until = Instant::now() + parse_wait("wait_ms", params.wait_ms)?;
    let mut waiter = GroupWaiter::new(&call.http.waiters, &unqualified(&call, &name).await?);
    let mut view = call.view().await?;
    loop {
        let wanted = name.clone();
        let next_read = Instant::now() + REREAD_INTERVAL;
        let read = move |reader: &GroupReader<'_>, view: &StateView| {
            view.step(|state, rows| {
                let group = reader.describe(state, rows, &wanted)?;
                let member = (!group.settled && params.wait_ms > 0).then(|| reader.active_member(state, rows, &wanted));
                Some((group, member.flatten()))
            })
        };
        let AtIndex { index, value } = read_groups(&call, view, read).await?;
        let (group, member) =
            value.ok_or_else(|| ApiError::new(ErrorCode::NotFound, format!("there is no group '{name}'")))?;

        if group.settled || call.http.waiters.is_shut_down() || Instant::now() >= until {
            return Ok(JsonResponse::json(&group).at_index(index));
        }
        // Other members may have changed by the deadline, so the response needs another read.
        if call.wait(until, waiter.changed(member)).await.is_none() && Instant::now() < until {
            return Ok(JsonResponse::json(&group).at_index(index));
        }

        tokio::time::sleep_until(next_read.min(until)).await;
        view = call.view_at(Consistency::Local, index, (until + REREAD_TIME).max(call.context.deadline)).await?;
    }
}

/// Returns the group whose changes affect a name such as `sweep@alice`.
async fn unqualified(call: &ApiRequest, name: &str) -> Result<Arc<str>, ApiError> {
    let name: Arc<str> = name.into();
    if !name.contains(QUALIFIER_SEPARATOR) {
        return Ok(name);
    }
    let read = move |reader: &GroupReader<'_>, view: &StateView| {
        view.step(|state, rows| state.named_group(rows, &name, reader.user, reader.sender).group)
    };
    Ok(read_groups(call, call.view().await?, read).await?.value)
}

pub async fn reset(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<GroupResetResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    let command = Command::EndBatch { group: name.as_str().into() };
    call.leader_only().await?;
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    Ok(JsonResponse::json(&GroupResetResponse { name }).at_index(committed.index))
}

pub async fn start_batch(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<StartBatchResponse> {
    let StartBatchRequest { only_for_run } = call.decode_or_empty().await?;
    let sender = headers::parent_job(&call.headers)?;
    let command = Command::StartBatch { group: name.as_str().into(), sender, only_for_run };
    call.leader_only().await?;
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    Ok(JsonResponse::json(&StartBatchResponse { name }).at_index(committed.index))
}

pub async fn replace_members(
    NamePath(name): NamePath,
    WithBody(call, request): WithBody<ReplaceMembersRequest>,
) -> JsonResult<ReplaceMembersResponse> {
    let replacements = request.jobs.iter().map(|job| MemberReplacement { old: job.old, new: job.new }).collect();
    call.leader_only().await?;

    let command = match headers::parent_job(&call.headers)? {
        Some(sender) => Command::ReplaceMembersFromJob { group: name.into(), sender, replacements },
        None => Command::ReplaceMembers { group: name.into(), replacements },
    };
    call.check_level(&command)?;

    let committed = call.propose(command).await?;
    let CommandResponse::Jobs(results) = committed.answer else { return Err(ApiError::unexpected_result()) };
    let replaced = results.into_iter().flatten().filter(|job| job.changed).map(|job| job.id).collect();
    Ok(JsonResponse::json(&ReplaceMembersResponse { replaced }).at_index(committed.index))
}

pub async fn plan_rows(
    NamePath(name): NamePath,
    WithBody(call, request): WithBody<PlanRequest>,
) -> JsonResult<PlanResponse> {
    limits::check_name("name", &name)?;
    limits::check_count("rows", request.rows.len(), limits::JOBS_PER_REQUEST_MAX)?;
    request.rows.iter().try_for_each(|row| limits::check_name("key", &row.key))?;
    limits::check_count("dependents_of", request.dependents_of.len(), limits::JOBS_PER_REQUEST_MAX)?;
    limits::check_count("files_of", request.files_of.len(), limits::JOBS_PER_REQUEST_MAX)?;
    limits::check_count("pruned_groups", request.pruned_groups.len(), limits::JOBS_PER_REQUEST_MAX)?;

    let sender = headers::parent_job(&call.headers)?;
    let view = call.view().await?;
    let tenant = call.principal.verified_token().and_then(|verified| verified.token.tenant.clone());
    let submitter = Submitter { user: call.context.principal.clone(), tenant, sender, scope: call.read_scope() };
    let plan = call.run_reader(view, move |view| Ok(Planner::new(view, submitter, name.into()).plan(request))).await?;
    Ok(JsonResponse::json(&plan.value).at_index(plan.index))
}

/// Runs a query on a blocking thread, because the counters of finished groups are rows.
async fn read_groups<T: Send + 'static>(
    call: &ApiRequest,
    view: StateView,
    query: impl FnOnce(&GroupReader<'_>, &StateView) -> T + Send + 'static,
) -> Result<AtIndex<T>, ApiError> {
    let scope = call.read_scope();
    let now = call.now();
    let user = call.context.principal.clone();
    let sender = headers::parent_job(&call.headers)?;
    call.run_reader(view, move |view| {
        let value = query(&GroupReader { scope: scope.as_ref(), user: Some(&user), sender, now }, view);
        Ok(query_state(view, |_| value))
    })
    .await
}
