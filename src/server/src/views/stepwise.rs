//! Reads whose cost grows with the number of jobs, and that therefore must not keep the state lock.

use raftq_core::{State, query::read_budget, rows::RowReader};
use raftq_raft::StateView;

/// Access to the state in small steps. Entries can be applied between any two, so a step must expect that the jobs
/// of earlier steps have changed or ended.
pub trait Stepwise {
    /// Runs one step, whose rows match its state.
    fn step<T>(&self, step: impl FnOnce(&State, &dyn RowReader) -> T) -> T;

    /// Runs `step` until it returns `None`, and releases the lock whenever the budget is spent.
    fn repeat(&self, mut step: impl FnMut(&State, &dyn RowReader) -> Option<()>) {
        let mut spend_budget = |state: &State, rows: &dyn RowReader| {
            while !read_budget::is_spent() {
                // A step's own bookkeeping costs about as much as a lookup.
                read_budget::charge(read_budget::JOB);
                step(state, rows)?;
            }
            Some(())
        };
        while self.step(&mut spend_budget).is_some() {}
    }

    /// Runs one step for each item, and collects the results.
    fn select<I, T>(
        &self,
        items: impl IntoIterator<Item = I>,
        mut select: impl FnMut(&State, &dyn RowReader, I) -> Option<T>,
    ) -> Vec<T> {
        let mut items = items.into_iter();
        let mut selected = Vec::new();
        self.repeat(|state, rows| {
            selected.extend(select(state, rows, items.next()?));
            Some(())
        });
        selected
    }
}

impl Stepwise for StateView {
    fn step<T>(&self, step: impl FnOnce(&State, &dyn RowReader) -> T) -> T {
        self.query(|reading| step(reading.state(), reading))
    }
}

#[cfg(test)]
impl Stepwise for (&State, &dyn RowReader) {
    fn step<T>(&self, step: impl FnOnce(&State, &dyn RowReader) -> T) -> T {
        step(self.0, self.1)
    }
}

#[cfg(test)]
impl Stepwise for super::testing::TestQueue {
    fn step<T>(&self, step: impl FnOnce(&State, &dyn RowReader) -> T) -> T {
        step(self.state(), self.rows())
    }
}
