//! GET /v1/demand: the resources that queued jobs need from additional workers, for programs that start workers.

use std::{sync::Arc, time::Duration};

use raftq_api::{DemandAnswer, endpoints::DemandQuery};
use raftq_core::query::demand::DemandPrecision;
use raftq_raft::Consistency;
use tokio::time::Instant;

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            params::{QueryParams, parse_wait},
            response::{JsonResponse, JsonResult},
        },
    },
    views::{
        jobs::read::query_state,
        queues::demand::{self, DemandFilter},
    },
};

/// The minimum interval between state reads while a call waits for demand.
const REREAD_INTERVAL: Duration = Duration::from_millis(200);

pub async fn demand(QueryParams(params): QueryParams<DemandQuery>, call: ApiRequest) -> JsonResult<DemandAnswer> {
    let until = Instant::now() + parse_wait("wait_ms", params.wait_ms.unwrap_or(0))?;

    let queues = parse_names(params.queues.as_deref());
    let kinds = parse_names(params.kinds.as_deref());
    let skipped = params.after.map_or(Ok(0), |after| after.parse());
    let skipped = skipped.map_err(|_| ApiError::invalid("after", "expected the `next` value of the previous page"))?;
    if params.limit == Some(0) {
        return Err(ApiError::invalid("limit", "expected at least 1"));
    }
    let precision = if params.exact { DemandPrecision::Exact } else { DemandPrecision::Rounded };
    let filter = DemandFilter { queues, kinds, workers: params.workers, precision, skipped, limit: params.limit };

    let scope = call.read_scope();
    let mut newest = call.http.waiters.events.subscribe();
    let mut view = call.view().await?;
    loop {
        newest.mark_unchanged();
        let result = query_state(&view, |state| demand::demand(state, &filter, scope.as_ref()));
        let next_read = Instant::now() + REREAD_INTERVAL;
        let is_last = !result.value.demand.is_empty() || next_read > until || call.http.waiters.is_shut_down();
        if is_last || !matches!(call.wait(until, newest.changed()).await, Some(Ok(()))) {
            return Ok(JsonResponse::json(&result.value).at_index(result.index));
        }

        tokio::time::sleep_until(next_read).await;
        view = call.view_at(Consistency::Local, 0, until.max(call.context.deadline)).await?;
    }
}

fn parse_names(list: Option<&str>) -> Option<Vec<Arc<str>>> {
    list.map(|list| list.split(',').map(Arc::from).collect())
}
