//! Compares every claim with a scan of all jobs, which checks that the index never hides or reorders a job.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::{CancelHow, Claim, ClaimTarget, Command, Free, LeaseAction, LimitChange},
    feature_level::FeatureLevel,
    ids::{JobId, Priority},
    job::{Job, Needs, Spec, StartTime, Status},
    rate::Rate,
    resources::{GPU, Supplies, Supply},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    jobs::is_announced,
    log::{claim, spec, success},
    random::{for_each_seed, pick},
    replica::{PREVIOUS_SCHEDULER_LEVEL, Replica},
};

const STEPS: usize = 400;
const QUEUES: [&str; 2] = ["default", "other"];
const KINDS: [&str; 2] = ["exec", "etl.load"];
const LIMIT_GROUPS: [&str; 5] = ["l0", "l1", "l2", "l3", "l4"];
/// The last level at which an urgent job does not reserve immediately. All later levels use the same index, and the
/// reference model checks their order.
const LEVEL: FeatureLevel = FeatureLevel(11);
/// The test ends before any job has waited long enough for a reservation, which overrides the order.
const END_MS: u64 = 55_000;
/// Time passes in whole seconds, so the slices of a rate's window do not round anything.
const RATE: Rate = Rate { count: 3, per_ms: 2_000 };
/// The groups that have [`RATE`].
const RATED_GROUPS: [&str; 2] = ["l0", "l1"];

/// The test's own record of a limit group.
#[derive(Clone, Default)]
struct LimitGroup {
    max: Option<u32>,
    has_rate: bool,
    grant_times: Vec<u64>,
    delayed_until: u64,
}

struct Run {
    replica: Replica,
    random: StdRng,
    groups: BTreeMap<Arc<str>, LimitGroup>,
    granted: usize,
}

#[test]
fn claim_in_random_state_matches_scan_by_priority_and_id() {
    for_each_seed(12, |seed| {
        let groups = LIMIT_GROUPS.map(|name| (name.into(), LimitGroup::default())).into();
        let mut run = Run {
            replica: Replica::at(PREVIOUS_SCHEDULER_LEVEL),
            random: StdRng::seed_from_u64(seed),
            groups,
            granted: 0,
        };
        run.replica.checks_every_entry = false;
        for name in LIMIT_GROUPS {
            run.set_limit(name, 1_000);
        }
        let upgrade_step = if seed.is_multiple_of(2) { 0 } else { STEPS / 4 };
        for step in 0..STEPS {
            if step == upgrade_step {
                run.upgrade();
            }
            run.step();
        }
        assert!(run.granted > STEPS / 20, "only {} jobs were granted", run.granted);
    });
}

#[test]
fn claim_largest_first_prefers_large_job_and_fills_the_rest() {
    let mut replica = Replica::new();
    let with_cores =
        |cores: u32| Spec { needs: Some(Needs { cores_milli: cores * 1_000, ..Needs::default() }), ..spec() };
    let jobs = replica.submit_all([1, 1, 1, 14].map(with_cores));
    let free = Some(Free { cores_milli: Some(16_000), ..Free::default() });
    let granted = replica.claim(Claim { free, largest_first: true, ..claim(true) });
    assert_eq!(granted.iter().map(|grant| grant.job).collect::<Vec<_>>(), [3, 0, 1].map(|at| jobs[at].id));
}

#[test]
fn claim_largest_first_during_reservation_still_grants_earlier_job() {
    let mut replica = Replica::new();
    let job = |cores: u32, priority| Spec {
        needs: Some(Needs { cores_milli: cores * 1_000, ..Needs::default() }),
        priority: Some(Priority(priority)),
        ..spec()
    };
    let starved = replica.submit(job(64, 0));
    replica.advance(120_000);
    let running = replica.submit(job(16, 1));
    replica.start(running);
    let [_later_large, urgent_small] = [job(40, 1), job(1, -1)].map(|spec| replica.submit(spec));

    let free = Some(Free { cores_milli: Some(48_000), ..Free::default() });
    let granted = replica.claim(Claim { free, largest_first: true, ..claim(true) });

    assert!(replica.job(starved).reservation().is_some());
    assert_eq!(granted.iter().map(|grant| grant.job).collect::<Vec<_>>(), [urgent_small]);
}

