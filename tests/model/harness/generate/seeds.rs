//! Draws values from a numeric seed, for the tests that do not shrink.

use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};

use super::EntrySeed;

/// The length of a long log.
pub const ENTRIES: usize = 400;

/// Generates the log for a seed.
pub fn seeded_log(seed: u64, entries: usize) -> Vec<EntrySeed> {
    draw(seed, &super::log(entries..entries + 1))
}

pub fn draw<S: Strategy>(seed: u64, strategy: &S) -> S::Value {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    strategy.new_tree(&mut runner).expect("the strategy refuses nothing").current()
}
