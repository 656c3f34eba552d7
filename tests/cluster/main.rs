//! Tests with real processes that use the product as its users do. Start reading at [`harness`].
//!
//! `scenario_NN_...` are numbered acceptance scenarios. `promise_NN_...` test the promises in docs/guarantees.md.

mod admin;
mod cli;
mod docs;
mod faults;
mod harness;
mod jobs;
mod security;
mod upgrade;
mod workers;
