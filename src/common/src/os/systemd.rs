//! Reports this process's status to systemd, for units with `Type=notify` (sd_notify(3)).
//!
//! Each message is one datagram sent to the socket in `NOTIFY_SOCKET`. Nothing is sent if the variable is unset. The
//! variable can stay set, because a unit accepts notifications only from its main process and job commands do not
//! inherit the variable.

use std::{future::Future, pin::pin, time::Duration};

use sd_notify::NotifyState;
use tokio::time::interval;

/// How often to request an [`TIMEOUT_EXTENSION`]. Startup cannot time out while these requests continue.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(30);

/// Sends newline-separated assignments such as `READY=1`. Send failures are only logged, because the process must keep
/// running without its service manager.
pub fn notify(assignments: &str) {
    if let Err(error) = sd_notify::notify(&[NotifyState::Custom(assignments)]) {
        tracing::debug!(%error, assignments, "cannot notify the service manager");
    }
}

/// Shows a sentence in `systemctl status`.
pub fn set_status(sentence: &str) {
    // A second line would be another assignment.
    notify(&format!("STATUS={}", sentence.replace('\n', " ")));
}

/// Runs a startup step that may take longer than the unit's `TimeoutStartSec`.
pub async fn with_extended_timeout<T>(part: impl Future<Output = T>) -> T {
    let mut part = pin!(part);
    let mut ticks = interval(EXTEND_INTERVAL);
    loop {
        tokio::select! {
            done = &mut part => return done,
            _ = ticks.tick() => notify(&format!("EXTEND_TIMEOUT_USEC={}", TIMEOUT_EXTENSION.as_micros())),
        }
    }
}
