//! The demand for new workers, reported to programs that start workers.

use std::sync::Arc;

use raftq_api::DemandAnswer;
use raftq_core::{State, query::demand::DemandPrecision};
use raftq_types::demand::WorkerCapacity;

use crate::views::read_scope::ReadScope;

/// A demand query. A `None` field is ignored.
#[derive(Debug, Default)]
pub struct DemandFilter {
    pub queues: Option<Vec<Arc<str>>>,
    pub kinds: Option<Vec<Arc<str>>>,
    /// The name prefix of the workers that the program started.
    pub workers: Option<String>,
    /// What each of those workers offers.
    pub capacity: Option<WorkerCapacity>,
    pub precision: DemandPrecision,
    /// The number of entries on earlier pages.
    pub skipped: usize,
    pub limit: Option<usize>,
}

/// Returns the demand in the queues that the token can access, and which of the program's workers are busy.
pub fn demand(state: &State, wanted: &DemandFilter, scope: Option<&ReadScope>) -> DemandAnswer {
    let DemandFilter { queues, kinds, workers, capacity, precision, skipped, limit } = wanted;
    let mut demand = state.demand(queues.as_deref(), kinds.as_deref(), capacity.as_ref(), *precision);
    demand.retain(|demand| scope.is_none_or(|scope| scope.includes_queue(&demand.queue)));
    let workers_needed = capacity.as_ref().map(|capacity| capacity.workers_for(&demand));

    let mut visible = demand.into_iter().skip(*skipped);
    let page: Vec<_> = visible.by_ref().take(limit.unwrap_or(usize::MAX)).map(Into::into).collect();
    let next = visible.next().map(|_| (skipped + page.len()).to_string());
    let busy = |prefix: &String| state.busy_workers(prefix).map(Into::into).collect();
    DemandAnswer { demand: page, busy_workers: workers.as_ref().map(busy), workers_needed, next }
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        command::Free,
        resources::{Supplies, Supply},
    };
    use serde_json::{Value, json};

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

    fn small_worker() -> WorkerCapacity {
        let free = Free { cores_milli: Some(2000), ram_mb: Some(512), disk_mb: Some(100), time_s: None };
        let named = Supplies([("gpu".into(), Supply::Amount(1000)), ("avx".into(), Supply::Label)].into());
        WorkerCapacity { slots: 6, free, named, gpu_jobs_only: false }
    }

    fn workers_needed(capacity: WorkerCapacity, specs: &[Value]) -> Option<u64> {
        let mut queue = TestQueue::default();
        queue.submit_all(specs);
        let filter =
            DemandFilter { capacity: Some(capacity), precision: DemandPrecision::Exact, ..DemandFilter::default() };
        demand(queue.state(), &filter, None).workers_needed
    }

    #[test]
    fn demand_with_capacity_omits_jobs_that_do_not_fit() {
        let too_large = [
            json!({ "kind": "x", "needs": { "cores": 2.5 } }),
            json!({ "kind": "x", "needs": { "ram_mb": 513 } }),
            json!({ "kind": "x", "needs": { "disk_mb": 101 } }),
            json!({ "kind": "x", "resources": { "gpu": 2 } }),
            json!({ "kind": "x", "resources": { "license": 1 } }),
        ];
        assert_eq!(workers_needed(small_worker(), &too_large), Some(0));

        let gpu_worker = WorkerCapacity { gpu_jobs_only: true, ..small_worker() };
        assert_eq!(workers_needed(gpu_worker, &[json!({ "kind": "x" })]), Some(0));
    }

    #[test]
    fn demand_with_capacity_gives_limit_slots_to_jobs_that_fit() {
        let limited = |ram_mb: u64| json!({ "kind": "x", "limits": ["db:1"], "needs": { "ram_mb": ram_mb } });
        assert_eq!(workers_needed(small_worker(), &[limited(513), limited(512), limited(512)]), Some(1));
    }

    #[test]
    fn demand_with_capacity_adds_up_the_workers_for_all_sizes() {
        // The sizes need 2, 3, 1/3, 2/3 and 2 workers.
        let specs = [
            vec![json!({ "kind": "x", "resources": { "avx": 1 } }); 12],
            vec![json!({ "kind": "x", "needs": { "cores": 1.5 } }); 3],
            vec![json!({ "kind": "x", "needs": { "ram_mb": 170 } }); 1],
            vec![json!({ "kind": "x", "needs": { "disk_mb": 33 } }); 2],
            vec![json!({ "kind": "x", "resources": { "gpu": 0.5 } }); 4],
        ];
        assert_eq!(workers_needed(small_worker(), &specs.concat()), Some(8));
    }
}
