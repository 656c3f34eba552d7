//! Warns if this command's token expires soon.

use std::time::Duration;

use raftq_client::Client;
use tokio::time::Instant;

use crate::{output::Output, parse::units};

/// A worker runs for months, so the reminder repeats to stay visible in recent logs.
const AGAIN_AFTER: Duration = Duration::from_secs(86_400);

#[derive(Debug, Default)]
pub struct Reminder {
    said_at: Option<Instant>,
}

impl Reminder {
    /// Prints the reminder at most once a day.
    pub fn say(&mut self, client: &Client, output: Output) {
        let Some((id, at)) = client.token_ends_soon() else { return };
        if self.said_at.is_none_or(|said| said.elapsed() >= AGAIN_AFTER) {
            self.said_at = Some(Instant::now());
            output.note(&reminder(&id, at));
        }
    }
}

fn reminder(id: &str, at: u64) -> String {
    format!(
        "the token {id} ends on {}: an administrator makes a new one with `raftq token renew {id}`",
        units::show_time(at)
    )
}