#[test]
fn forecast_has_jobs_until_the_expected_claims_take_them_all() {
    let mut replica = Replica::new();
    replica.submit_all([spec(), spec()]);
    let mut forecast = replica.state.forecast();

    for _ in 0..2 {
        assert!(forecast.has_jobs("default"));
        assert_eq!(forecast.expect(&Claim { max: 1, ..claim(true) }), 1);
    }

    assert!(!forecast.has_jobs("default"));
}

#[test]
fn claim_without_named_resources_never_gets_job_that_needs_them() {
    let mut replica = Replica::new();
    replica.submit(Spec { resources: [(GPU.into(), 500)].into(), ..spec() });
    let plain = replica.submit(spec());
    assert_eq!(replica.take(10), [plain]);
}

impl Run {
    fn is_upgraded(&self) -> bool {
        self.replica.state.level() == LEVEL
    }

    fn upgrade(&mut self) {
        self.replica.state.set_level(LEVEL);
        for name in RATED_GROUPS {
            self.replica.edit_limit(name, LimitChange { rate: Some(Some(RATE)), ..LimitChange::default() });
            self.group_mut(name).has_rate = true;
        }
    }

    fn set_limit(&mut self, name: &str, max: u32) {
        self.replica.accept(Command::Limit { name: name.into(), max: Some(max) });
        self.group_mut(name).max = Some(max);
    }

    fn group_mut(&mut self, name: &str) -> &mut LimitGroup {
        self.groups.get_mut(name).expect("the group is one of the test's groups")
    }

    fn step(&mut self) {
        let name = pick(&mut self.random, &LIMIT_GROUPS);
        let now = self.replica.now();

        match self.random.random_range(0..24) {
            0..6 => {
                let specs: Vec<Spec> = (0..2).map(|_| self.spec()).collect();
                self.replica.submit_all(specs);
            }
            6..12 => self.check_claim(),
            12..15 => self.end_leases(),
            15 | 16 => self.change_waiting_job(),
            17 | 18 => {
                let max = pick(&mut self.random, &[1_000, 0, 1, 1, 2, 3]);
                self.set_limit(name, max);
            }
            19 if self.is_upgraded() => {
                let delay_ms = pick(&mut self.random, &[0, 1_000, 3_000]);
                self.replica.edit_limit(name, LimitChange { delay_ms: Some(delay_ms), ..LimitChange::default() });
                self.group_mut(name).delayed_until = now + delay_ms;
            }
            20 => {
                let queue = Some(pick(&mut self.random, &QUEUES).into());
                self.replica.accept(Command::Pause { queue, paused: self.random.random_bool(0.2) });
            }
            21 | 22 if now < END_MS => self.replica.advance(1_000),
            _ => self.replica.reload(),
        }
    }

    fn spec(&mut self) -> Spec {
        let is_upgraded = self.is_upgraded();
        let random = &mut self.random;
        let mut spec = Spec {
            queue: pick(random, &QUEUES).into(),
            priority: Some(Priority(random.random_range(-1..2))),
            when: if random.random_bool(0.1) { StartTime::Delay(2_000) } else { StartTime::Now },
            limits: LIMIT_GROUPS
                .into_iter()
                .filter(|_| random.random_bool(0.25))
                .map(|name| (name.into(), None))
                .collect(),
            ..spec()
        };
        spec.ops[0].kind = pick(random, &KINDS).into();

        // Many jobs share a class with other jobs, and the remaining jobs have almost unique sizes.
        spec.needs = random.random_bool(0.6).then(|| Needs {
            cores_milli: random.random_range(0..5) * 1_000,
            ram_mb: random.random_range(0..4_000),
            disk_mb: pick(random, &[0, 0, 500]),
            time_s: pick(random, &[0, 0, 600, 7_200]),
        });

        if is_upgraded {
            let requests = [(GPU, pick(random, &[300, 500, 1_000, 2_000])), ("io", 1_500), ("avx512", 1_000)];
            let requests = requests.into_iter().filter(|_| random.random_bool(0.15));
            spec.resources = requests.map(|(name, milli)| (name.into(), milli)).collect();
            spec.tenant = pick(random, &[None, Some("acme"), Some("globex")]).map(Into::into);
        }
        spec
    }

