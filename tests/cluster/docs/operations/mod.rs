//! The procedures in docs/operations.md. Their commands are taken from the page and typed as they stand there, while
//! clients submit jobs and workers run them.
//!
//! ```text
//!   docs/operations.md ──► page (commands of a part) ──► site (our addresses and paths in the place of theirs) ──► sh
//!                          traffic (jobs that go in and run meanwhile) ──► afterwards: an account of every job
//! ```
//!
//! A test names each command of its part. If the page gets another one, the test fails until it plays that as well.

mod changes;
mod emergencies;
mod every_day;
mod page;
mod safety;
mod secure;
mod site;
mod traffic;
