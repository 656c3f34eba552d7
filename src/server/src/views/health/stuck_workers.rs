//! Reports the workers whose slots are all taken by handlers that ignore their stop.
//!
//! A worker with a slot left is not a problem, because a slow handler can overrun its time limit and then return.

use raftq_api::HealthProblemView;
use raftq_core::{State, rows::WorkerRecord};

use super::queues::largest_problems;
use crate::views::{queues::stuck_handlers::StuckHandlers, read_scope::ReadScope};

pub fn stuck_worker_problems(state: &State, scope: Option<&ReadScope>) -> Vec<HealthProblemView> {
    let mut found = Vec::new();
    for (name, worker) in state.workers() {
        let Some(stuck) = StuckHandlers::of(worker).filter(|stuck| stuck.fills_worker()) else { continue };
        let cause = match scope {
            None => stuck.describe_with_job(),
            Some(scope) if serves_visible_queue(worker, scope) => stuck.describe(),
            Some(_) => continue,
        };

        let text = format!("Worker {name} is stuck: {cause}. Restart the worker.");
        found.push((stuck.slots as usize, HealthProblemView::warning("worker_stuck", text)));
    }
    largest_problems(found, "workers are stuck")
}

fn serves_visible_queue(worker: &WorkerRecord, scope: &ReadScope) -> bool {
    worker.more.claims.iter().flat_map(|claims| &claims.queues).any(|queue| scope.includes_queue(queue))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::views::testing::{TestQueue, reader_scope};

    fn texts(report: &Value, scope: Option<&ReadScope>) -> Vec<String> {
        let mut queue = TestQueue::default();
        queue.register("w", &json!({ "slots": 2, "queues": ["mail"], "metadata": { "stuck_handlers": report } }));
        stuck_worker_problems(queue.state(), scope).into_iter().map(|problem| problem.text).collect()
    }

    #[test]
    fn worker_with_a_slot_left_or_other_metadata_is_not_reported() {
        for report in [json!({ "slots": 1, "job": 7 }), json!("none"), json!({ "slots": -2, "job": 7 })] {
            assert!(texts(&report, None).is_empty(), "{report}");
        }
    }

    #[test]
    fn stuck_worker_is_named_without_revealing_other_queues_or_jobs() {
        let report = json!({ "slots": 2, "job": 7 });

        let unrestricted = texts(&report, None).concat();
        assert!(unrestricted.starts_with("Worker w is stuck"), "{unrestricted}");
        assert!(unrestricted.contains("job 7"), "{unrestricted}");

        let restricted = texts(&report, Some(&reader_scope("mail"))).concat();
        assert!(restricted.starts_with("Worker w is stuck"), "{restricted}");
        assert!(!restricted.contains('7'), "{restricted}");
        assert!(texts(&report, Some(&reader_scope("other"))).is_empty());
    }
}
