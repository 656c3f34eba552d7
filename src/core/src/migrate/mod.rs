//! The code that opens the data of earlier releases. It must stay, and it must never be corrected.
//!
//! A log entry holds commands, not results. After a crash, a node rebuilds its state by applying the tail of its log
//! again, and `apply` assigns job IDs and leases as it goes. Under any other rules than those of the entry's own feature
//! level, one different grant invalidates every later finish, and acknowledged jobs vanish or change their IDs. The same
//! goes for a fixed bug, a reworded text or a skipped read, because responses are hashed and reads are charged to the
//! entry's budget. `tests/cluster/upgrade/log_replay.rs` and `row_comparison.rs` detect such a change.
//!
//! | Module | Contains | Runs |
//! |---|---|---|
//! | [`replay`] | The behavior that later levels replaced | Only for entries of older levels |
//! | [`rows`] | Converters for the rows of those levels | At every level, until the old rows are gone |
//!
//! A difference of a line or two stays in the command itself, behind a check of its rule.
//!
//! `replay/implicit_batches/` and `rows/batches.rs` are declared in [`crate::context::batches`], whose private methods they
//! use.

pub mod replay;
pub mod rows;
