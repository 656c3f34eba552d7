//! Generates entries: their clocks, leaders and keys, and the restores between them.

use proptest::{collection::vec, option, prelude::*, sample::select};

use super::{
    attempts::attempts,
    sequences::{limit_starvation, sequence, starvation},
    steps::{Step, step},
};

/// The parameters of one generated entry.
#[derive(Clone, Debug)]
pub struct EntrySeed {
    pub cluster_ms: u64,
    pub wall_ms: i64,
    pub leader_term: LeaderSeed,
    /// A restore before the entry. The value specifies whether the restore pauses all queues.
    pub restore: Option<bool>,
    pub requests: Vec<(KeySeed, Step)>,
    /// Seeds the choices of [`super::features`]. With `None`, the requests use none of those features.
    pub features: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub enum LeaderSeed {
    Same,
    Reelected,
    OtherNode(u64),
    Restarted,
}

/// The idempotency key of a request.
#[derive(Clone, Copy, Debug)]
pub enum KeySeed {
    None,
    Next {
        name: usize,
    },
    /// Skips numbers, sometimes more than the window holds.
    Skip {
        name: usize,
        by: u64,
    },
    /// Any number: old, expired, or never used.
    Number {
        name: usize,
        number: u64,
    },
    /// A name that was never used.
    Fresh,
    /// An invalid name or number: empty, too long, unprintable or too large.
    Invalid(usize),
    /// An exact retry of an earlier request.
    Again {
        pick: usize,
    },
    /// Reuses an earlier key for a different request.
    Conflict {
        pick: usize,
    },
}

impl EntrySeed {
    fn after(cluster_ms: u64, requests: Vec<(KeySeed, Step)>) -> Self {
        Self { cluster_ms, wall_ms: 0, leader_term: LeaderSeed::Same, restore: None, requests, features: None }
    }
}

/// Generates a complete log.
pub fn log(entries: impl Into<proptest::collection::SizeRange>) -> impl Strategy<Value = Vec<EntrySeed>> {
    let entries_of =
        prop_oneof![90 => entry().prop_map(|entry| vec![entry]), 1 => starvation_entries(), 1 => attempt_entries()];
    vec(entries_of, entries).prop_map(|groups| groups.iter().flatten().take(groups.len()).cloned().collect())
}

/// Generates a log that consists of this many runs of [`attempts`], with some contention for workers in between.
pub fn attempts_log(runs: usize) -> impl Strategy<Value = Vec<EntrySeed>> {
    vec(prop_oneof![4 => attempt_entries(), 1 => starvation_entries()], runs).prop_map(|groups| groups.concat())
}

fn attempt_entries() -> BoxedStrategy<Vec<EntrySeed>> {
    (attempts(), any::<u64>())
        .prop_map(|(entries, seed)| {
            let entry = |(number, (cluster_ms, steps)): (u64, (u64, Vec<Step>))| EntrySeed {
                features: Some(seed.wrapping_add(number)),
                ..EntrySeed::after(cluster_ms, steps.into_iter().map(|step| (KeySeed::None, step)).collect())
            };
            (0..).zip(entries).map(entry).collect()
        })
        .boxed()
}

/// Generates two entries that are more than a minute apart.
fn starvation_entries() -> BoxedStrategy<Vec<EntrySeed>> {
    (prop_oneof![starvation(), limit_starvation()], 60_000..150_000u64)
        .prop_map(|([first, second], passed_ms)| vec![EntrySeed::after(0, first), EntrySeed::after(passed_ms, second)])
        .boxed()
}

fn entry() -> BoxedStrategy<EntrySeed> {
    let restore = option::weighted(0.005, prop::bool::weighted(0.15));
    let features = |probability| option::weighted(probability, any::<u64>());
    let requests = prop_oneof![90 => (vec((key(), step()), 0..5), features(0.7)), 1 => (sequence(), features(0.4))];
    let entry = (cluster_ms(), wall_ms(), leader_term(), restore, requests);
    entry
        .prop_map(|(cluster_ms, wall_ms, leader_term, restore, (requests, features))| EntrySeed {
            cluster_ms,
            wall_ms,
            leader_term,
            restore,
            requests,
            features,
        })
        .boxed()
}

fn cluster_ms() -> impl Strategy<Value = u64> {
    prop_oneof![6 => Just(0u64), 8 => 1..60u64, 4 => 60..2000u64, 1 => 20_000..70_000u64, 1 => 0..2_000_000u64]
}

/// How far the wall clock moves beyond the cluster clock: mostly 0, sometimes a jump.
fn wall_ms() -> impl Strategy<Value = i64> {
    const YEAR: i64 = 365 * 86_400_000;
    let jump = select(vec![YEAR, -YEAR, YEAR, -YEAR, 200 * YEAR, -200 * YEAR]);
    prop_oneof![30 => Just(0i64), 3 => -5000..5000i64, 1 => jump]
}

fn leader_term() -> impl Strategy<Value = LeaderSeed> {
    prop_oneof![
        30 => Just(LeaderSeed::Same),
        1 => Just(LeaderSeed::Reelected),
        2 => (1..4u64).prop_map(LeaderSeed::OtherNode),
        1 => Just(LeaderSeed::Restarted),
    ]
}

fn key() -> impl Strategy<Value = KeySeed> {
    let name = || 0..4usize;
    prop_oneof![
        20 => Just(KeySeed::None),
        6 => name().prop_map(|name| KeySeed::Next { name }),
        1 => (name(), prop_oneof![1..4u64, 1020..1030u64]).prop_map(|(name, by)| KeySeed::Skip { name, by }),
        1 => (name(), prop_oneof![0..8u64, 1020..1030u64]).prop_map(|(name, number)| KeySeed::Number { name, number }),
        3 => any::<usize>().prop_map(|pick| KeySeed::Again { pick }),
        1 => prop_oneof![3 => Just(KeySeed::Fresh), 1 => (0..4usize).prop_map(KeySeed::Invalid)],
        1 => any::<usize>().prop_map(|pick| KeySeed::Conflict { pick }),
    ]
}
