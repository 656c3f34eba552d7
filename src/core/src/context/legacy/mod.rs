//! The behavior of older feature levels, and the conversion of their state.

mod batch_upgrade;
pub mod counters;
mod group_totals;
mod outcomes;
