//! The behavior of older feature levels, and the conversion of their state.

pub(super) mod batch_members;
mod batch_upgrade;
pub mod counters;
mod group_totals;
mod outcomes;
pub(super) mod pause_role;
mod reader_scans;
