//! Metrics for individual queues and for workers.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use raftq_api::LOSES_OUTPUT;
use raftq_core::State;
use raftq_types::job::{JobState, StateCounts, Status};

use super::prometheus::PrometheusWriter;
use crate::{
    history::oldest_wait_start_in,
    views::{queues::workers::unhealthy_reason, read_scope::ReadScope},
};

/// Only the largest queues get separate samples, because collectors retain each series for weeks and queue names are
/// arbitrary.
const QUEUES_MAX: usize = 100;
/// The label for the sum of the remaining queues. A queue with this name is included in the sum.
pub const OTHER: &str = "other";
/// How many jobs per queue are examined to find the longest-waiting job, which is almost always the first.
const JOBS_SCANNED_MAX: usize = 10;
/// How many of the remaining queues are examined to find their longest-waiting job.
const OTHER_QUEUES_SCANNED_MAX: usize = 1_000;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// Live jobs by status, and how long the oldest job has waited.
#[derive(Debug, PartialEq, Eq)]
pub struct QueueSample {
    pub name: String,
    counts: [usize; Status::ALL.len()],
    oldest_ms: u64,
}

/// The samples of the largest queues, by name, and of the rest.
pub fn sample_queues(state: &State, now_ms: u64) -> Vec<QueueSample> {
    let (mut named, mut others): (Vec<_>, Vec<_>) = state.queues().partition(|(name, _)| &***name != OTHER);
    if named.len() > QUEUES_MAX {
        named.select_nth_unstable_by_key(QUEUES_MAX, |(_, counts)| Reverse(counts.iter().sum::<usize>()));
        others.extend(named.drain(QUEUES_MAX..));
    }

    let oldest_wait_ms =
        |name: &str, jobs| oldest_wait_start_in(state, name, jobs).map_or(0, |since| now_ms.saturating_sub(since.0));
    let mut samples: Vec<_> = named
        .into_iter()
        .map(|(name, counts)| QueueSample {
            name: name.to_string(),
            counts,
            oldest_ms: oldest_wait_ms(name, JOBS_SCANNED_MAX),
        })
        .collect();
    samples.sort_unstable_by(|sample, other| sample.name.cmp(&other.name));

    if !others.is_empty() {
        let mut counts = [0; Status::ALL.len()];
        for (_, queue_counts) in &others {
            for (total, count) in counts.iter_mut().zip(queue_counts) {
                *total += count;
            }
        }
        let oldest_ms =
            others.iter().take(OTHER_QUEUES_SCANNED_MAX).map(|(name, _)| oldest_wait_ms(name, 1)).max().unwrap_or(0);
        samples.push(QueueSample { name: OTHER.to_owned(), counts, oldest_ms });
    }
    samples
}

pub fn write_queues(samples: &[QueueSample], text: &mut PrometheusWriter) {
    text.family("raftq_queue_jobs", "gauge", "live jobs of a queue by status; small queues are summed as `other`");
    for queue in samples {
        let label = PrometheusWriter::label("queue", &queue.name);
        for (status, count) in Status::ALL.into_iter().zip(queue.counts).filter(|(status, _)| !status.is_final()) {
            text.sample("raftq_queue_jobs", &format!("{label},status=\"{}\"", status.name()), count as f64);
        }
    }
    text.family("raftq_queue_oldest_waiting_seconds", "gauge", "how long the oldest queued job has waited");
    for queue in samples {
        let label = PrometheusWriter::label("queue", &queue.name);
        text.sample("raftq_queue_oldest_waiting_seconds", &label, queue.oldest_ms as f64 / 1e3);
    }
}

