//! Which claims receive the calls of a Python function.

use raftq_types::{
    command::Claim,
    feature_level::FeatureLevel,
    job::{Json, OpSpec, Payload, Spec},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    log::claim,
    random::{for_each_seed, pick},
    replica::Replica,
};

const KINDS: [&str; 5] = ["python", "python:a", "python:b", "python3", "mail"];
const CLAIMS: [&[&str]; 4] = [&["python"], &["python", "python:a"], &["python", "mail"], &["python:b"]];

#[test]
fn claim_receives_its_kinds_and_only_generic_claim_receives_all_single_calls() {
    for_each_seed(2, |seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        for level in [FeatureLevel(13), FeatureLevel::NEWEST] {
            CLAIMS.iter().for_each(|kinds| check_claim(level, kinds, random));
        }
    });
}

fn check_claim(level: FeatureLevel, kinds: &[&str], random: &mut StdRng) {
    let mut replica = Replica::at(level);
    let takes_any_call = level.rules().function_routing && kinds == ["python"];

    let mut expected = Vec::new();
    for _ in 0..30 {
        let kind = pick(random, &KINDS);
        let queue = pick(random, &["default", "default", "other"]);
        let ops = vec![OpSpec::new(kind, Payload::Args(Json("{}".into()))); random.random_range(1..3)];
        let is_routed = takes_any_call && kind.starts_with("python:") && ops.len() == 1;

        let id = replica.submit(Spec { queue: queue.into(), ..Spec::of_ops(ops) });
        if queue == "default" && (is_routed || kinds.contains(&kind)) {
            expected.push(id);
        }
    }

    let listed = kinds.iter().map(|kind| (*kind).into()).collect();
    let grants = replica.claim(Claim { kinds: Some(listed), max: 100, ..claim(true) });
    assert_eq!(grants.iter().map(|grant| grant.job).collect::<Vec<_>>(), expected, "{kinds:?} at level {level}");
}
