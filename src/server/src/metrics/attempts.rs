//! Metrics for attempts by queue and job name, and for the warnings about failing queues and GPUs.

use std::collections::BTreeMap;

use raftq_core::State;

use super::{prometheus::PrometheusWriter, queues::OTHER};
use crate::{
    history::activity::{BOUNDS_MS, BucketCounters, SeriesCounters, SeriesKey},
    views::{
        health::{failing::FailingQueue, gpus::suspected_gpus},
        read_scope::ReadScope,
    },
};

const SUSPECTED_GPUS_MAX: usize = 100;

pub fn write_attempts(
    series: &BTreeMap<SeriesKey, SeriesCounters>,
    scope: Option<&ReadScope>,
    text: &mut PrometheusWriter,
) {
    let mut labeled: BTreeMap<String, SeriesCounters> = BTreeMap::new();
    for (key, counters) in series {
        if scope.is_none_or(|scope| key.queue.as_deref().is_some_and(|queue| scope.includes_queue(queue))) {
            let queue = PrometheusWriter::label("queue", key.queue.as_deref().unwrap_or(OTHER));
            let name = PrometheusWriter::label("name", key.name.as_deref().unwrap_or_default());
            labeled.entry(format!("{queue},{name}")).or_default().merge(counters);
        }
    }

    text.family("raftq_attempts_total", "counter", "attempts that succeeded or failed since this node started");
    for (labels, counters) in &labeled {
        for (outcome, count) in [("succeeded", counters.succeeded), ("failed", counters.failed)] {
            text.sample("raftq_attempts_total", &format!("{labels},outcome=\"{outcome}\""), count as f64);
        }
    }

    text.family("raftq_attempt_wait_seconds", "histogram", "how long a job was ready before an attempt started");
    for (labels, counters) in &labeled {
        write_histogram("raftq_attempt_wait_seconds", labels, &counters.wait, text);
    }

    text.family("raftq_attempt_run_seconds", "histogram", "duration of attempts that succeeded or failed");
    for (labels, counters) in &labeled {
        write_histogram("raftq_attempt_run_seconds", labels, &counters.run, text);
    }
}

pub fn write_failing_queues(failing: &[FailingQueue], text: &mut PrometheusWriter) {
    text.family(
        "raftq_queue_failing",
        "gauge",
        "1 for each queue in which most attempts, or most attempts of a function, fail",
    );
    let mut queues = std::collections::BTreeSet::new();
    for failing in failing.iter().filter(|failing| queues.insert(&failing.queue)) {
        let queue = PrometheusWriter::label("queue", &failing.queue);
        let error = PrometheusWriter::label("error", &failing.stable_error());
        text.sample("raftq_queue_failing", &format!("{queue},{error}"), 1.0);
    }
}

/// Workers belong to no queue, so they are hidden from readers with limited access.
pub fn write_suspected_gpus(state: &State, scope: Option<&ReadScope>, text: &mut PrometheusWriter) {
    text.family("raftq_gpu_suspected", "gauge", "1 for each GPU whose failed jobs succeed on other devices");
    let gpus = if scope.is_none() { suspected_gpus(state) } else { Vec::new() };
    for gpu in gpus.into_iter().take(SUSPECTED_GPUS_MAX) {
        let worker = PrometheusWriter::label("worker", gpu.worker);
        let id = PrometheusWriter::label("gpu", gpu.id);
        text.sample("raftq_gpu_suspected", &format!("{worker},{id}"), 1.0);
    }
}

fn write_histogram(name: &str, labels: &str, histogram: &BucketCounters, text: &mut PrometheusWriter) {
    let bounds = BOUNDS_MS.into_iter().map(|ms| (ms as f64 / 1e3).to_string()).chain(["+Inf".to_owned()]);
    let mut total = 0;
    for (bound, count) in bounds.zip(histogram.counts) {
        total += count;
        text.sample(&format!("{name}_bucket"), &format!("{labels},le=\"{bound}\""), total as f64);
    }
    text.sample(&format!("{name}_sum"), labels, histogram.sum_ms as f64 / 1e3);
    text.sample(&format!("{name}_count"), labels, total as f64);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::testing::reader_scope;

    #[test]
    fn write_attempts_with_scope_omits_other_queues_and_the_remainder() {
        let queues = [Some("ours"), Some("secret"), None];
        let keys = queues.map(|queue| SeriesKey { queue: queue.map(Into::into), name: None });
        let series = keys.map(|key| (key, SeriesCounters::default())).into();

        let mut text = PrometheusWriter::default();
        write_attempts(&series, Some(&reader_scope("o*")), &mut text);
        let text = text.into_string();

        assert!(text.contains("raftq_attempts_total{queue=\"ours\",name=\"\",outcome=\"failed\"} 0\n"), "{text}");
        assert!(!text.contains("secret"), "{text}");
        assert!(!text.contains(OTHER), "{text}");
    }
}
