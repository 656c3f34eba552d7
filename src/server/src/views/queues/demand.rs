//! The demand for new workers, reported to programs that start workers.

use std::sync::Arc;

use raftq_api::DemandAnswer;
use raftq_core::{State, query::demand::DemandPrecision};

use crate::views::read_scope::ReadScope;

/// A demand query. A `None` field is ignored.
#[derive(Debug, Default)]
pub struct DemandFilter {
    pub queues: Option<Vec<Arc<str>>>,
    pub kinds: Option<Vec<Arc<str>>>,
    /// The name prefix of the workers that the program started.
    pub workers: Option<String>,
    pub precision: DemandPrecision,
    /// The number of entries on earlier pages.
    pub skipped: usize,
    pub limit: Option<usize>,
}

/// Returns the demand in the queues that the token can access, and which of the program's workers are busy.
pub fn demand(state: &State, wanted: &DemandFilter, scope: Option<&ReadScope>) -> DemandAnswer {
    let DemandFilter { queues, kinds, workers, precision, skipped, limit } = wanted;
    let demand = state.demand(queues.as_deref(), kinds.as_deref(), *precision).into_iter();
    let mut visible =
        demand.filter(|demand| scope.is_none_or(|scope| scope.includes_queue(&demand.queue))).skip(*skipped);
    let page: Vec<_> = visible.by_ref().take(limit.unwrap_or(usize::MAX)).map(Into::into).collect();
    let next = visible.next().map(|_| (skipped + page.len()).to_string());
    let busy = |prefix: &String| state.busy_workers(prefix).map(Into::into).collect();
    DemandAnswer { demand: page, busy_workers: workers.as_ref().map(busy), next }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::views::testing::TestQueue;

    #[test]
    fn demand_lists_jobs_and_busy_workers() {
        let mut queue = TestQueue::default();
        let needs = json!({ "cores": 1.5, "ram_mb": 100, "time_s": 60 });
        let spec = json!({ "kind": "x", "queue": "a", "limits": ["db:2"], "needs": needs });
        queue.submit_all(&vec![spec; 4]);

        let demand_json = |queue: &TestQueue, wanted: &DemandFilter| {
            serde_json::to_value(demand(queue.state(), wanted, None)).expect("an answer is JSON")
        };
        let needs = json!({ "cores": 2, "ram_mb": 1024, "disk_mb": 0, "time_s": 1800 });
        let expected = json!([{ "queue": "a", "limits": ["db"], "needs": needs, "jobs": 2, "work_s": 120 }]);
        assert_eq!(demand_json(&queue, &DemandFilter::default()), json!({ "demand": expected }));

        let exact = DemandFilter { precision: DemandPrecision::Exact, ..DemandFilter::default() };
        let needs = json!({ "cores": 1.5, "ram_mb": 100, "disk_mb": 0, "time_s": 60 });
        assert_eq!(demand_json(&queue, &exact)["demand"][0]["needs"], needs);

        queue.claim(&json!({ "worker": { "id": "raftq-1-c1-7" }, "queues": ["a"] }));
        let own = DemandFilter {
            queues: Some(vec!["a".into(), "b".into()]),
            kinds: Some(vec!["x".into()]),
            workers: Some("raftq-1-".to_owned()),
            ..DemandFilter::default()
        };
        let response = demand_json(&queue, &own);
        assert_eq!(response["demand"][0]["jobs"], json!(1));
        assert_eq!(response["busy_workers"], json!(["raftq-1-c1-7"]));

        let others =
            DemandFilter { kinds: Some(vec!["exec".into()]), workers: Some("y".to_owned()), ..DemandFilter::default() };
        assert_eq!(demand_json(&queue, &others), json!({ "demand": [], "busy_workers": [] }));
    }
}
