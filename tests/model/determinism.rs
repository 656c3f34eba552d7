//! Checks P9: the same log produces the same responses, effects and rows, byte for byte, regardless of batch boundaries
//! and node restarts.

use crate::harness::{
    agreement::{LogStep, Pair},
    generate::seeded_log,
    random::for_each_seed,
    random_run::RandomRun,
    replay::check_replays,
};

const SEEDS: std::ops::Range<u64> = 1000..1010;
const ENTRIES: usize = 250;

#[test]
fn apply_with_any_batching_and_restarts_is_deterministic() {
    SEEDS.for_each(|seed| check_replays(seed, &real_log(seed)));
}

#[test]
fn apply_across_upgrade_with_any_batching_and_restarts_is_deterministic() {
    for_each_seed(4, |seed| check_replays(seed, &RandomRun::complete(SEEDS.end + 2 * seed + 1, ENTRIES).1));
}

/// Returns the entries and restores that a seed produces.
fn real_log(seed: u64) -> Vec<LogStep> {
    let mut pair = Pair::new();
    let step = |step| pair.step(step).unwrap_or_else(|error| panic!("agreement, which is tested elsewhere: {error}"));
    seeded_log(seed, ENTRIES).iter().map(step).collect()
}
