//! The lists of results: GET /v1/groups/{name}/results, /v1/jobs/{id}/dependencies and /v1/jobs/{id}/inputs.

use std::sync::Arc;

use raftq_api::{
    ResultPage,
    endpoints::{LeasedPageQuery, PageQuery},
};
use raftq_core::{query::grants::GrantUse, rows::RowReader};
use raftq_raft::StateView;
use raftq_types::{
    access::AuthMode,
    ids::{JobId, LeaseId, WallMs},
};

use super::{
    leased::find_leased,
    paging::{parse_cursor, parse_limit},
    read::find,
};
use crate::{
    http::request::{
        ApiRequest, headers,
        params::{JobPath, NamePath, QueryParams},
        response::{JsonResponse, JsonResult},
        run_blocking,
    },
    views::{
        groups::GroupReader,
        jobs::{
            page::PAGE_ENTRIES_MAX,
            read::{WithRows, stored_spec},
            results::ResultReader,
        },
        read_scope::ReadScope,
        stepwise::Stepwise,
    },
};

pub async fn group(
    NamePath(name): NamePath,
    QueryParams(params): QueryParams<PageQuery>,
    call: ApiRequest,
) -> JsonResult<ResultPage> {
    let cursor = parse_cursor(params.after.as_deref())?;
    let limit = parse_limit(params.limit)?;

    let view = call.view().await?;
    let scope = call.read_scope();
    let user = call.context.principal.clone();
    let parent_job = headers::parent_job(&call.headers)?;

    run_blocking(move || {
        let mut page = ResultReader::new(&view, scope, limit).group(&name, &user, parent_job, cursor);
        if page.results.is_empty() {
            let groups = GroupReader { scope: None, user: Some(&user), sender: parent_job, now: WallMs(0) };
            view.step(|state, rows| {
                let group = groups.describe(state, rows, &name);
                page.unknown_group = group.is_none() && state.is_unknown_group(rows, &name.as_str().into());
                page.empty_batch = group.is_some_and(|group| group.total == 0);
            });
        }
        Ok(JsonResponse::json(&page).at_index(view.min_index()))
    })
    .await
}

pub async fn dependencies(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<PageQuery>,
    call: ApiRequest,
) -> JsonResult<ResultPage> {
    let cursor = parse_cursor(params.after.as_deref())?;
    let limit = parse_limit(params.limit)?;

    let view = call.view().await?;
    let scope = match call.principal.verified_job().filter(|job| job.identity.lease.job == id) {
        // A job can depend on everything that its submitter can see.
        Some(job) => ReadScope::for_token(&job.submitter, &call.context.principal, true),
        None => call.read_scope(),
    };
    let WithRows { index, rows, value: details } = find(&call, &view, id, &[])?;

    run_blocking(move || {
        let page = ResultReader::new(&view, scope, limit).dependencies(&*rows, &details, cursor);
        Ok(JsonResponse::json(&page).at_index(index))
    })
    .await
}

pub async fn inputs(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<LeasedPageQuery>,
    call: ApiRequest,
) -> JsonResult<ResultPage> {
    let cursor = parse_cursor(params.after.as_deref())?;

    let view = call.view().await?;
    let WithRows { index, rows, value: details } = find_leased(&call, &view, id, LeaseId(params.lease))?;

    run_blocking(move || {
        let reader = ResultReader::new(&view, submitter_scope(&view, &*rows, id), PAGE_ENTRIES_MAX);
        Ok(JsonResponse::json(&reader.dependencies(&*rows, &details, cursor)).at_index(index))
    })
    .await
}

/// Returns what the job's submitter can see, so that a job cannot reveal more to its submitter.
fn submitter_scope(view: &StateView, rows: &dyn RowReader, id: JobId) -> Option<ReadScope> {
    let spec = stored_spec(rows, id)?;
    let user = spec.submitted_by.as_deref()?;
    let grant = view.step(|state, rows| {
        (state.access().mode == AuthMode::Require).then(|| state.current_grant(rows, &spec, GrantUse::Submitter))
    });
    ReadScope::for_token(&Arc::new(grant?.to_token(user)), &user.into(), true)
}
