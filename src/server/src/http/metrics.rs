//! HTTP request metrics. [`crate::metrics`] provides the rest of `/metrics`.

use std::{
    collections::BTreeMap,
    sync::{
        RwLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use raftq_api::endpoints::{Endpoint, SubmitJobs};

use crate::metrics::PrometheusWriter;

/// Upper bounds of the latency histogram, in microseconds: from a read in memory to an election.
const BOUNDS_US: [u64; 10] = [250, 500, 1_000, 2_500, 5_000, 10_000, 50_000, 250_000, 1_000_000, 10_000_000];

/// Submissions are posted to this path.
const SUBMIT_ROUTE: &str = SubmitJobs::ROUTE.path;
/// List requests share the submission path but can wait for a minute, so they are counted separately under this name.
const LIST_ROUTE_LABEL: &str = "GET /v1/jobs";

/// The name under which the router's requests are counted.
pub fn route_label(path: &str) -> &str {
    if path == SUBMIT_ROUTE { LIST_ROUTE_LABEL } else { path }
}

#[derive(Default)]
pub struct HttpMetrics {
    // Write-locked once for each pair of route and status. Each request takes the read lock briefly.
    routes: RwLock<BTreeMap<String, BTreeMap<u16, RouteCounters>>>,
}

/// Requests of one route with one status.
#[derive(Default)]
struct RouteCounters {
    total: AtomicU64,
    microseconds: AtomicU64,
    buckets: [AtomicU64; BOUNDS_US.len()],
}

/// A snapshot of [`RouteCounters`].
#[derive(Default)]
struct RouteSnapshot {
    total: u64,
    microseconds: u64,
    buckets: [u64; BOUNDS_US.len()],
}

impl HttpMetrics {
    pub fn record(&self, route: &str, status: u16, duration: Duration) {
        if !self.add(route, status, duration) {
            let mut routes = self.routes.write().expect("no holder of this lock panics");
            routes.entry(route.to_owned()).or_default().entry(status).or_default().add(duration);
        }
    }

    /// Counts a request. Returns false if no counter exists yet for this route and status.
    fn add(&self, route: &str, status: u16, duration: Duration) -> bool {
        let routes = self.routes.read().expect("no holder of this lock panics");
        let known = routes.get(route).and_then(|statuses| statuses.get(&status));
        known.map(|responses| responses.add(duration)).is_some()
    }

    /// Writes the counters in the text format of Prometheus.
    pub fn write(&self, text: &mut PrometheusWriter) {
        let routes = self.routes.read().expect("no holder of this lock panics");
        let mut snapshots: BTreeMap<(&str, u16), RouteSnapshot> = BTreeMap::new();
        for (route, statuses) in routes.iter() {
            let route = if route == LIST_ROUTE_LABEL { SUBMIT_ROUTE } else { route };
            for (status, responses) in statuses {
                snapshots.entry((route, *status)).or_default().add(responses);
            }
        }

        text.family("raftq_http_requests_total", "counter", "requests answered, by route and status");
        for ((route, status), counted) in &snapshots {
            let labels = format!("route=\"{route}\",status=\"{status}\"");
            text.sample("raftq_http_requests_total", &labels, counted.total as f64);
        }
        // Released metrics stay, so that existing queries keep returning a series.

        text.family("raftq_http_request_seconds", "histogram", "time to answer, by route and status");
        for ((route, status), counted) in &snapshots {
            counted.write(text, "raftq_http_request_seconds", &format!("route=\"{route}\",status=\"{status}\""));
        }

        text.family("raftq_submission_seconds", "histogram", "time to answer a submission, by status");
        for (status, responses) in routes.get(SUBMIT_ROUTE).into_iter().flatten() {
            let mut counted = RouteSnapshot::default();
            counted.add(responses);
            counted.write(text, "raftq_submission_seconds", &format!("status=\"{status}\""));
        }
    }
}

impl RouteCounters {
    fn add(&self, duration: Duration) {
        let duration_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.total.fetch_add(1, Ordering::Relaxed);
        self.microseconds.fetch_add(duration_us, Ordering::Relaxed);
        if let Some(bucket) = BOUNDS_US.iter().position(|bound| duration_us <= *bound) {
            self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl RouteSnapshot {
    fn add(&mut self, responses: &RouteCounters) {
        self.total += responses.total.load(Ordering::Relaxed);
        self.microseconds += responses.microseconds.load(Ordering::Relaxed);
        self.buckets.iter_mut().zip(&responses.buckets).for_each(|(sum, more)| *sum += more.load(Ordering::Relaxed));
    }

    /// Writes the samples of a histogram.
    fn write(&self, text: &mut PrometheusWriter, name: &str, labels: &str) {
        let mut below = 0;
        for (bound, bucket) in BOUNDS_US.iter().zip(&self.buckets) {
            below += bucket;
            let labels = format!("{labels},le=\"{}\"", *bound as f64 / 1e6);
            text.sample(&format!("{name}_bucket"), &labels, below as f64);
        }
        text.sample(&format!("{name}_bucket"), &format!("{labels},le=\"+Inf\""), self.total as f64);
        text.sample(&format!("{name}_sum"), labels, self.microseconds as f64 / 1e6);
        text.sample(&format!("{name}_count"), labels, self.total as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_route_and_status() {
        let metrics = HttpMetrics::default();
        metrics.record("/v1/jobs", 200, Duration::from_micros(300));
        metrics.record("/v1/jobs", 200, Duration::from_micros(700));

        let mut text = PrometheusWriter::default();
        metrics.write(&mut text);
        let text = text.into_string();

        assert!(text.contains("raftq_http_requests_total{route=\"/v1/jobs\",status=\"200\"} 2\n"), "{text}");
        assert!(text.contains("le=\"0.0005\"} 1\n"), "{text}");
        assert!(text.contains("le=\"0.001\"} 2\n"), "{text}");
    }

    #[test]
    fn list_requests_are_not_counted_as_submissions() {
        let metrics = HttpMetrics::default();
        metrics.record("/v1/jobs", 200, Duration::from_micros(300));
        metrics.record(route_label("/v1/jobs"), 200, Duration::from_secs(60));

        let mut text = PrometheusWriter::default();
        metrics.write(&mut text);
        let text = text.into_string();

        assert!(text.contains("raftq_http_requests_total{route=\"/v1/jobs\",status=\"200\"} 2\n"), "{text}");
        assert!(text.contains("raftq_http_request_seconds_sum{route=\"/v1/jobs\",status=\"200\"} 60.0003\n"), "{text}");
        assert!(text.contains("raftq_submission_seconds_count{status=\"200\"} 1\n"), "{text}");
        assert!(!text.contains("GET"), "{text}");
    }
}