/// Writes the jobs by state for the queues with the most unfinished jobs, and for the rest.
pub fn write_states(
    counts: BTreeMap<Arc<str>, StateCounts>,
    others: StateCounts,
    scope: Option<&ReadScope>,
    text: &mut PrometheusWriter,
) {
    let visible = counts.into_iter().filter(|(queue, _)| scope.is_none_or(|scope| scope.includes_queue(queue)));
    let mut queues: Vec<_> = visible.collect();
    queues.sort_by_key(|(_, counts)| {
        let total: u64 = counts.iter().map(|(_, count)| count).sum();
        Reverse((total - counts[JobState::Succeeded] - counts[JobState::Canceled], total))
    });

    let mut samples: BTreeMap<&str, StateCounts> = BTreeMap::new();
    if scope.is_none() && others != StateCounts::default() {
        samples.insert(OTHER, others);
    }
    for (rank, (queue, counts)) in queues.iter().enumerate() {
        samples.entry(if rank < QUEUES_MAX { queue } else { OTHER }).or_default().add(counts);
    }

    text.family("raftq_queue_jobs_by_state", "gauge", "jobs of a queue that are not archived, by state");
    for (queue, counts) in samples {
        let label = PrometheusWriter::label("queue", queue);
        for (state, count) in counts.iter() {
            text.sample("raftq_queue_jobs_by_state", &format!("{label},state=\"{}\"", state.name()), count as f64);
        }
    }
}

/// Counts workers by when they were last heard from: within a minute, within an hour, or longer ago. Pools are excluded
/// because they send no heartbeats.
pub fn count_workers(state: &State, now_ms: u64) -> [usize; 3] {
    let mut counts_by_silence = [0; 3];
    for worker in state.workers().values().filter(|worker| !worker.is_pool()) {
        let silent_ms = now_ms.saturating_sub(worker.seen_at.0);
        counts_by_silence[usize::from(silent_ms > MINUTE_MS) + usize::from(silent_ms > HOUR_MS)] += 1;
    }
    counts_by_silence
}

/// Counts unhealthy workers, including the leader's pool.
pub fn count_unhealthy(state: &State) -> usize {
    state.workers().iter().filter(|(id, worker)| unhealthy_reason(state, id, worker).is_some()).count()
}

pub fn write_unhealthy(workers: usize, text: &mut PrometheusWriter) {
    let help = "unhealthy workers, which failed to start jobs that other workers can run";
    text.single("raftq_workers_troubled", "gauge", help, workers as f64);
}

pub fn count_losing_output(state: &State) -> usize {
    let marker = format!("\"{LOSES_OUTPUT}\":true");
    state.workers().values().filter(|worker| worker.info.0.contains(&marker)).count()
}

pub fn write_losing_output(workers: usize, text: &mut PrometheusWriter) {
    let help = "workers that recently lost command output";
    text.single("raftq_workers_losing_output", "gauge", help, workers as f64);
}

pub fn write_workers(counts_by_silence: [usize; 3], text: &mut PrometheusWriter) {
    text.family("raftq_workers", "gauge", "registered workers by time since their last heartbeat");
    for (within, count) in ["1m", "1h", "older"].into_iter().zip(counts_by_silence) {
        text.sample("raftq_workers", &format!("last_seen=\"{within}\""), count as f64);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::views::testing::TestQueue;

    /// Collectors retain each series for weeks, so the number of series must be bounded.
    #[test]
    fn large_queues_get_separate_samples() {
        let mut queue = TestQueue::default();
        let names = (0..120).flat_map(|number| vec![format!("q{number}"); if number < 10 { 3 } else { 1 }]);
        let specs: Vec<_> = names.chain([OTHER.to_owned()]).map(|name| json!({ "kind": "x", "queue": name })).collect();
        queue.submit_all(&specs);

        let samples = sample_queues(queue.state(), 0);
        let queued = |name: &str| {
            let matching = samples.iter().find(|sample| sample.name == name);
            matching.map(|sample| sample.counts[Status::Queued as usize])
        };

        assert_eq!(samples.len(), 101, "{samples:?}");
        assert_eq!(queued("q3"), Some(3), "{samples:?}");
        assert_eq!(queued(OTHER), Some(21), "{samples:?}");
        let all: usize = samples.iter().map(|sample| sample.counts[Status::Queued as usize]).sum();
        assert_eq!(all, specs.len());

        let mut text = PrometheusWriter::default();
        write_queues(&samples, &mut text);
        let text = text.into_string();
        assert!(text.contains("raftq_queue_jobs{queue=\"q3\",status=\"queued\"} 3\n"), "{text}");
        assert_eq!(text.matches("raftq_queue_oldest_waiting_seconds{").count(), 101);
    }
}
