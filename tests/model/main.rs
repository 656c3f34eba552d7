//! In-process tests of the core: against a naive model, against other replicas of itself, and by its outcomes.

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
