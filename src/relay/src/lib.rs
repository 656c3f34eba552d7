//! `raftq relay`: submits the rows of a PostgreSQL outbox to the cluster (docs/operations/relay.md).
//!
//! The cluster's versions make each row exactly one submission ([`raftq_types::outbox`]). The lock in the database only
//! keeps several relays from sending the same rows in vain.

mod database_url;
mod error;
mod table;

use std::{convert::Infallible, time::Duration};

use raftq_api::{
    endpoints::RelayRows,
    outbox::{RoundRequest, RoundResponse},
};
use raftq_client::{Call, Client};
use tokio::time::{Instant, sleep};

use self::table::OutboxTable;
pub use self::{error::RelayError, table::SCHEMA};

/// How often an idle relay reports to the cluster. It then also reads the table, in case it has missed a notification.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a failure, and between two attempts to become active.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The pause while the cluster is full or drained. Each attempt adds its rows to the log.
const BLOCKED_DELAY: Duration = Duration::from_secs(1);
/// How much longer than other requests a round can take.
const ROUND_ALLOWANCE: Duration = Duration::from_secs(3);

/// Relays the outbox of the database at `url` through all outages. Returns only an error that needs an operator.
///
/// The future can be dropped at any point.
pub async fn run(client: &Client, url: &str) -> RelayError {
    let mut relay = Relay { client, status: String::new() };
    loop {
        // A failure closes the connection, so that a relay that can reach both sides takes over.
        let Err(error) = relay.serve(url).await;
        if error.is_permanent() {
            return error;
        }
        if relay.set_status(error.to_string()) {
            tracing::warn!("{}; retrying", relay.status);
        }
        sleep(RETRY_DELAY).await;
    }
}

struct Relay<'a> {
    client: &'a Client,
    /// The last message in the log, which an outage must not repeat.
    status: String,
}

impl Relay<'_> {
    async fn serve(&mut self, url: &str) -> Result<Infallible, RelayError> {
        let mut table = OutboxTable::open(url).await?;
        let rejected = table.count_rejected().await?;
        // A relay that stands by must not learn only during an outage that it cannot use the cluster.
        self.send(&table.name, &RoundRequest { rejected, ..RoundRequest::default() }).await?;
        while !table.try_lock().await? {
            self.report(format!("standing by, because another relay serves the outbox {}", table.name));
            sleep(RETRY_DELAY).await;
        }

        let (mut rejected, mut counted_at) = (table.count_rejected().await?, Instant::now());
        let mut latest = self.send(&table.name, &RoundRequest::default()).await?;
        self.report(format!("relaying the outbox {}", table.name));

        // The first round tells the cluster at once that the relay is back.
        let mut report_at = Instant::now();
        loop {
            table.remove_relayed(&latest).await?;
            // Until the next round, a restart would mark these rows again, even after an operator has repaired them.
            let has_rejections = !latest.rejected.is_empty();
            let page = table.wait_for_rows(if has_rejections { Instant::now() } else { report_at }).await?;
            if has_rejections || page.rows.is_empty() || counted_at.elapsed() >= REPORT_INTERVAL {
                (rejected, counted_at) = (table.count_rejected().await?, Instant::now());
            }

            let round = RoundRequest { version: latest.version, rows: page.rows, has_more: page.has_more, rejected };
            latest = self.send(&table.name, &round).await?;
            report_at = Instant::now() + REPORT_INTERVAL;
            for row in &latest.rejected {
                tracing::warn!(row = row.id, "the cluster has rejected a row: {}", row.error.message);
            }
            if latest.submitted.len() + latest.rejected.len() < round.rows.len() {
                sleep(BLOCKED_DELAY).await;
            }
        }
    }

    async fn send(&self, name: &str, round: &RoundRequest) -> Result<RoundResponse, RelayError> {
        let call = self.client.endpoint(RelayRows(name.to_owned())).body(round).without_key();
        // A repeated request would understate the ages of its rows.
        let call = if round.rows.is_empty() { call } else { call.waiting(ROUND_ALLOWANCE).map_call(Call::once) };
        Ok(call.send().await?)
    }

    fn report(&mut self, status: String) {
        if self.set_status(status) {
            tracing::info!("{}", self.status);
        }
    }

    /// Returns whether the status has changed.
    fn set_status(&mut self, status: String) -> bool {
        std::mem::replace(&mut self.status, status) != self.status
    }
}
