//! In-process tests of the core: against a naive model, against other replicas of itself, and by its outcomes.

mod chunking;
mod contention;
mod coverage;
mod determinism;
mod encoded_sizes;
mod features;
mod harness;
mod job_size;
mod long_logs;
mod outcomes;
mod properties;
mod regressions;
mod short_logs;
mod tokens;
mod upgrades;
mod worker_contract;
mod workflows;
