//! The behavior of older feature levels, and the conversion of their state.

pub(super) mod batch_members;
mod batch_upgrade;
pub mod counters;
mod group_totals;
mod outcomes;
mod reader_scans;
