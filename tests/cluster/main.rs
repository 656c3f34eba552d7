//! End-to-end tests that run the binary as real processes. [`harness`] describes the setup.
//!
//! Tests named `scenario_NN_...` are numbered acceptance scenarios. Tests named `promise_NN_...` verify
//! docs/about/guarantees.md.

mod admin;
mod cli;
mod docs;
mod faults;
mod harness;
mod jobs;
mod security;
mod upgrade;
mod workers;
