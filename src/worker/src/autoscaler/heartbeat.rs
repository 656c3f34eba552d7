//! Publishes the runners' status to the cluster. `raftq workers` lists the status, and `raftq why` shows it for waiting
//! jobs.
//!
//! The entry includes the maximum worker size, so the cluster can identify jobs that fit no worker
//! (docs/jobs.md, Needs and learning).

use std::{cell::RefCell, time::Duration};

use raftq_api::{Cores, FreeSpec};
use raftq_client::{Call, Client, Method, path_segment};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{backend::BackendKind, partition::Partition};

/// Long enough for the entry to survive a restart of this process. Without the entry, jobs that fit only in the batch
/// system would appear unschedulable.
const ENTRY_TTL: Duration = Duration::from_secs(600);
const RENEW_INTERVAL: Duration = Duration::from_secs(60);
/// A failed update is retried in the next polling round.
const TIMEOUT: Duration = Duration::from_secs(5);

pub struct StatusHeartbeat {
    client: Client,
    name: String,
    via: BackendKind,
    host: String,
    queues: Vec<String>,
    last: RefCell<Option<PublishedStatus>>,
}

#[derive(Clone)]
struct PublishedStatus {
    text: String,
    largest: Partition,
    at: Instant,
}

impl StatusHeartbeat {
    pub fn new(client: Client, name: String, via: BackendKind, host: String, queues: Vec<String>) -> Self {
        Self { client, name, via, host, queues, last: RefCell::new(None) }
    }

    /// Publishes `text` in the worker registry, unless the same text was published recently.
    pub async fn publish(&self, text: &str, largest: &Partition) {
        let is_there = |last: &PublishedStatus| last.text == text && last.at.elapsed() < RENEW_INTERVAL;
        if self.last.borrow().as_ref().is_some_and(is_there) {
            return;
        }
        let path = format!("/v1/workers/{}", path_segment(&self.name));
        let call = Call::write(Method::PUT, path, &self.entry(text, largest), Instant::now() + TIMEOUT);
        let Ok(call) = call else { return };
        if self.client.call(call).await.is_ok() {
            self.last.replace(Some(PublishedStatus {
                text: text.to_owned(),
                largest: largest.clone(),
                at: Instant::now(),
            }));
        }
    }

    /// Reports that this process has stopped starting workers.
    pub async fn publish_stopped(&self) {
        let last = self.last.borrow().clone();
        if let Some(last) = last {
            self.publish("`raftq runners` was stopped", &last.largest).await;
        }
    }

    fn entry(&self, text: &str, largest: &Partition) -> Value {
        let cores = largest.cores.map(|cores| Cores { milli: cores * 1000 });
        let resources = FreeSpec { cores, ram_mb: largest.ram_mb, disk_mb: None, time_s: largest.time_s };
        json!({
            "kind": "runners",
            "host": self.host,
            "pid": std::process::id(),
            "version": env!("CARGO_PKG_VERSION"),
            "slots": 0,
            "resources": resources,
            "metadata": { "queues": self.queues, "runners": format!("{}: {text}", self.via) },
            "ttl_ms": ENTRY_TTL.as_millis() as u64,
        })
    }
}
