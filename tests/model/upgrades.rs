//! Raises the feature level in the middle of random logs.

use crate::harness::{random::for_each_seed, random_run::RandomRun};

const ENTRIES: usize = 250;

#[test]
fn apply_random_logs_across_upgrade_preserves_guarantees() {
    for_each_seed(8, |seed| {
        let (mut run, _) = RandomRun::complete(2 * seed + 1, ENTRIES);
        run.finish_all_jobs();
    });
}
