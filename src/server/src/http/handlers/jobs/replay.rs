//! GET /v1/jobs/{id}/replay: the steps that the holder of a lease must replay, or those that have changed.

use std::sync::Arc;

use raftq_api::{StepPage, endpoints::ReplayQuery};
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    ids::{JobId, LeaseId},
    limits,
};
use tokio::time::Instant;

use super::{leased::find_leased, paging::parse_cursor};
use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            params::{JobPath, QueryParams, parse_wait},
            response::{JsonResponse, JsonResult},
            run_blocking,
        },
    },
    views::jobs::{
        page::{PAGE_ENTRIES_MAX, PageBudget},
        read::WithRows,
        step_history::{HistoryCursor, HistoryReader},
        steps::{StepReader, read_page},
    },
};

/// As many queues as a claim can list.
const YIELD_QUEUES_MAX: usize = 1_000;

pub async fn replay(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<ReplayQuery>,
    mut call: ApiRequest,
) -> JsonResult<StepPage> {
    let until = Instant::now() + parse_wait("wait_ms", params.wait_ms.unwrap_or(0))?;
    let queues = parse_queues(&call, params.yield_to.as_deref())?;

    // Only the first page waits. A later page continues a history that the worker has begun to read.
    let mut view = call.view().await?;
    let mut contended = false;
    if params.after.is_none() && Instant::now() < until {
        let index = view.min_index();
        drop(view);
        call.release_read_buffer();
        contended = Box::pin(wait_for_change(&call, id, &params, queues, index, until)).await?;
        view = local_view(&call, index).await?;
    }

    // The lease may have ended during the wait.
    let WithRows { index, rows, value: details } = find_leased(&call, &view, id, LeaseId(params.lease))?;

    let history = HistoryReader::new(&call.http.node, &view);
    run_blocking(move || {
        let after = params.after.as_deref();
        let page = if details.job.lease().is_some_and(|lease| lease.holder.step_outcomes) {
            let cursor: HistoryCursor = parse_cursor(after)?;
            let budget = &mut PageBudget::new(PAGE_ENTRIES_MAX);
            let page = history.read(&*rows, &details.job, params.since.as_deref(), cursor, budget);
            StepPage { contended, ..page }
        } else {
            // This worker did not ask for step outcomes in its claim, so it expects the plain list of steps.
            read_page(&*rows, &details.job, StepReader::LeaseHolder, parse_cursor(after)?, PAGE_ENTRIES_MAX)
        };
        Ok(JsonResponse::json(&page).at_index(index))
    })
    .await
}

/// Ignores the queues outside the token's scope, which the worker could not claim from either.
fn parse_queues(call: &ApiRequest, list: Option<&str>) -> Result<Vec<Arc<str>>, ApiError> {
    let names: Vec<&str> = list.unwrap_or_default().split(',').filter(|name| !name.is_empty()).collect();
    limits::check_count("yield_to", names.len(), YIELD_QUEUES_MAX)?;

    let scope = call.read_scope();
    let is_in_scope = |name: &&str| scope.as_ref().is_none_or(|scope| scope.includes_queue(name));
    Ok(names.into_iter().filter(is_in_scope).map(Arc::from).collect())
}

/// Waits until the history differs from `since`. Returns true if it stops early because a queue has a ready job.
async fn wait_for_change(
    call: &ApiRequest,
    id: JobId,
    params: &ReplayQuery,
    queues: Vec<Arc<str>>,
    index: u64,
    until: Instant,
) -> Result<bool, ApiError> {
    let job_waiter = call.http.waiters.jobs.register(id);
    let queue_waiter = call.http.waiters.ready_queues.register_all(queues.clone());

    loop {
        // Created before the read, so that no change is missed.
        let job_changed = job_waiter.changed().notified();
        let queue_changed = queue_waiter.changed().notified();

        // The block drops the view and the job before the wait.
        {
            let view = local_view(call, index).await?;
            let job = find_leased(call, &view, id, LeaseId(params.lease))?.value.job.clone();
            if HistoryReader::new(&call.http.node, &view).has_changed(&job, params.since.as_deref()) {
                return Ok(false);
            }
            if view.with_state(|reading| queues.iter().any(|queue| reading.state().has_ready_jobs(queue))) {
                return Ok(true);
            }
        }

        let changed = async {
            tokio::select! {
                () = job_changed => {}
                () = queue_changed => {}
            }
        };
        if call.http.waiters.is_shut_down() || call.wait(until, changed).await.is_none() {
            return Ok(false);
        }
    }
}

async fn local_view(call: &ApiRequest, index: u64) -> Result<StateView, ApiError> {
    call.view_at(Consistency::Local, index, Instant::now() + call.context.timeout).await
}
