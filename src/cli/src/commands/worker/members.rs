//! Confirms the addresses that a worker learns, so that its commands can use them in `RAFTQ_SERVER`.

use std::time::Duration;

use raftq_client::{ATTEMPT_DEFAULT, Client};
use tokio::time::{Instant, sleep};

/// How long an unreachable member can delay the first job.
const STARTUP_TIMEOUT: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An address can stay unreachable forever, for example behind a load balancer.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

pub async fn confirm_initial(client: &Client) {
    let end = Instant::now() + STARTUP_TIMEOUT;
    client.learn_members(end).await;
    client.confirm_members(end).await;
}

/// Sends requests only to addresses that are still unconfirmed.
pub async fn keep_confirming(client: &Client) -> ! {
    loop {
        let known = client.known_servers();
        client.confirm_members(Instant::now() + ATTEMPT_DEFAULT).await;

        let retry_at = Instant::now() + RETRY_INTERVAL;
        while client.known_servers() == known && Instant::now() < retry_at {
            sleep(POLL_INTERVAL).await;
        }
    }
}
