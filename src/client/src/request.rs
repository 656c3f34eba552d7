//! JSON requests with the client's default deadline, for routes that have no typed method.

use std::time::Duration;

use serde::{Serialize, de::DeserializeOwned};

use crate::{Call, Client, ClientError, Method};

impl Client {
    /// Reads any route of the HTTP API, such as `/v1/queues`.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.fetch(Call::read(path, self.deadline())).await
    }

    /// Writes to any route of the HTTP API, and retries under one idempotency key.
    pub async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.fetch(Call::write(method, path, body, self.deadline())?).await
    }

    pub(crate) async fn fetch<T: DeserializeOwned>(&self, call: Call) -> Result<T, ClientError> {
        self.call(call.persistent()).await?.json()
    }
}

/// Rounds up, so that a short delay does not become no delay. The server rejects durations that are too long.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
