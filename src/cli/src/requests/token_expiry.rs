//! Warns if this command's token expires soon.

use std::time::Duration;

use raftq_client::Client;
use tokio::time::Instant;

use crate::{output::Console, parse::units};

/// A worker runs for months, so the reminder repeats to stay visible in recent logs.
const REPEAT_INTERVAL: Duration = Duration::from_hours(24);

#[derive(Debug, Default)]
pub struct ExpiryWarning {
    printed_at: Option<Instant>,
}

impl ExpiryWarning {
    /// Prints the reminder at most once a day.
    pub fn print_if_due(&mut self, client: &Client, output: Console) {
        let Some((id, at)) = client.expiring_token() else { return };
        if self.printed_at.is_none_or(|printed_at| printed_at.elapsed() >= REPEAT_INTERVAL) {
            self.printed_at = Some(Instant::now());
            output.note(&expiry_message(&id, at));
        }
    }
}

fn expiry_message(id: &str, at: u64) -> String {
    format!(
        "the token {id} expires on {}; an administrator can renew it with `raftq token renew {id}`",
        units::format_time(at)
    )
}
