//! Exports the problems of the health check, so that alerts agree with `raftq status`.

use std::collections::BTreeMap;

use raftq_api::{HealthLevel, HealthProblemView};

use super::prometheus::PrometheusWriter;

pub fn write_problems(problems: &[HealthProblemView], text: &mut PrometheusWriter) {
    // Prometheus rejects a repeated series, so problems with the same labels share one.
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for problem in problems {
        let level = if problem.level == HealthLevel::Critical { "critical" } else { "warning" };
        let mut labels = vec![PrometheusWriter::label("code", &problem.code), PrometheusWriter::label("level", level)];
        labels.extend(problem.queue.as_deref().map(|queue| PrometheusWriter::label("queue", queue)));
        *counts.entry(labels.join(",")).or_default() += 1;
    }

    text.family("raftq_health_problems", "gauge", "problems that the health check lists; reported by the leader");
    for (labels, count) in counts {
        text.sample("raftq_health_problems", &labels, f64::from(count));
    }
}
