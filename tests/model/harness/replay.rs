//! Applies one log with different batch boundaries and restarts, and compares the outcomes byte for byte.

use std::collections::BTreeMap;

use raftq_core::{
    State,
    rows::{Cost, RowKey},
    testing::MemoryRows,
};
use raftq_types::{
    applied::Effect,
    codec::{self, Format},
    feature_level::FeatureLevel,
    ids::Index,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::agreement::LogStep;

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

fn replay(log: &[LogStep], mut next_action: impl FnMut() -> After) -> Outcome {
    let rows = &mut MemoryRows::default();
    let mut state = State::load(rows);
    let mut answers = Vec::new();
    let mut effects = Vec::new();
    let mut costs = Vec::new();

    for LogStep { level, restore_point, entry } in log {
        state.set_level(*level);
        if let Some(restore_point) = restore_point {
            rows.store(state.take_changes());
            state = load(*level, rows);
            state.restore(rows, restore_point);
        }

        let index = Index(state.position().index.0 + 1);
        let applied = state.apply(rows, index, entry);
        answers.push(codec::encode(Format::ANSWERS, &applied.answers));
        effects.push(applied.effects);
        costs.push(state.last_entry_cost());

        let after = next_action();
        if after != After::Nothing {
            rows.store(state.take_changes());
        }
        if after == After::Restart {
            state = load(*level, rows);
        }
    }

    rows.store(state.take_changes());
    let rows = rows.rows.iter().map(|(key, row)| (key.clone(), codec::encode(Format::ROW, row))).collect();
    Outcome { answers, effects, costs, rows }
}

fn load(level: FeatureLevel, rows: &MemoryRows) -> State {
    let mut state = State::load(rows);
    state.set_level(level);
    state
}

fn same(seed: u64, variant: &str, once: &Outcome, other: &Outcome) {
    let differs = once.answers.iter().zip(&other.answers).position(|(one, two)| one != two);
    assert_eq!(differs, None, "seed {seed}, {variant}: this entry was answered differently");
    let differs = once.effects.iter().zip(&other.effects).position(|(one, two)| one != two);
    assert_eq!(differs, None, "seed {seed}, {variant}: this entry gave something else");
    let differs = once.costs.iter().zip(&other.costs).position(|(one, two)| one != two);
    assert_eq!(differs, None, "seed {seed}, {variant}: this entry was charged differently");
    for (key, row) in &once.rows {
        assert!(Some(row) == other.rows.get(key), "seed {seed}, {variant}: row {key:?} differs");
    }
    assert_eq!(once.rows.len(), other.rows.len(), "seed {seed}, {variant}: there are more rows than should be");
}
