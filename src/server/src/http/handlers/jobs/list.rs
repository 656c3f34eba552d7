//! GET /v1/jobs: pages of jobs ordered by ID or priority, or a few examples of each kind of job.

use std::{ops::ControlFlow, sync::Arc};

use raftq_api::{
    Field, JobRecord, Times,
    endpoints::{JobListQuery, JobListResponse},
};
use raftq_raft::Consistency;
use raftq_types::ids::{JobId, Priority};
use tokio::time::Instant;

use super::{
    list_wait::{ListWaiter, WaitEnd, find_stuck},
    paging::parse_cursor,
    read::{observe_hidden_jobs, parse_fields},
};
use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            params::{QueryParams, parse_wait},
            response::{JsonResponse, JsonResult},
            run_blocking,
        },
    },
    views::jobs::{
        list::{LIMIT_MAX, ListMode, ListRequest},
        select::{IdCursor, JobSelector, PriorityCursor, SelectorParams, parse_ids},
    },
};

const LIMIT_DEFAULT: usize = 100;
/// The maximum number of IDs in a request, which equals the maximum page size.
const IDS_MAX: usize = LIMIT_MAX;
/// More jobs are read on a blocking thread.
const INLINE_IDS_MAX: usize = 4;

pub async fn list(
    QueryParams(params): QueryParams<JobListQuery>,
    call: ApiRequest,
) -> JsonResult<JobListResponse<JobRecord>> {
    let wait_ms = params.wait_ms.unwrap_or(0);
    let removed_jobs = params.wait_ms.map(|_| Arc::clone(&call.http.waiters.removed_jobs));
    let until = Instant::now() + parse_wait("wait_ms", wait_ms)?;

    let requester = call.requester()?;
    let mut request = call.with_times(|times| parse_query(params, times))?;
    request.selection.scope = call.read_scope();
    request.selection.redaction = call.redaction();
    request.removed_jobs = removed_jobs;

    // The waiter is registered before the first read, so that no change is missed.
    let mut waiter = (wait_ms > 0).then(|| ListWaiter::register(&call, &request));
    let mut view = match &waiter {
        Some(waiter) => Box::pin(waiter.first_view(&call, until)).await?,
        None => call.view().await?,
    };
    if let ListMode::ExplicitIds { ids, .. } = &request.listing {
        observe_hidden_jobs(&call, &view, ids);
    }

    // Reading a few jobs by ID costs less than moving to a blocking thread.
    let is_small = matches!(&request.listing, ListMode::ExplicitIds { ids, .. } if ids.len() <= INLINE_IDS_MAX)
        && request.selection.filter.is_none()
        && request.selection.words.is_none()
        && request.selection.group.is_none()
        && request.selection.member_scope.is_none();

    loop {
        waiter.iter_mut().for_each(ListWaiter::mark_unchanged);
        let mut page_request = request.clone();
        let requester = requester.clone();
        let mut read = move || {
            page_request.selection.resolve_group(&view, &requester);
            let page = page_request.execute(&view);
            if page.value.jobs.is_empty() {
                return Ok(ControlFlow::Continue(page));
            }
            Ok(ControlFlow::Break(JsonResponse::equivalent(&page.value).at_index(page.index)))
        };
        let mut page = match if is_small { read()? } else { run_blocking(read).await? } {
            ControlFlow::Break(response) => return Ok(response),
            ControlFlow::Continue(empty_page) => empty_page,
        };

        // If the wait ends without a change, the empty page is the response.
        let end = match waiter.as_mut().filter(|_| !call.http.waiters.is_shut_down()) {
            Some(waiter) => Box::pin(waiter.wait(&call, &request, until)).await?,
            None => WaitEnd::Over(Box::pin(find_stuck(&call, &request, until)).await?.unwrap_or_default()),
        };
        if let WaitEnd::Over(stuck) = end {
            page.value.stuck = stuck;
            return Ok(JsonResponse::equivalent(&page.value).at_index(page.index));
        }

        // The first read had the requested consistency, and the local state only moves forward from there.
        view = call.view_at(Consistency::Local, 0, until.max(call.context.deadline)).await?;
    }
}

