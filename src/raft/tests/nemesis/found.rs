//! Faults that the search has found: the seed, and the shortest list of acts that led to each.

use super::{Setting, act::Act, run};

const FOUND: &[(u64, &[Act])] = &[
    // A leader that had just lost its majority waited for ever until somebody committed the new member.
    (112, &[Act::Halt(7), Act::Halt(11), Act::Replace(10)]),
    // A leader whose requests arrived, and whose answers were lost, kept the others from electing another one.
    (1_363_604_351, &[Act::Cut(4, 8), Act::Cut(11, 0)]),
    // A leader of an older version that had just replaced itself raised the level to one that it did not know.
    (695, &[Act::Replace(3)]),
    // Such a leader began the next change of members, which Raft does not expect of it.
    (3_502_210_327, &[Act::Transfer(0), Act::Replace(0), Act::Add]),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_nemesis_has_found_stays_away() {
    for (seed, acts) in FOUND {
        run(Setting::of(*seed), acts).await.unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
    }
}
