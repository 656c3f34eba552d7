//! Writes an entry of the worker registry, for `raftq worker` and `raftq runners`.

use std::time::Duration;

use raftq_client::{Call, Client, ClientError, Method, path_segment};
use serde_json::Value;
use tokio::time::Instant;

use crate::older_nodes::rejects_field;

/// The fields that releases before feature level 11 reject. No job in such a cluster depends on them.
const NEWER_FIELDS: [&str; 2] = ["instance", "named_resources"];

pub fn entry_path(name: &str) -> String {
    format!("/v1/workers/{}", path_segment(name))
}

/// Writes the entry. If the leader rejects one of the newer fields, writes the entry without those fields.
pub async fn put_entry(client: &Client, name: &str, mut entry: Value, timeout: Duration) -> Result<(), ClientError> {
    let deadline = Instant::now() + timeout;
    match client.call(Call::write(Method::PUT, entry_path(name), &entry, deadline)?).await {
        Err(ClientError::Refused(error)) if NEWER_FIELDS.iter().any(|field| rejects_field(&error, field)) => {}
        response => return response.map(drop),
    }
    if let Some(fields) = entry.as_object_mut() {
        fields.retain(|field, _| !NEWER_FIELDS.contains(&field.as_str()));
    }
    client.call(Call::write(Method::PUT, entry_path(name), &entry, deadline)?).await.map(drop)
}