fn parse_query(params: JobListQuery, times: Times<'_>) -> Result<ListRequest, ApiError> {
    let limit = params.limit.unwrap_or(LIMIT_DEFAULT);
    if limit == 0 || limit > LIMIT_MAX {
        return Err(ApiError::invalid("limit", "expected 1 to 1000 jobs per page"));
    }
    let fields = params.fields.as_deref().map(parse_fields).transpose()?.unwrap_or_else(Field::summary);
    Ok(ListRequest {
        listing: list_mode(&params)?,
        limit,
        fields: fields.into(),
        selection: selector(params, times)?,
        removed_jobs: None,
    })
}

fn list_mode(params: &JobListQuery) -> Result<ListMode, ApiError> {
    let invalid_cursor = || ApiError::invalid("after", "expected the `next` value of the previous page");
    if let Some(ids) = params.ids.as_deref().map(parse_ids).transpose()? {
        reject_ordering(params)?;
        let start = parse_cursor(params.after.as_deref())?;
        return match ids.len() {
            0..=IDS_MAX => Ok(ListMode::ExplicitIds { ids, start }),
            _ => Err(ApiError::invalid("ids", "expected at most 1000 IDs per request")),
        };
    }

    let after = params.after.as_deref();
    match (params.order.as_deref(), params.similar) {
        (Some("priority"), None) => {
            let after = after.map(|text| parse_priority_cursor(text).ok_or_else(invalid_cursor)).transpose()?;
            Ok(ListMode::ByPriority { after })
        }
        (Some("priority"), Some(_)) => Err(ApiError::invalid("similar", "cannot be combined with `order=priority`")),
        (order @ (None | Some("id" | "newest")), similar) => {
            let after = after.map(str::parse).transpose().map_err(|_| invalid_cursor())?.map(JobId);
            let start = match order {
                Some("newest") => IdCursor::Before(after.unwrap_or(JobId(u64::MAX))),
                _ => IdCursor::After(after.unwrap_or(JobId(0))),
            };
            Ok(similar.map_or(ListMode::ById(start), |each| ListMode::Similar { each: each.max(1), start }))
        }
        (Some(_), _) => Err(ApiError::invalid("order", "expected id, newest or priority")),
    }
}

/// Rejects other orders in a request by ID, because those jobs are returned in the requested order.
fn reject_ordering(params: &JobListQuery) -> Result<(), ApiError> {
    let is_ordered = params.order.as_deref().is_some_and(|order| order != "id");
    let other_parameters = [("order", is_ordered), ("similar", params.similar.is_some())];
    match other_parameters.into_iter().find(|(_, is_given)| *is_given) {
        Some((name, _)) => {
            Err(ApiError::invalid(name, "cannot be combined with `ids`, which returns the jobs in the requested order"))
        }
        None => Ok(()),
    }
}

fn selector(params: JobListQuery, times: Times<'_>) -> Result<JobSelector, ApiError> {
    let params = SelectorParams {
        ids: None,
        among: None,
        state: params.state,
        status: params.status,
        queue: params.queue,
        group: params.group,
        members: params.members,
        name: params.name,
        tenant: params.tenant,
        index: params.index,
        worker: params.worker,
        unique: params.unique,
        key: params.key,
        words: params.words,
        search: params.search,
        filter: params.filter,
        archived: params.archived,
        unclaimed: params.unclaimed,
    };
    Ok(params.parse(times)?)
}

/// Parses `PRIORITY:ID`.
fn parse_priority_cursor(text: &str) -> Option<PriorityCursor> {
    let (priority, id) = text.split_once(':')?;
    Some((Priority(priority.parse().ok()?), JobId(id.parse().ok()?)))
}
