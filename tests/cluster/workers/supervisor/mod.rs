//! Tests of the worker with a real supervisor, which check the outcomes of commands and that no process survives. Tests
//! that need privileges are skipped without them.
#![allow(clippy::unwrap_used, reason = "helpers of tests, as the tests themselves")]

mod commands;
mod death;
mod slow_files;
mod stops;
mod system;
mod users;
