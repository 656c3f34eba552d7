//! Counts the writes that the leader rejects because it cannot commit them fast enough.

use std::time::{Duration, Instant};

use raftq_common::sync::Mutex;

use super::PrometheusWriter;

/// An overloaded leader alternates between accepting and rejecting, so a rejection stays relevant for this long.
const SHEDDING_DURATION: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct OverloadCounter(Mutex<Rejections>);

#[derive(Default)]
struct Rejections {
    count: u64,
    last_at: Option<Instant>,
}

impl OverloadCounter {
    pub fn record_rejection(&self) {
        let mut rejections = self.0.lock();
        rejections.count += 1;
        rejections.last_at = Some(Instant::now());
    }

    pub fn is_shedding(&self) -> bool {
        self.0.lock().last_at.is_some_and(|at| at.elapsed() < SHEDDING_DURATION)
    }

    pub fn write(&self, text: &mut PrometheusWriter) {
        let help = "writes that this node rejected as busy because it was overloaded";
        text.single("raftq_overload_rejections_total", "counter", help, self.0.lock().count as f64);
    }
}
