//! The measurements of a run.

use std::time::Duration;

use tokio::time::Instant;

/// The part of a run that is measured.
#[derive(Clone, Copy, Debug)]
pub struct MeasurementWindow {
    pub from: Instant,
    pub to: Instant,
}

/// The measurements of one loop, or of all.
#[derive(Clone, Debug, Default)]
pub struct Samples {
    /// The latency of each request in the window, in microseconds.
    pub latencies: Vec<u32>,
    /// The time of each round in microseconds, if a round is more than one request.
    pub rounds: Vec<u32>,
    pub requests: u64,
    /// Jobs acknowledged, finished or read in the window.
    pub jobs: u64,
    /// The number of retries caused by a missing response, a missing leader or a leader change.
    pub repeats: u64,
    /// All acknowledged job IDs, including IDs from outside the window. Every job must exist after the run.
    pub submitted: Vec<u64>,
    /// The submitted jobs whose success was acknowledged.
    pub finished: Vec<u64>,
    /// The job IDs granted by claims, with one element per grant.
    pub granted: Vec<u64>,
    pub window: Duration,
    /// The longest interval without a response from any node.
    pub longest_silence: Duration,
    pub client_cpu: Duration,
}

impl Samples {
    pub fn record_request(&mut self, window: MeasurementWindow, sent: Instant, jobs: u64) {
        let now = Instant::now();
        if window.contains(now) {
            self.requests += 1;
            self.jobs += jobs;
            self.latencies.push(micros(now - sent));
        }
    }

    pub fn record_round(&mut self, window: MeasurementWindow, began: Instant) {
        let now = Instant::now();
        if window.contains(now) {
            self.rounds.push(micros(now - began));
        }
    }

    pub fn merge(&mut self, other: Samples) {
        self.latencies.extend(other.latencies);
        self.rounds.extend(other.rounds);
        self.requests += other.requests;
        self.jobs += other.jobs;
        self.repeats += other.repeats;
        self.submitted.extend(other.submitted);
        self.finished.extend(other.finished);
        self.granted.extend(other.granted);
    }

    pub fn sort(&mut self) {
        self.latencies.sort_unstable();
        self.rounds.sort_unstable();
    }
}

/// The window length for open-ended runs, which stop on a signal or a request timeout.
const DAY: Duration = Duration::from_hours(24);

impl MeasurementWindow {
    /// Creates a window that starts at `from`. A `length` of `None` measures until the run stops.
    pub fn new(from: Instant, length: Option<Duration>) -> Self {
        Self { from, to: from + length.unwrap_or(DAY) }
    }

    pub fn contains(&self, moment: Instant) -> bool {
        self.from <= moment && moment < self.to
    }

    pub fn is_over(&self) -> bool {
        Instant::now() >= self.to
    }
}

/// Returns the nearest-rank percentile of the sorted values in milliseconds. `share` is between 0 and 1.
pub fn percentile(sorted: &[u32], share: f64) -> Option<f64> {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.clamp(1, sorted.len().max(1)) - 1).map(|micros| f64::from(*micros) / 1000.0)
}

fn micros(duration: Duration) -> u32 {
    u32::try_from(duration.as_micros()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_nearest_rank() {
        let sorted: Vec<u32> = (1..=100).map(|value| value * 1000).collect();
        assert_eq!(percentile(&sorted, 0.5), Some(50.0));
        assert_eq!(percentile(&sorted, 0.99), Some(99.0));
        assert_eq!(percentile(&sorted, 1.0), Some(100.0));
        assert_eq!(percentile(&[7000], 0.5), Some(7.0));
        assert_eq!(percentile(&[], 0.5), None);
    }
}
