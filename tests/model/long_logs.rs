//! Applies hundreds of entries from one seed to one state, to reach cases that the short logs of `short_logs` cannot.
//!
//! `RAFTQ_SEEDS=5000 cargo test --test model long_logs` runs more seeds. `RAFTQ_SEED=17` reruns a single seed.

use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};

use crate::{
    agreement::Pair,
    generate::{self, EntrySeed},
    random::for_each_seed,
};

/// Small enough for a regular test run.
const SEEDS: u64 = 20;
pub const ENTRIES: usize = 400;

#[test]
fn apply_long_logs_matches_model() {
    for_each_seed(SEEDS, |seed| live(seed).unwrap_or_else(|what| panic!("{what}")));
}

fn live(seed: u64) -> Result<(), String> {
    let mut pair = Pair::new();
    for (number, entry) in log(seed, ENTRIES).iter().enumerate() {
        pair.step(entry).map_err(|what| format!("entry {number}: {what}"))?;
        if number % 25 == 0 {
            pair.check_memory()?;
        }
        // Apply the rest of the log to the state that a restart loads.
        if number % 50 == 25 {
            pair.restart()?;
        }
    }
    pair.finish_all_jobs()
}

/// Generates the log for a seed.
pub fn log(seed: u64, entries: usize) -> Vec<EntrySeed> {
    draw(seed, &generate::log(entries..entries + 1))
}

pub fn draw<S: Strategy>(seed: u64, strategy: &S) -> S::Value {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    strategy.new_tree(&mut runner).expect("the strategy refuses nothing").current()
}
