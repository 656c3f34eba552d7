//! Seeded randomness for the tests that do not use proptest.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use rand::{rngs::StdRng, seq::IndexedRandom};

/// Runs a test with this many seeds. `RAFTQ_SEEDS=5000` runs more seeds, and `RAFTQ_SEED=17` reruns a single seed.
pub fn for_each_seed(count: u64, mut test: impl FnMut(u64)) {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = match number("RAFTQ_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RAFTQ_SEEDS").unwrap_or(count),
    };
    for seed in seeds {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| test(seed))) {
            eprintln!("to reproduce this failure, set RAFTQ_SEED={seed}");
            resume_unwind(panic);
        }
    }
}

pub fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices.choose(random).expect("the list of choices is not empty").clone()
}
