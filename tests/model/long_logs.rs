//! Applies hundreds of entries from one seed to one state, to reach cases that the short logs of `short_logs` cannot.
//!
//! `RAFTQ_SEEDS=5000 cargo test --test model long_logs` runs more seeds. `RAFTQ_SEED=17` reruns a single seed.

use crate::harness::{
    agreement::Pair,
    generate::{ENTRIES, seeded_log},
    random::for_each_seed,
};

/// Small enough for a regular test run.
const SEEDS: u64 = 20;

#[test]
fn apply_long_logs_matches_model() {
    for_each_seed(SEEDS, |seed| live(seed).unwrap_or_else(|error| panic!("{error}")));
}

fn live(seed: u64) -> Result<(), String> {
    let mut pair = Pair::new();
    for (number, entry) in seeded_log(seed, ENTRIES).iter().enumerate() {
        pair.step(entry).map_err(|error| format!("entry {number}: {error}"))?;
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
