//! Rules that earlier feature levels used. Members need them to replay old log entries with identical results, and to
//! run alongside older members during an upgrade. Do not correct their behavior.

pub mod archive;
pub mod cardinality;
pub mod claim;
pub mod kick;
pub mod reservation;
pub mod retention;
pub mod search_backfill;
pub mod settle;
pub mod signal_queues;
pub mod start_failure;
pub mod upgrade;
