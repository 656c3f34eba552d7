//! Tests of the procedures in docs/operations/. The tests extract the commands from the pages and run them as written,
//! while clients submit jobs and workers run them.
//!
//! ```text
//!   docs/operations/ ──► commands (of one section) ──► Site (substitutes addresses and paths) ──► sh
//!                        Traffic (background jobs) ──► afterward: a check of every job
//! ```
//!
//! Each test binds every command of its section to a variable, so a new command fails the test until it is covered.

mod changes;
mod emergencies;
mod every_day;
mod joined;
mod page;
mod safety;
mod secure;
