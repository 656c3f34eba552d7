//! Follows a few jobs through their leases, so that timeouts, recalls and repeated losses occur often.

use proptest::{collection::vec, prelude::*, sample::select};

use super::{
    leases::{ActionSeed, ClaimSeed, ItemSeed, LeaseChoice, item},
    picks::Pick,
    sequences::runnable_spec,
    specs::SpecSeed,
    steps::{Step, any_cancel_mode},
};

/// Generates the steps of several entries, each with the time since the previous entry.
pub fn attempts() -> BoxedStrategy<Vec<(u64, Vec<Step>)>> {
    let job = (runnable_spec(), 1..3u32).prop_map(|(spec, lost_limit)| SpecSeed {
        lease_ms: 1_000,
        lost_limit,
        payload_bytes: None,
        ..spec
    });
    let later = (select(vec![0u64, 50, 100, 1_000, 1_000, 5_001]), vec(step(), 1..5));
    (vec(job, 2..5), claim(), vec(later, 4..12))
        .prop_map(|(specs, claim, later)| {
            let resume = |queue| Step::Pause { queue, paused: false };
            let submit = Step::Submit { specs, atomic: false, once: false };
            let first =
                vec![Step::Drain { drained: false, has_reason: false }, resume(None), resume(Some(2)), submit, claim];
            [(0, first)].into_iter().chain(later).collect()
        })
        .boxed()
}

fn claim() -> impl Strategy<Value = Step> {
    (0..2usize, prop::bool::weighted(0.15), prop::bool::weighted(0.7), 1..5u32).prop_map(
        |(worker, pool, start, max)| {
            Step::Claim(ClaimSeed { worker, pool, queues: vec![2], start, max, ..ClaimSeed::default() })
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    let touch =
        ActionSeed::Touch { lines: 0, line_bytes: 0, seq: None, progress: None, checkpoint: None, oversized: None };
    let action = prop_oneof![
        5 => Just(touch),
        2 => Just(ActionSeed::Start { pid: None }),
        2 => Just(ActionSeed::Release { delay_ms: 0, has_text: false, priority: None }),
        2 => item().prop_map(|item| item.action),
    ];
    let call =
        (any::<usize>(), action).prop_map(|(pick, action)| ItemSeed { lease: LeaseChoice::Current(pick), action });
    let leased_jobs = || vec(any::<usize>().prop_map(Pick::Leased), 1..3);
    prop_oneof![
        4 => claim(),
        4 => Just(Step::Tick { hold_wall: false }),
        8 => vec(call, 1..3).prop_map(|items| Step::Leases { items, claim: None }),
        1 => (leased_jobs(), any_cancel_mode()).prop_map(|(picks, how)| Step::Cancel { picks, how, has_text: true }),
        2 => leased_jobs().prop_map(|picks| Step::Hold { picks, has_text: true }),
        1 => leased_jobs().prop_map(Step::Requeue),
    ]
}
