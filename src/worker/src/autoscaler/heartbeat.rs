//! Publishes the runners' status to the cluster. `raftq workers` lists the status, and `raftq why` shows it for waiting
//! jobs.
//!
//! The entry includes the maximum worker size, so the cluster can identify jobs that fit no worker
//! (docs/guides/resources.md, Resource requests).

use std::{cell::RefCell, time::Duration};

use raftq_api::{Cores, FreeSpec, NamedResources, WorkerRequest};
use raftq_client::Client;
use raftq_types::resources::Supplies;
use serde_json::Map;
use tokio::time::Instant;

use super::{backend::BackendKind, launch::WorkerTemplate, partition::Partition};
use crate::{registration::put_entry, resources::with_gpus};

/// Long enough for the entry to survive a restart of this process. Without the entry, jobs that fit only in the batch
/// system would appear unschedulable.
const ENTRY_TTL: Duration = Duration::from_secs(600);
const RENEW_INTERVAL: Duration = Duration::from_secs(60);
/// A failed update is retried in the next polling round.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The number of GPUs per machine to assume if the batch system does not report the number.
const ASSUMED_GPUS: u64 = 16;

pub struct StatusHeartbeat {
    client: Client,
    name: String,
    via: BackendKind,
    host: String,
    queues: Vec<String>,
    resources: Supplies,
    last: RefCell<Option<PublishedStatus>>,
}

#[derive(Clone)]
struct PublishedStatus {
    text: String,
    largest: Partition,
    at: Instant,
}

impl StatusHeartbeat {
    pub fn new(client: Client, name: String, via: BackendKind, host: String, launch: &WorkerTemplate) -> Self {
        let queues = launch.queues.clone();
        let resources = launch.largest_resources();
        Self { client, name, via, host, queues, resources, last: RefCell::new(None) }
    }

    /// Publishes `text` in the worker registry, unless the same text was published recently.
    pub async fn publish(&self, text: &str, largest: &Partition) {
        let is_published = |last: &PublishedStatus| last.text == text && last.at.elapsed() < RENEW_INTERVAL;
        if self.last.borrow().as_ref().is_some_and(is_published) {
            return;
        }
        if put_entry(&self.client, &self.name, self.entry(text, largest), TIMEOUT).await.is_ok() {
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

    fn entry(&self, text: &str, largest: &Partition) -> WorkerRequest {
        let cores = largest.cores.map(|cores| Cores { milli: cores * 1000 });
        let resources = FreeSpec { cores, ram_mb: largest.ram_mb, disk_mb: None, time_s: largest.time_s };
        let supplies = with_gpus(self.resources.clone(), largest.gpus.unwrap_or(ASSUMED_GPUS) as usize);
        let metadata = Map::from_iter([
            ("queues".to_owned(), self.queues.clone().into()),
            ("runners".to_owned(), format!("{}: {text}", self.via).into()),
        ]);

        WorkerRequest {
            kind: Some("runners".to_owned()),
            host: Some(self.host.clone()),
            pid: Some(std::process::id()),
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            slots: Some(0),
            resources: Some(resources),
            named_resources: NamedResources::from(supplies),
            metadata: Some(metadata),
            ttl_ms: Some(ENTRY_TTL.as_millis() as u64),
            ..WorkerRequest::default()
        }
    }
}
