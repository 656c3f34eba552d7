//! The cost of a claim does not grow with the number of tenants, kinds or resource names.
//!
//! The tests compare the fastest of many runs, which other processes on the machine do not affect.

use std::time::{Duration, Instant};

use raftq_types::{feature_level::FeatureLevel, job::Spec};

use crate::harness::{
    cluster::{Cluster, Task, Worker},
    log::success,
};

/// `RAFTQ_JOBS=100000` measures a larger queue. The number must be a multiple of 1,000.
fn jobs() -> usize {
    std::env::var("RAFTQ_JOBS").map_or(4_000, |jobs| jobs.parse().expect("RAFTQ_JOBS is a number"))
}

/// One queue's rounds take only milliseconds, so a busy moment of the machine can slow down all of them.
fn cost(spec: impl Fn(usize) -> Spec) -> Duration {
    (0..3).map(|_| cost_in_new_queue(&spec)).min().expect("there are queues")
}

/// Returns the time that one claim and its finish take among these jobs. Two groups close alternately.
fn cost_in_new_queue(spec: impl Fn(usize) -> Spec) -> Duration {
    let mut cluster = Cluster::new(FeatureLevel::NEWEST, [Worker::new(&["q"], 1).kinds(&["exec"])]);
    cluster.make_fair("q");
    [("conn", "1"), ("api", "2/s")].iter().for_each(|(name, limit)| cluster.define_limit(name, limit));
    for first in (0..jobs()).step_by(1_000) {
        cluster.replica.submit_all((first..first + 1_000).map(&spec));
    }

    let claim = cluster.workers[0].offer().expect("the worker is idle");
    let mut replica = cluster.replica;
    let round = |_| {
        let began = Instant::now();
        for _ in 0..2 {
            let job = replica.claim(claim.clone())[0].job;
            assert_eq!(replica.claim(claim.clone()), []);
            replica.call(job, success(None));
        }
        assert_eq!(replica.claim(claim.clone()), []);
        replica.advance(1_000);
        began.elapsed()
    };

    (0..20).map(round).min().expect("there are rounds")
}

#[test]
fn claim_among_many_tenants_kinds_or_resources_costs_as_much_as_with_one() {
    let task = || Task::new("q", 1).limit("conn").limit("api");
    let is_wanted = |number: usize| number >= jobs() - 100;
    let baseline = cost(|_| task().spec);
    let costs = [
        cost(|number| task().tenant(&number.to_string()).spec),
        cost(|number| {
            let mut spec = task().tenant(&number.to_string()).spec;
            spec.limits.push((format!("own-{number}").into(), Some(9)));
            spec
        }),
        cost(|number| if is_wanted(number) { task() } else { Task::new("q", 1).kind(&number.to_string()).tenant("b") }.spec),
        cost(|number| {
            if is_wanted(number) {
                task().spec
            } else {
                Spec { resources: [(number.to_string().into(), 1_000)].into(), ..Task::new("q", 1).tenant("b").spec }
            }
        }),
    ];
    eprintln!("one: {baseline:?}, many: {costs:?}");
    // A scan of all classes would cost more than a hundred times as much.
    assert!(costs.iter().all(|cost| *cost < baseline * 5), "{baseline:?} grew to {costs:?}");
}
