//! The main property: after any log, the core and the model have given the same answers and hold the same jobs, every
//! promise is kept, and every job can still be brought to its end.
//!
//! `PROPTEST_CASES=100000 cargo test --test model agree` runs longer. A failing case is shrunk and printed, and its
//! seed is kept in `proptest-regressions/`.

use proptest::{
    prelude::*,
    test_runner::{Config, RngSeed},
};
use raftq_types::feature_level::FeatureLevel;

use crate::{agreement::Pair, generate};

/// Few enough for every run of the tests. `PROPTEST_CASES` overrides it.
const CASES: u32 = 500;

/// Every run of the tests plays the same logs. Who asks for a number of cases searches among others.
fn config() -> Config {
    let found = Config { max_shrink_iters: 20_000, ..Config::default() };
    match std::env::var_os("PROPTEST_CASES") {
        Some(_) => found,
        None => Config { cases: CASES, rng_seed: RngSeed::Fixed(1), ..found },
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn the_core_does_what_the_model_does(log in generate::log(1..60)) {
        let mut pair = Pair::at(FeatureLevel::NEWEST);
        for (number, seed) in log.iter().enumerate() {
            pair.step(seed).map_err(|what| TestCaseError::fail(format!("entry {number}: {what}")))?;
        }
        pair.check_memory().and_then(|()| pair.restart()).map_err(TestCaseError::fail)?;
        pair.run_dry().map_err(TestCaseError::fail)?;
    }
}
