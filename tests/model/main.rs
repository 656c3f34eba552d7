//! In-process tests of the core: against a naive model, against other replicas of itself, and by its outcomes.

mod agreement;
mod chunking;
mod contention;
mod cost;
mod coverage;
mod determinism;
mod downgrades;
mod encoded_sizes;
mod features;
mod generate;
mod guarantees;
mod job_size;
mod log;
mod long_logs;
mod outcomes;
mod properties;
mod random;
mod reference;
mod regressions;
mod replica;
mod short_logs;
mod store;
mod tokens;
mod upgrades;
mod worker_contract;
mod workflows;
