//! The jobs that users and workflows submit.

use std::sync::Arc;

use raftq_types::{
    job::{FailureRule, OnConflict, Spec},
    resources::{GPU, UNIT_MILLI},
};
use rand::RngExt;

use super::workers::GPU_QUEUES;
use crate::{
    harness::{log::spec, random::pick},
    properties::run::Run,
};

const POLICIES: [OnConflict; 5] = [
    OnConflict::Keep,
    OnConflict::RetryFailed,
    OnConflict::SkipSucceeded,
    OnConflict::AddIfFailed,
    OnConflict::Replace,
];

/// Usually returns the current group, and sometimes the next one. The first names are also those of `any_command`.
pub fn group(run: &mut Run) -> Arc<str> {
    let number = run.clients.group + u32::from(run.random.random_bool(0.2));
    format!("g{number}").into()
}

pub fn job(run: &mut Run) -> Spec {
    let random = &mut run.random;
    let mut spec = spec();
    spec.policy.retries = pick(random, &[0, 2, 2]);
    spec.policy.backoff_base_ms = pick(random, &[0, 100]);
    spec.policy.on_failure = pick(random, &[FailureRule::Keep, FailureRule::Error]);

    if random.random_bool(0.1) {
        spec.queue = pick(random, &GPU_QUEUES).into();
        spec.resources.insert(GPU.into(), UNIT_MILLI);
    }
    if random.random_bool(0.05) {
        spec.policy.start_deadlines_ms.insert(0, pick(random, &[0, 100, 10_000]));
    }
    if random.random_bool(0.6) {
        spec.unique = Some(format!("u{}", random.random_range(0..6)).into());
        spec.on_conflict = random.random_bool(0.4).then(|| pick(random, &POLICIES));
    }
    spec
}

pub fn member(run: &mut Run) -> Spec {
    let mut spec = job(run);
    spec.groups.insert(group(run));
    if run.random.random_bool(0.1) {
        spec.groups.insert(group(run));
    }
    spec.policy.max_fails = run.random.random_bool(0.1).then_some(1);
    spec
}

pub fn child(run: &mut Run) -> Spec {
    if run.random.random_bool(0.2) { member(run) } else { job(run) }
}
