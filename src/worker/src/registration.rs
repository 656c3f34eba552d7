//! Writes an entry of the worker registry, for `raftq worker` and `raftq runners`.

use std::time::Duration;

use raftq_api::{NamedResources, WorkerRequest, endpoints::EnterWorker};
use raftq_client::{Client, ClientError};
use tokio::time::Instant;

use crate::older_nodes::rejects_field;

/// Writes the entry. If the leader rejects one of the newer fields, writes the entry without that field. No job in such
/// a cluster depends on it.
pub async fn put_entry(
    client: &Client,
    name: &str,
    mut entry: WorkerRequest,
    timeout: Duration,
) -> Result<(), ClientError> {
    let deadline = Instant::now() + timeout;
    loop {
        let response = client.endpoint(EnterWorker(name.to_owned())).body(&entry).deadline(deadline).send_raw().await;

        // An older node rejects the fields that it does not know, so retry without them.
        let rejects = |field| matches!(&response, Err(ClientError::Refused(error)) if rejects_field(error, field));
        if entry.queues.is_some() && (rejects("queues") || rejects("kinds")) {
            entry.queues = None;
            entry.kinds = None;
        } else if !entry.gpu_ids.is_empty() && rejects("gpu_ids") {
            entry.gpu_ids.clear();
        } else if entry.instance.is_some() && rejects("instance") {
            entry.instance = None;
        } else if !entry.named_resources.is_empty() && rejects("named_resources") {
            entry.named_resources = NamedResources::default();
        } else {
            return response.map(drop);
        }
    }
}
