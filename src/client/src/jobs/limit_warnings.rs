//! Warns about submitted limits that have no effect, because their limit group already exists.

use std::{collections::BTreeSet, sync::Mutex};

use raftq_api::LimitDifference;

/// Bounds the memory of an application that has a limit group for each customer.
const REMEMBERED_MAX: usize = 1000;

/// The differences that were already logged. Every submission of a kind reports the same difference.
#[derive(Default)]
pub(crate) struct LimitWarnings {
    logged: Mutex<BTreeSet<LimitDifference>>,
}

impl LimitWarnings {
    pub fn log(&self, difference: &LimitDifference) {
        if self.remember(difference) {
            tracing::warn!("{difference}; change the group with `raftq limit`");
        }
    }

    /// Returns whether the difference is new.
    fn remember(&self, difference: &LimitDifference) -> bool {
        let mut logged = self.logged.lock().expect("no holder of this lock panics");
        if logged.len() > REMEMBERED_MAX {
            logged.clear();
        }
        logged.insert(difference.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::{LimitDifference, LimitWarnings};

    #[test]
    fn remember_repeated_difference_reports_it_once() {
        let warnings = LimitWarnings::default();
        let is_new = ["5/s", "5/s", "6/s"].map(|requested| {
            warnings.remember(&LimitDifference { name: "smtp".into(), requested: requested.into(), actual: None })
        });
        assert_eq!(is_new, [true, false, true]);
    }
}
