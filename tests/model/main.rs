//! In-process tests that compare the core with a naive model and with other replicas of itself.

mod agree;
mod agreement;
mod coverage;
mod crowds;
mod determinism;
mod features;
mod generate;
mod kept;
mod log;
mod newest;
mod outcomes;
mod promises;
mod random;
mod reference;
mod regressions;
mod replica;
mod simulation;
mod sizes;
mod store;
mod tokens;
