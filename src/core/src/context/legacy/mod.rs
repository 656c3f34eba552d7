//! The behavior of older feature levels, and the conversion of their state.

mod batch_upgrade;
mod group_totals;
