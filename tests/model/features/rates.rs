//! Rate limits and delayed limit groups.

use std::collections::BTreeMap;

use raftq_types::{
    command::{LeaseAction, LeaseActionModifier, LimitChange},
    rate::Rate,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    jobs::{failure, in_limit_group, is_announced, with_rate},
    log::success,
    random::{for_each_seed, pick},
    replica::Replica,
};

#[test]
fn claim_through_failovers_never_exceeds_rate_and_finishes_all_jobs() {
    const JOBS_PER_GROUP: u32 = 30;
    for_each_seed(10, |seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut rate = || Rate { count: random.random_range(1..8), per_ms: pick(random, &[250, 1_000, 60_000]) };
        let rates = BTreeMap::from(["smtp", "sms", "api"].map(|name| (name, rate())));
        let mut replica = Replica::new();
        replica.checks_every_entry = false;
        replica.submit_all((0..JOBS_PER_GROUP).flat_map(|_| rates.iter().map(|(name, rate)| with_rate(name, *rate))));

        let mut grant_times: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        while replica.state.live_count() > 0 {
            let granted = replica.take(random.random_range(1..5));
            for id in &granted {
                let group = replica.job(*id).limits().first().expect("the job has a group").to_string();
                grant_times.entry(group).or_default().push(replica.now());
                replica.call(*id, success(None));
            }
            if granted.is_empty() {
                wait_for_announcement(&mut replica);
            }

            replica.advance(random.random_range(0..5));
            if random.random_bool(0.1) {
                replica.leader_term.term += 1;
                replica.leader_term.node = random.random_range(1..4);
                replica.reload();
            }
        }

        for (name, rate) in rates {
            let times = &grant_times[name];
            let count = rate.count as usize;
            assert!(
                times.windows(count + 1).all(|window| window[count] - window[0] >= rate.per_ms),
                "{rate}: {times:?}"
            );
            // The slack covers the window's slices and the time that the other groups' claims take.
            let limit_ms = u64::from(JOBS_PER_GROUP.div_ceil(rate.count)) * (rate.per_ms * 11 / 10 + 100);
            assert!(times[times.len() - 1] - times[0] <= limit_ms, "{rate} is not reached: {times:?}");
        }
    });
}

#[test]
fn submit_after_group_has_emptied_still_obeys_rate() {
    let mut replica = Replica::new();
    let rate = Rate { count: 1, per_ms: 10_000 };
    let first = replica.submit(with_rate("smtp", rate));
    replica.run_to_success(first);

    replica.advance(9_999);
    replica.reload();
    let second = replica.submit(with_rate("smtp", rate));
    assert_eq!(replica.take(1), []);

    replica.advance(1);
    assert_eq!(replica.take(1), [second]);
}

#[test]
fn submit_higher_rate_leaves_existing_group_unchanged() {
    let mut replica = Replica::new();
    let rate = Rate { count: 1, per_ms: 10_000 };
    replica.submit(with_rate("smtp", rate));
    replica.submit(with_rate("smtp", Rate { count: 100, per_ms: 1_000 }));
    assert_eq!(replica.state.limit("smtp").rate, Some(rate));
    assert_eq!(replica.take(10).len(), 1);
}

#[test]
fn end_lease_with_delay_limit_blocks_only_that_group_until_delay_expires() {
    let release = LeaseAction::Release { delay_ms: 0, reason: None };

    for (action, name) in [(release.clone(), None), (release, Some("smtp")), (failure(), None)] {
        let mut replica = Replica::new();
        let throttled = replica.submit(in_limit_group("smtp"));
        replica.start(throttled);
        let [same_group, other_group] = ["smtp", "sms"].map(|name| replica.submit(in_limit_group(name)));

        let delay = LeaseActionModifier::DelayLimit { name: name.map(Into::into), delay_ms: 30_000 };
        replica.call(throttled, LeaseAction::With(Box::new(action), delay));
        let expires_at = replica.now() + 30_000;
        replica.reload();

        assert_eq!(replica.take(10), [other_group]);

        wait_for_announcement(&mut replica);
        assert_eq!(replica.now(), expires_at);
        assert!(replica.take(10).contains(&same_group));
    }
}

#[test]
fn edit_limit_to_lift_restriction_announces_waiting_jobs() {
    let rate = Rate { count: 1, per_ms: 60_000 };
    let lifts = [
        LimitChange { max: Some(Some(2)), rate: Some(None), delay_ms: None },
        LimitChange { rate: Some(Some(Rate { count: 2, ..rate })), ..LimitChange::default() },
    ];

    for change in lifts {
        let mut replica = Replica::new();
        let jobs = replica.submit_all([with_rate("smtp", rate), in_limit_group("smtp")]);
        assert_eq!(replica.take(10), [jobs[0].id]);
        replica.effects.clear();
        replica.edit_limit("smtp", change);
        assert!(is_announced(&replica));
        assert_eq!(replica.take(10), [jobs[1].id]);
    }
}

#[test]
fn end_delay_after_rate_period_has_passed_reopens_group_without_tick() {
    let mut replica = Replica::new();
    let jobs = replica.submit_all(vec![with_rate("smtp", Rate { count: 1, per_ms: 1_000 }); 2]);
    assert_eq!(replica.take(10), [jobs[0].id]);
    replica.edit_limit("smtp", LimitChange { delay_ms: Some(30_000), ..LimitChange::default() });
    replica.advance(5_000);
    replica.edit_limit("smtp", LimitChange { delay_ms: Some(0), ..LimitChange::default() });
    assert_eq!(replica.take(10), [jobs[1].id]);
}

#[test]
fn claim_that_expires_old_claims_announces_the_freed_slots() {
    let mut replica = Replica::new();
    replica.submit_all(vec![with_rate("smtp", Rate { count: 4, per_ms: 60_000 }); 10]);
    replica.take(2);
    replica.advance(30_000);
    replica.take(1);
    replica.advance(30_000);
    replica.effects.clear();

    assert_eq!(replica.take(1).len(), 1);
    assert!(is_announced(&replica));
    assert_eq!(replica.take(10).len(), 2);
}

/// Ticks at the state's deadlines until an effect wakes the waiting claims.
fn wait_for_announcement(replica: &mut Replica) {
    replica.effects.clear();
    while !is_announced(replica) {
        let at = replica.next_tick().expect("a deadline wakes the waiting jobs");
        replica.advance(at - replica.now());
    }
}
