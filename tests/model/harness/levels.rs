//! Checks that a scheduling property holds at the newest level, and fails under the rules that it was written against.

use raftq_types::feature_level::FeatureLevel;

/// The last level at which a tenant had one turn, and reservations began after a minute.
pub const PREVIOUS_LEVEL: FeatureLevel = FeatureLevel(11);

/// A description of the violation.
pub type Verdict = Result<(), String>;

#[track_caller]
pub fn assert_holds_only_now(property: impl Fn(FeatureLevel) -> Verdict) {
    assert_eq!(property(FeatureLevel::NEWEST), Ok(()));
    assert!(property(PREVIOUS_LEVEL).is_err(), "the property also holds under the previous rules");
}

/// Checks a random property with several seeds. At least one of them must violate it under the previous rules.
#[track_caller]
pub fn assert_holds_only_now_for_seeds(seeds: u64, property: impl Fn(FeatureLevel, u64) -> Verdict) {
    crate::harness::random::for_each_seed(seeds, |seed| assert_eq!(property(FeatureLevel::NEWEST, seed), Ok(())));
    assert!((0..seeds).any(|seed| property(PREVIOUS_LEVEL, seed).is_err()), "the previous rules violate nothing");
}

pub fn require(holds: bool, violation: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(violation()) }
}
