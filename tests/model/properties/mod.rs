//! One random log with all commands, and properties that hold for whatever a client can observe.
//!
//! Users, workers and an operator act at random on a few shared names. The properties see only requests, responses,
//! events and the answers to reads, and they know no rule of the core, so they cannot repeat a mistake in its design.
//!
//! - To add a command, write a function in `actions/` and list it in [`actions::ACTIONS`].
//! - To add a property, implement [`checks::Property`] and list it in [`checks::all`].

mod actions;
mod api;
mod checks;
mod completion;
mod dry_runs;
mod history;
mod run;

use std::collections::BTreeSet;

use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{Config, RngSeed},
};
use raftq_types::feature_level::FeatureLevel;

use self::{checks::Fault, run::Run};
use crate::harness::{generate::draw, random::for_each_seed, replay::check_replays};

/// The number of logs in a regular test run. `PROPTEST_CASES=N` runs other logs.
const CASES: u32 = 100;
const ACTIONS_MAX: usize = 300;
/// The last level with the faults that these properties were written to find.
const FAULTY_LEVEL: FeatureLevel = FeatureLevel(12);

/// Each number seeds one action, so a log stays meaningful when shrinking removes other actions.
fn actions(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<u64>> {
    vec(any::<u64>().no_shrink(), count)
}

fn config() -> Config {
    let config = Config { max_shrink_iters: 1_000, failure_persistence: None, ..Config::default() };
    match std::env::var_os("PROPTEST_CASES") {
        Some(_) => config,
        None => Config { cases: CASES, rng_seed: RngSeed::Fixed(1), ..config },
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn apply_all_commands_in_one_log_keeps_every_property(
        requires_tokens in any::<bool>(),
        seeds in actions(1..ACTIONS_MAX),
    ) {
        let run = Run::complete(FeatureLevel::NEWEST, requires_tokens, &seeds);
        if let Some(violation) = run.violations.first() {
            return Err(TestCaseError::fail(run.explain(violation)));
        }
    }
}

/// A property that no log can violate proves nothing. This fails if the actions no longer reach these faults.
#[test]
fn apply_all_commands_under_previous_rules_finds_their_faults() {
    const LOGS_MAX: u64 = 400;
    let mut missing = BTreeSet::from([
        Fault::SuccessBeforeMember,
        Fault::SuccessBeforeReplacement,
        Fault::MemberNotListed,
        Fault::RowListedTwice,
        Fault::StepIgnoresReplacement,
        Fault::AwaitedJobCanceled,
        Fault::OrphanGranted,
        Fault::JobNeverFinishes,
        Fault::UnboundedEntry,
    ]);

    for seed in 0..LOGS_MAX {
        for violation in Run::complete(FAULTY_LEVEL, seed % 2 == 0, &full_log(seed)).violations {
            if missing.remove(&violation.fault) {
                eprintln!("log {seed}: {violation}");
            }
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("{LOGS_MAX} logs did not reveal {missing:?}");
}

#[test]
fn apply_all_commands_with_any_batching_and_restarts_is_deterministic() {
    for_each_seed(4, |seed| {
        let run = Run::complete(FeatureLevel::NEWEST, seed % 2 == 0, &full_log(seed));
        check_replays(seed, &run.log);
    });
}

fn full_log(seed: u64) -> Vec<u64> {
    draw(seed, &actions(ACTIONS_MAX..ACTIONS_MAX + 1))
}
