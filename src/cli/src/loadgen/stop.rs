//! The signal that stops a run's loops.

use std::cell::Cell;

/// A flag that the loops check after each round. The flag is set explicitly or when a submission limit is reached.
#[derive(Debug, Default)]
pub struct StopSignal {
    is_set: Cell<bool>,
    submissions_left: Cell<Option<u64>>,
}

impl StopSignal {
    /// With `None`, submissions never end the run.
    pub fn after_submissions(jobs: Option<u64>) -> Self {
        Self { is_set: Cell::new(false), submissions_left: Cell::new(jobs) }
    }

    pub fn count_submitted(&self, jobs: u64) {
        let left = self.submissions_left.get().map(|left| left.saturating_sub(jobs));
        self.submissions_left.set(left);
        if left == Some(0) {
            self.set();
        }
    }

    pub fn set(&self) {
        self.is_set.set(true);
    }

    pub fn is_set(&self) -> bool {
        self.is_set.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_stops_after_its_last_submission() {
        let stop = StopSignal::after_submissions(Some(5));
        stop.count_submitted(4);
        assert!(!stop.is_set());

        stop.count_submitted(4);
        assert!(stop.is_set());

        let endless = StopSignal::after_submissions(None);
        endless.count_submitted(u64::MAX);
        assert!(!endless.is_set());
    }
}
