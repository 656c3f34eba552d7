//! Measures downtime: intervals without a response from any node.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use tokio::time::Instant;

use super::samples::MeasurementWindow;

/// Tracks the gaps between responses across all loops of a run.
#[derive(Debug, Default)]
pub struct DowntimeMeter {
    last_response: Cell<Option<Instant>>,
    longest: Cell<Duration>,
    /// The longest gap in each round of a drill.
    rounds: RefCell<Vec<Duration>>,
}

impl DowntimeMeter {
    pub fn record_response(&self, now: Instant, window: MeasurementWindow) {
        let last = self.last_response.replace(Some(now)).filter(|last| window.contains(*last));
        let Some(gap) = last.map(|last| now - last) else { return };
        self.longest.set(self.longest.get().max(gap));
        if let Some(round) = self.rounds.borrow_mut().last_mut() {
            *round = gap.max(*round);
        }
    }

    /// Starts a new round, to which later gaps are attributed.
    pub fn begin_round(&self) {
        self.rounds.borrow_mut().push(Duration::ZERO);
    }

    pub fn rounds(&self) -> Vec<Duration> {
        self.rounds.borrow().clone()
    }

    pub fn longest(&self) -> Duration {
        self.longest.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downtime_is_attributed_to_round_in_which_it_ends() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let downtime = DowntimeMeter::default();
        let window = MeasurementWindow { from: start, to: at(9000) };

        downtime.record_response(at(0), window);
        downtime.record_response(at(20), window);
        downtime.begin_round();
        downtime.record_response(at(320), window);
        downtime.record_response(at(325), window);

        let longest = Duration::from_millis(300);
        assert_eq!(downtime.rounds(), vec![longest]);
        assert_eq!(downtime.longest(), longest);
    }
}