    fn claim(&mut self) -> Claim {
        let random = &mut self.random;
        let queues = pick(random, &[&QUEUES[..], &QUEUES[..1], &QUEUES[1..]]).iter().map(|queue| (*queue).into());
        let mut amount = |maximum: u64| random.random_bool(0.7).then(|| random.random_range(0..maximum));
        let free =
            Free { cores_milli: amount(8_000), ram_mb: amount(6_000), disk_mb: amount(1_500), time_s: amount(9_000) };

        let devices = (0..3).map(|_| pick(random, &[0, 400, 1_000, 1_000])).collect();
        let supplies = [(GPU, Supply::Devices(devices)), ("io", Supply::Amount(3_000)), ("avx512", Supply::Label)];
        let supplies = supplies.into_iter().filter(|_| random.random()).map(|(name, supply)| (name.into(), supply));

        Claim {
            named_resources: Supplies(supplies.collect()),
            wanted: ClaimTarget::Queues(queues.collect()),
            kinds: random.random_bool(0.3).then(|| vec![pick(random, &KINDS).into()]),
            free: random.random_bool(0.8).then_some(free),
            max: random.random_range(1..6),
            ..claim(true)
        }
    }

    fn check_claim(&mut self) {
        let claim = self.claim();
        let expected = self.scan(&claim);
        let forecast = self.replica.state.forecast().expect(&claim);
        self.replica.effects.clear();

        let granted: Vec<JobId> = self.replica.claim(claim).iter().map(|grant| grant.job).collect();
        assert_eq!(granted, expected);
        if self.is_upgraded() {
            // A grant can free further slots of a rate. The leader then has to make a new forecast.
            let is_outdated = forecast > 0 && is_announced(&self.replica);
            assert!(forecast == expected.len() || is_outdated, "{forecast} jobs were forecast instead of {expected:?}");
        }
        self.granted += granted.len();
    }

    /// Returns the jobs that the claim must get, and records their grants in the limit groups.
    fn scan(&mut self, claim: &Claim) -> Vec<JobId> {
        let ClaimTarget::Queues(queues) = &claim.wanted else { panic!("the test claims from queues") };
        let replica = &self.replica;
        let now = self.replica.now();
        let is_wanted = |job: &&Job| {
            job.status() == Status::Queued
                && queues.contains(&job.shape.queue)
                && !replica.state.is_paused(&job.shape.queue)
                && claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(&job.current_op().kind))
        };
        let mut ready: Vec<&Job> = replica.live_jobs().filter(is_wanted).collect();
        ready.sort_by_key(|job| (job.priority(), job.id));

        let mut leased: Vec<&Job> = replica.live_jobs().filter(|job| job.lease().is_some()).collect();
        let mut free = claim.free.unwrap_or_default();
        let mut supplies = claim.named_resources.clone();
        let mut granted = Vec::new();
        for job in ready {
            let admits = |name: &Arc<str>| {
                self.groups[name].admits(leased.iter().filter(|job| job.limits().contains(name)).count(), now)
            };
            let is_allowed = granted.len() < claim.max as usize && job.limits().iter().all(admits);
            if is_allowed && free.fits(&job.shape.needs) && supplies.take(&job.shape.resources).is_some() {
                free.take(&job.shape.needs);
                let rated =
                    self.groups.iter_mut().filter(|(name, group)| group.has_rate && job.limits().contains(*name));
                rated.for_each(|(_, group)| group.grant_times.push(now));
                leased.push(job);
                granted.push(job.id);
            }
        }
        granted
    }

    fn end_leases(&mut self) {
        let leased: Vec<JobId> =
            self.replica.live_jobs().filter(|job| job.lease().is_some()).map(|job| job.id).collect();
        for id in leased {
            match self.random.random_range(0..5) {
                0 => self.replica.call(id, LeaseAction::Release { delay_ms: 0, reason: None }),
                1 | 2 => self.replica.call(id, success(None)),
                _ => {}
            }
        }
    }

    fn change_waiting_job(&mut self) {
        let ids = vec![JobId(self.random.random_range(0..=self.replica.state.counters().last_job.0))];
        self.replica.run(match self.random.random_range(0..4) {
            0 => Command::Cancel { ids, how: CancelHow::Waiting, reason: None },
            1 => Command::Hold { ids, reason: None },
            2 => Command::Requeue { ids },
            _ => Command::Priority { ids, priority: Priority(self.random.random_range(-2..3)) },
        });
    }
}

impl LimitGroup {
    fn admits(&self, leases: usize, now: u64) -> bool {
        let recent = self.grant_times.iter().filter(|at| now - **at < RATE.per_ms).count();
        self.max.is_none_or(|max| leases < max as usize) && recent < RATE.count as usize && self.delayed_until <= now
    }
}
