//! Writes an entry of the worker registry, for `raftq worker` and `raftq runners`.

use std::time::Duration;

use raftq_api::{NamedResources, WorkerRequest, endpoints::EnterWorker};
use raftq_client::{Client, ClientError};
use tokio::time::Instant;

use crate::older_nodes::rejects_field;

/// The fields that releases before feature level 11 reject. No job in such a cluster depends on them.
const NEWER_FIELDS: [&str; 2] = ["instance", "named_resources"];

/// Writes the entry. If the leader rejects one of the newer fields, writes the entry without those fields.
pub async fn put_entry(
    client: &Client,
    name: &str,
    entry: WorkerRequest,
    timeout: Duration,
) -> Result<(), ClientError> {
    let deadline = Instant::now() + timeout;
    let put = |entry: &WorkerRequest| client.endpoint(EnterWorker(name.to_owned())).body(entry).deadline(deadline);
    match put(&entry).send_raw().await {
        Err(ClientError::Refused(error)) if NEWER_FIELDS.iter().any(|field| rejects_field(&error, field)) => {}
        response => return response.map(drop),
    }
    let older_entry = WorkerRequest { instance: None, named_resources: NamedResources::default(), ..entry };
    put(&older_entry).send_raw().await.map(drop)
}
