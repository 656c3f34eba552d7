//! Regression cases from the randomized test: the seed and the shortest list of actions that reproduced each bug.

use super::{Setting, action::Act, run};

const FOUND: &[(u64, &[Act])] = &[
    // A leader that had just lost its majority waited forever for the new member to be committed.
    (112, &[Act::Halt(7), Act::Halt(11), Act::Replace(10)]),
    // A leader whose requests arrived, but whose responses were lost, prevented the election of a new leader.
    (1_363_604_351, &[Act::Cut(4, 8), Act::Cut(11, 0)]),
    // A leader of an older version that had just replaced itself raised the feature level beyond what it supported.
    (695, &[Act::Replace(3)]),
    // A leader that had replaced itself started another membership change, which Raft does not expect.
    (3_502_210_327, &[Act::Transfer(0), Act::Replace(0), Act::Add]),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_nemesis_has_found_stays_away() {
    for (seed, acts) in FOUND {
        run(Setting::of(*seed), acts).await.unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
    }
}
