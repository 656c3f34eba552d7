//! Checks P9: the same log produces the same responses, effects and rows, byte for byte, regardless of batch boundaries
//! and node restarts.

use std::collections::BTreeMap;

use raftq_core::{
    State,
    rows::{Cost, RowKey},
};
use raftq_types::{
    applied::Effect,
    codec::{self, Format},
    feature_level::FeatureLevel,
    ids::Index,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    agreement::{LogStep, Pair},
    long_logs,
    random::for_each_seed,
    store::Store,
    upgrades::RandomRun,
};

const SEEDS: std::ops::Range<u64> = 1000..1010;
const ENTRIES: usize = 250;

/// The responses, effects and rows of a replica, as bytes.
#[derive(PartialEq)]
struct Outcome {
    answers: Vec<Vec<u8>>,
    /// Order matters, because a client identifies the last event that it received by its position in the entry.
    effects: Vec<Vec<Effect>>,
    /// The charges decide where an entry stops, even though few random entries get that far.
    costs: Vec<Cost>,
    rows: BTreeMap<RowKey, Vec<u8>>,
}

/// A replica's action after applying an entry.
#[derive(Clone, Copy, PartialEq)]
enum After {
    Nothing,
    Store,
    /// Loads the state from the stored rows. Nothing is lost, because an entry is acknowledged only when its batch is
    /// stored.
    Restart,
}

#[test]
fn apply_with_any_batching_and_restarts_is_deterministic() {
    SEEDS.for_each(|seed| check_replays(seed, &real_log(seed)));
}

#[test]
fn apply_across_upgrade_with_any_batching_and_restarts_is_deterministic() {
    for_each_seed(4, |seed| check_replays(seed, &RandomRun::complete(SEEDS.end + 2 * seed + 1, ENTRIES).1));
}

pub fn check_replays(seed: u64, log: &[LogStep]) {
    let once = replay(log, || After::Nothing);
    same(seed, "stored after each entry", &once, &replay(log, || After::Store));
    same(seed, "restarted after each entry", &once, &replay(log, || After::Restart));
    let mut random = StdRng::seed_from_u64(seed);
    let next_action = || match random.random_range(0..10) {
        0 => After::Restart,
        1..4 => After::Store,
        _ => After::Nothing,
    };
    same(seed, "stored and restarted at random", &once, &replay(log, next_action));
}

/// Returns the entries and restores that a seed produces.
fn real_log(seed: u64) -> Vec<LogStep> {
    let mut pair = Pair::new();
    let step = |step| pair.step(step).unwrap_or_else(|what| panic!("agreement, which is tested elsewhere: {what}"));
    long_logs::log(seed, ENTRIES).iter().map(step).collect()
}

fn replay(log: &[LogStep], mut next_action: impl FnMut() -> After) -> Outcome {
    let store = &mut Store::default();
    let mut state = State::load(store);
    let mut answers = Vec::new();
    let mut effects = Vec::new();
    let mut costs = Vec::new();
    for LogStep { level, restore_point, entry } in log {
        state.set_level(*level);
        if let Some(restore_point) = restore_point {
            store.take(state.take_changes());
            state = load(*level, store);
            state.restore(store, restore_point);
        }
        let index = Index(state.position().index.0 + 1);
        let applied = state.apply(store, index, entry);
        answers.push(codec::encode(Format::ANSWERS, &applied.answers));
        effects.push(applied.effects);
        costs.push(state.last_entry_cost());
        let after = next_action();
        if after != After::Nothing {
            store.take(state.take_changes());
        }
        if after == After::Restart {
            state = load(*level, store);
        }
    }
    store.take(state.take_changes());
    let rows = store.rows.iter().map(|(key, row)| (key.clone(), codec::encode(Format::ROW, row))).collect();
    Outcome { answers, effects, costs, rows }
}

fn load(level: FeatureLevel, store: &Store) -> State {
    let mut state = State::load(store);
    state.set_level(level);
    state
}

fn same(seed: u64, which: &str, once: &Outcome, other: &Outcome) {
    let differs = once.answers.iter().zip(&other.answers).position(|(one, two)| one != two);
    assert_eq!(differs, None, "seed {seed}, {which}: this entry was answered differently");
    let differs = once.effects.iter().zip(&other.effects).position(|(one, two)| one != two);
    assert_eq!(differs, None, "seed {seed}, {which}: this entry gave something else");
    let differs = once.costs.iter().zip(&other.costs).position(|(one, two)| one != two);
    assert_eq!(differs, None, "seed {seed}, {which}: this entry was charged differently");
    for (key, row) in &once.rows {
        assert!(Some(row) == other.rows.get(key), "seed {seed}, {which}: row {key:?} differs");
    }
    assert_eq!(once.rows.len(), other.rows.len(), "seed {seed}, {which}: there are more rows than should be");
}
