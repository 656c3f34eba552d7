//! The behavior of feature levels that are only replayed. [Never correct it](super).

pub mod archive;
pub mod cardinality;
pub mod claim;
pub mod counters;
pub mod group_totals;
mod outcomes;
pub mod pause_role;
pub mod placement;
mod reader_scans;
pub mod rejections;
pub mod requeue;
pub mod reservation;
pub mod retention;
pub mod settle;
pub mod source_tables;
pub mod start_failure;
pub mod starvation;
pub mod submitter;
