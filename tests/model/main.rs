//! Tests without processes. They compare the core with a naive model and with itself, and check the source code against
//! its own rules.

mod agree;
mod agreement;
mod coverage;
mod crowds;
mod determinism;
mod generate;
mod kept;
mod log;
mod promises;
mod reference;
mod regressions;
mod simulation;
mod sizes;
mod store;
mod tokens;
