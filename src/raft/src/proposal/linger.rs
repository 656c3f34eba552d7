//! Decides whether the proposer waits for the clients of the previous entry to send their next requests.
//!
//! Clients that send a new request after each response split into two groups: while one group's requests are being
//! written, the other group's requests accumulate. Each entry then carries half of the clients but costs as much as a
//! full entry. The groups merge if the proposer briefly waits for the clients that just received a response. Clients
//! that do other work first do not return in time, so the proposer backs off after unsuccessful waits.

/// The maximum number of entries between an unsuccessful wait and the next attempt.
const BACKOFF_ENTRIES_MAX: u32 = 63;

#[derive(Debug, Default)]
pub struct LingerBackoff {
    /// The number of entries until the next attempt.
    left: u32,
    /// The value of `left` immediately after the last wait.
    pause: u32,
}

impl LingerBackoff {
    /// Whether to wait before the next entry.
    pub fn should_linger(&mut self) -> bool {
        let waits = self.left == 0;
        self.left = self.left.saturating_sub(1);
        waits
    }

    /// Records how many of the missing clients returned in time.
    pub fn record_outcome(&mut self, missing: usize, came: usize) {
        let was_in_vain = came * 2 < missing;
        self.pause = if was_in_vain { (self.pause * 2 + 1).min(BACKOFF_ENTRIES_MAX) } else { 0 };
        self.left = self.pause;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the proposer waits before each of `entries` entries, if `came` of ten clients return each time.
    fn waits(entries: usize, came: usize) -> Vec<bool> {
        let mut patience = LingerBackoff::default();
        let mut wait = || {
            let waits = patience.should_linger();
            if waits {
                patience.record_outcome(10, came);
            }
            waits
        };
        (0..entries).map(|_| wait()).collect()
    }

    #[test]
    fn unproductive_waits_become_rare() {
        assert!(waits(100, 5).into_iter().all(|waits| waits));
        assert_eq!(waits(7, 4), [true, false, true, false, false, false, true]);
        assert!(waits(1_000, 0).into_iter().filter(|waits| *waits).count() < 25);
    }
}
