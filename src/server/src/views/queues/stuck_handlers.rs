//! What a worker has registered about the handlers that it cannot stop (docs/reference/worker-protocol.md).
//!
//! The cluster cannot observe such a handler, because the attempt ends with its lease while the code keeps its slot.

use raftq_core::rows::WorkerRecord;
use serde::Deserialize;

/// The key in a registration's `metadata`.
pub const METADATA_KEY: &str = "stuck_handlers";

#[derive(Clone, Copy, Debug)]
pub struct StuckHandlers {
    /// The slots that the worker cannot offer. A blocked event loop takes all of them.
    pub slots: u32,
    worker_slots: u32,
    /// The job whose handler has been stuck the longest.
    job: u64,
}

#[derive(Deserialize)]
struct Registration {
    slots: u32,
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    stuck_handlers: Report,
}

#[derive(Deserialize)]
struct Report {
    slots: u32,
    job: u64,
}

impl StuckHandlers {
    pub fn of(worker: &WorkerRecord) -> Option<Self> {
        // Nearly all workers are healthy, and a search is cheaper than parsing each registration.
        let info = Some(&worker.info.0).filter(|info| info.contains(METADATA_KEY))?;
        let Registration { slots: worker_slots, metadata } = serde_json::from_str(info).ok()?;

        let Report { slots, job } = metadata.stuck_handlers;
        (slots > 0).then_some(Self { slots, worker_slots, job })
    }

    pub fn fills_worker(self) -> bool {
        self.slots >= self.worker_slots
    }

    /// Names no job, so any token can see the text.
    pub fn describe(self) -> String {
        if self.fills_worker() {
            "it can run no jobs, because handlers that were told to stop have not returned".to_owned()
        } else {
            format!("handlers that were told to stop still occupy {} of its {} slots", self.slots, self.worker_slots)
        }
    }

    pub fn describe_with_job(self) -> String {
        format!("{} (the first ran job {})", self.describe(), self.job)
    }
}
