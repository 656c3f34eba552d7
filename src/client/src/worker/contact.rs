//! Reports a lasting loss of contact with the cluster, which the worker otherwise outlasts with warnings only.

use std::time::Duration;

use tokio::time::sleep;

use crate::Client;

const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Logs one error for each outage that lasts for `timeout`, and then the recovery.
pub(super) async fn watch(client: &Client, timeout: Duration) -> ! {
    let interval = (timeout / 4).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
    loop {
        sleep(interval).await;
        let Some(since) = client.unserved_since().filter(|since| since.elapsed() >= timeout) else { continue };
        let cause = client.shared.nodes.outage_cause();
        tracing::error!(servers = client.servers(), cause, "lost contact with the cluster; retrying");
        while client.unserved_since() == Some(since) {
            sleep(interval).await;
        }
        tracing::info!(outage_s = since.elapsed().as_secs(), "restored contact with the cluster");
    }
}
