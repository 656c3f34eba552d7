//! The main property test. After any log, the core and the model have returned the same responses and hold the same
//! jobs, every guarantee holds, and every job can still finish.
//!
//! `PROPTEST_CASES=100000 cargo test --test model short_logs` runs more cases. proptest shrinks and prints a failing case,
//! and saves its seed in `proptest-regressions/`.

use proptest::{
    prelude::*,
    test_runner::{Config, RngSeed},
};

use crate::harness::{agreement::Pair, generate};

/// Small enough for a regular test run. `PROPTEST_CASES` overrides this value.
const CASES_PER_PART: u32 = 250;

/// A regular test run always uses the same logs. Setting the number of cases explores other logs.
fn config(part: u64) -> Config {
    let found = Config { max_shrink_iters: 20_000, ..Config::default() };
    match std::env::var_os("PROPTEST_CASES") {
        Some(_) => found,
        None => Config { cases: CASES_PER_PART, rng_seed: RngSeed::Fixed(part), ..found },
    }
}

fn check_random_logs(part: u64) {
    proptest!(config(part), |(log in generate::log(1..60))| {
        let mut pair = Pair::new();
        for (number, seed) in log.iter().enumerate() {
            pair.step(seed).map_err(|error| TestCaseError::fail(format!("entry {number}: {error}")))?;
        }
        pair.check_memory().and_then(|()| pair.restart()).map_err(TestCaseError::fail)?;
        pair.finish_all_jobs().map_err(TestCaseError::fail)?;
    });
}

// On a slow machine, a single test with all cases would reach the time limit that is meant to catch a hang.
#[test]
fn apply_random_logs_matches_model() {
    check_random_logs(1);
}

#[test]
fn apply_more_random_logs_matches_model() {
    check_random_logs(2);
}
