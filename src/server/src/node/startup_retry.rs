//! Waits briefly for ports and files that a killed node still holds.
//!
//! A killed process is no longer listed, but the kernel frees its memory before its ports and files. A restart
//! immediately after the kill should still succeed. A port that a live process holds is reported as in use after a
//! short delay.

use std::time::{Duration, Instant};

use super::error::ServerError;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// One time limit for all ports and files together.
pub struct StartupRetry {
    until: Instant,
}

impl StartupRetry {
    pub fn new(length: Duration) -> Self {
        Self { until: Instant::now() + length }
    }

    /// Calls `take` until it no longer fails because something is in use. Blocks the thread, because there is no
    /// runtime yet.
    pub fn retry_while_in_use<T>(&self, mut take: impl FnMut() -> Result<T, ServerError>) -> Result<T, ServerError> {
        let mut has_warned = false;
        loop {
            let left = self.until.saturating_duration_since(Instant::now());
            match take() {
                Err(error) if error.is_in_use() && !left.is_zero() => {
                    if !has_warned {
                        tracing::warn!(%error, "waiting up to {} ms for a previous process to release it", left.as_millis());
                        has_warned = true;
                    }
                    std::thread::sleep(RETRY_INTERVAL.min(left));
                }
                taken => return taken,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn in_use() -> ServerError {
        ServerError::DataDirInUse { path: PathBuf::from("data") }
    }

    #[test]
    fn retry_acquires_freed_resource() {
        let mut free = [false, false, true].into_iter();
        let take = || if free.next().expect("it ends with the first success") { Ok(7) } else { Err(in_use()) };
        assert_eq!(StartupRetry::new(Duration::from_secs(30)).retry_while_in_use(take).expect("free at last"), 7);
    }

    #[test]
    fn retry_reports_busy_resource_at_deadline() {
        let error =
            StartupRetry::new(Duration::ZERO).retry_while_in_use(|| Err::<(), _>(in_use())).expect_err("never free");
        assert!(error.is_in_use(), "{error}");
    }

    #[test]
    fn other_errors_fail_immediately() {
        let mut tries = 0;
        let take = || {
            tries += 1;
            Err::<(), _>(ServerError::Runtime(std::io::ErrorKind::PermissionDenied.into()))
        };
        StartupRetry::new(Duration::from_secs(30)).retry_while_in_use(take).expect_err("it cannot");
        assert_eq!(tries, 1);
    }
}
