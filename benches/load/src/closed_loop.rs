//! Runs concurrent loops that each start an operation as soon as their previous operation has finished.

use std::{ops::Range, time::Duration};

use anyhow::{Result, ensure};
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{Instant, timeout_at},
};

use crate::LoadConfig;

/// The state of one loop, and the operation that the loop repeats.
pub trait Operation: Send + 'static {
    fn perform(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// Describes the operations that finished after the warm-up. The first fields are named as in `raftq bench --json`.
#[derive(Serialize)]
pub struct Summary {
    pub jobs_per_s: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub measured_jobs: usize,
}

/// Runs each operation in its own task, and fails if any operation fails.
pub async fn run(config: &LoadConfig, operations: Vec<impl Operation>) -> Result<Summary> {
    let start = Instant::now() + config.warm_up;
    let window = start..start + config.duration;
    let mut loops: JoinSet<_> = operations.into_iter().map(|operation| repeat(operation, window.clone())).collect();
    let mut latencies = Vec::new();
    while let Some(result) = loops.join_next().await {
        latencies.extend(result??);
    }
    ensure!(!latencies.is_empty(), "cannot compute a result: no operation finished during the measurement");
    latencies.sort_unstable();
    Ok(Summary {
        jobs_per_s: (latencies.len() as f64 / config.duration.as_secs_f64()).round(),
        p50_ms: percentile_ms(&latencies, 50),
        p99_ms: percentile_ms(&latencies, 99),
        measured_jobs: latencies.len(),
    })
}

/// Returns the latencies of the operations that finish within `window`.
async fn repeat(mut operation: impl Operation, window: Range<Instant>) -> Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    let record = async {
        let mut started = Instant::now();
        while started < window.end {
            operation.perform().await?;
            let finished = Instant::now();
            if window.contains(&finished) {
                latencies.push(finished - started);
            }
            started = finished;
        }
        anyhow::Ok(())
    };
    // The last operation is canceled, because it could wait forever for a job that went to a loop that has stopped.
    timeout_at(window.end, record).await.unwrap_or(Ok(()))?;
    Ok(latencies)
}

/// Returns the nearest-rank percentile.
fn percentile_ms(sorted: &[Duration], percent: usize) -> f64 {
    sorted[(sorted.len() * percent).div_ceil(100) - 1].as_micros() as f64 / 1000.0
}
