//! GET /v1/demand: the resources that queued jobs need from additional workers, for programs that start workers.

use std::{sync::Arc, time::Duration};

use raftq_api::{Amount, DemandAnswer, endpoints::DemandQuery};
use raftq_core::query::demand::DemandPrecision;
use raftq_raft::Consistency;
use raftq_types::{
    command::Free,
    demand::WorkerCapacity,
    resources::{Supplies, Supply, check_resource_name},
};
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

    let capacity = parse_capacity(&params)?;
    let queues = parse_names(params.queues.as_deref());
    let kinds = parse_names(params.kinds.as_deref());
    let skipped = params.after.map_or(Ok(0), |after| after.parse());
    let skipped = skipped.map_err(|_| ApiError::invalid("after", "expected the `next` value of the previous page"))?;
    if params.limit == Some(0) {
        return Err(ApiError::invalid("limit", "expected at least 1"));
    }
    let precision = if params.exact || capacity.is_some() { DemandPrecision::Exact } else { DemandPrecision::Rounded };
    let filter =
        DemandFilter { queues, kinds, workers: params.workers, capacity, precision, skipped, limit: params.limit };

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

fn parse_capacity(params: &DemandQuery) -> Result<Option<WorkerCapacity>, ApiError> {
    let cores_milli = params.cores.map(|cores| cores.milli);
    let free = Free { cores_milli, ram_mb: params.ram_mb, disk_mb: params.disk_mb, time_s: None };
    let entries = params.resources.iter().flat_map(|list| list.split(','));
    let named = Supplies(entries.map(parse_supply).collect::<Result<_, _>>()?);
    let gpu_jobs_only = params.gpu_jobs_only;

    match params.slots {
        None if free == Free::default() && named.is_empty() && !gpu_jobs_only => Ok(None),
        None | Some(0) => Err(ApiError::invalid("slots", "expected the worker's slots, at least 1")),
        Some(slots) => Ok(Some(WorkerCapacity { slots, free, named, gpu_jobs_only })),
    }
}

/// Parses `NAME=AMOUNT`, or the `NAME` of a label.
fn parse_supply(entry: &str) -> Result<(Arc<str>, Supply), ApiError> {
    let (name, supply) = match entry.split_once('=') {
        None => (entry, Supply::Label),
        Some((name, amount)) => {
            let amount: Amount = amount.parse().map_err(|cause: String| ApiError::invalid("resources", &cause))?;
            (name, Supply::Amount(amount.milli))
        }
    };
    check_resource_name("resources", name).map_err(ApiError::Rejected)?;
    Ok((name.into(), supply))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<Option<WorkerCapacity>, ApiError> {
        parse_capacity(&serde_urlencoded::from_str(query).expect(query))
    }

    #[test]
    fn parse_capacity_reads_every_parameter() {
        let free = Free { cores_milli: Some(1500), ram_mb: Some(512), disk_mb: Some(9), time_s: None };
        let named = Supplies([("gpu".into(), Supply::Amount(2000)), ("avx".into(), Supply::Label)].into());
        assert_eq!(
            parse("slots=4&cores=1.5&ram_mb=512&disk_mb=9&resources=gpu=2,avx&gpu_jobs_only=true").ok().flatten(),
            Some(WorkerCapacity { slots: 4, free, named, gpu_jobs_only: true })
        );
    }

    #[test]
    fn parse_capacity_without_slots_or_with_invalid_resources_fails() {
        for query in ["cores=1", "resources=avx", "slots=0", "slots=1&resources=io=x", "slots=1&resources=a,,b"] {
            assert!(parse(query).is_err(), "{query}");
        }
    }
}
