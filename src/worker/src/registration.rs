//! Writes an entry of the worker registry, for `raftq worker` and `raftq runners`.

use std::time::Duration;

use raftq_api::{WorkerRequest, endpoints::EnterWorker};
use raftq_client::{Client, ClientError};
use tokio::time::Instant;

pub async fn put_entry(
    client: &Client,
    name: &str,
    entry: WorkerRequest,
    timeout: Duration,
) -> Result<(), ClientError> {
    let deadline = Instant::now() + timeout;
    client.endpoint(EnterWorker(name.to_owned())).body(&entry).deadline(deadline).send_raw().await.map(drop)
}
