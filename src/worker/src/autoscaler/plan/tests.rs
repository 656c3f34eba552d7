use proptest::{collection::vec, prelude::*};

use super::*;

const BOUNDS: WorkerLimits = WorkerLimits { max: 20, max_waiting: 10, work_per_worker_s: 1800 };

fn size(cores: u64) -> WorkerSize {
    WorkerSize { cores, ram_mb: 1024, time_s: 1800, gpus: 0, slots: 1, shape: None }
}

/// Jobs of half an hour each.
fn long(cores: u64, jobs: u64) -> SizeDemand {
    SizeDemand { size: size(cores), loads: jobs, work_s: jobs * 1800, is_refused: false }
}

fn existing(all: &[(u64, u64, u64, u64)]) -> BTreeMap<WorkerSize, WorkerCounts> {
    all.iter().map(|(cores, waiting, running, busy)| (size(*cores), at(*waiting, *running, *busy))).collect()
}

fn at(waiting: u64, running: u64, busy: u64) -> WorkerCounts {
    WorkerCounts { waiting, running, busy }
}

#[test]
fn plan_with_less_work_per_worker_submits_more_workers() {
    let wanted = [SizeDemand { work_s: 4 * 300, ..long(1, 4) }];
    for (work_per_worker_s, workers) in [(1800, 1), (600, 2), (0, 4)] {
        let plan = plan(&wanted, &BTreeMap::new(), &BTreeMap::new(), WorkerLimits { work_per_worker_s, ..BOUNDS });
        assert_eq!(plan.submit, [(size(1), workers)], "{work_per_worker_s}");
    }
}

#[test]
fn plan_submits_missing_workers() {
    for (what, wanted, current, submitted) in [
        ("nothing to do", vec![], vec![], vec![]),
        ("one for each long job", vec![long(1, 3)], vec![], vec![(1, 3)]),
        ("those that wait count", vec![long(1, 3)], vec![(1, 2, 0, 0)], vec![(1, 1)]),
        ("idle ones count", vec![long(1, 3)], vec![(1, 0, 3, 0)], vec![]),
        ("busy ones do not", vec![long(1, 3)], vec![(1, 0, 3, 3)], vec![(1, 3)]),
        ("never more than wait at most", vec![long(1, 50)], vec![(1, 4, 0, 0)], vec![(1, 6)]),
        ("never more than max", vec![long(1, 50)], vec![(1, 0, 18, 18)], vec![(1, 2)]),
        ("the most urgent first", vec![long(2, 9), long(1, 9)], vec![], vec![(2, 9), (1, 1)]),
        ("others take room", vec![long(1, 9)], vec![(2, 0, 15, 15)], vec![(1, 5)]),
    ] {
        let plan = plan(&wanted, &existing(&current), &BTreeMap::new(), BOUNDS);
        let submitted: Vec<_> = submitted.into_iter().map(|(cores, count)| (size(cores), count)).collect();
        assert_eq!(plan.submit, submitted, "{what}");
        assert_eq!(plan.withdraw, [], "{what}");
    }
}

#[test]
fn plan_shares_one_worker_among_short_jobs() {
    for (jobs, work_s, busy, workers) in [
        (1000, 1000, 0, 1),
        (1000, 3700, 0, 3),
        (2, 36_000, 0, 2),
        (1, 0, 0, 1),
        // A busy worker can run the short jobs after its current job.
        (1000, 1000, 1, 0),
        (1000, 3700, 1, 2),
        // A busy worker has no spare time for long jobs.
        (2, 36_000, 1, 2),
        (2, 3600, 2, 2),
    ] {
        let wanted = [SizeDemand { size: size(1), loads: jobs, work_s, is_refused: false }];
        let plan = plan(&wanted, &existing(&[(1, 0, busy, busy)]), &BTreeMap::new(), BOUNDS);
        let submitted: u64 = plan.submit.iter().map(|(_, count)| count).sum();
        assert_eq!(submitted, workers, "{jobs} jobs, {work_s} s, {busy} busy");
    }
}

#[test]
fn plan_withdraws_pending_workers_after_two_polls() {
    let current = existing(&[(1, 5, 7, 0), (2, 3, 0, 0)]);
    let wanted = [long(2, 2)];

    let first = plan(&wanted, &current, &BTreeMap::new(), BOUNDS);
    assert_eq!(first.submit, []);
    assert_eq!(first.withdraw, []);
    assert_eq!(first.surplus, BTreeMap::from([(size(1), 5), (size(2), 1)]));

    let second = plan(&wanted, &current, &first.surplus, BOUNDS);
    assert_eq!(second.withdraw, [(size(1), 5), (size(2), 1)], "not those that run");

    // More jobs have arrived since the first round.
    let second = plan(&[long(2, 3), long(1, 8)], &current, &first.surplus, BOUNDS);
    assert_eq!(second.withdraw, [(size(1), 4)]);
}

#[test]
fn plan_leaves_rejected_size_unchanged() {
    let wanted = [SizeDemand { is_refused: true, ..long(1, 30) }, long(2, 5)];
    let current = existing(&[(1, 4, 0, 0)]);
    let plan = plan(&wanted, &current, &BTreeMap::from([(size(1), 4)]), BOUNDS);
    assert_eq!(plan.submit, vec![(size(2), 5)]);
    assert_eq!(plan.withdraw, []);
}

#[test]
fn plan_frees_capacity_for_higher_priority_jobs() {
    let current = existing(&[(1, 10, 0, 0)]);
    let limits = WorkerLimits { max: 10, ..BOUNDS };
    let wanted = [long(2, 4), long(1, 10)];

    let first = plan(&wanted, &current, &BTreeMap::new(), limits);
    assert_eq!(first.submit, []);
    assert_eq!(first.surplus[&size(1)], 4);

    let second = plan(&wanted, &current, &first.surplus, limits);
    assert_eq!(second.withdraw, [(size(1), 4)]);

    let third = plan(&wanted, &existing(&[(1, 6, 0, 0)]), &second.surplus, limits);
    assert_eq!(third.submit, vec![(size(2), 4)]);
    assert_eq!(third.withdraw, []);
}

prop_compose! {
    fn some_existing()(waiting in 0..20u64, running in 0..20u64, busy in 0..20u64) -> WorkerCounts {
        WorkerCounts { waiting, running, busy: busy.min(running) }
    }
}

prop_compose! {
    fn some_wanted()(jobs in 1..40u64, work_s in 0..80_000u64, is_refused in any::<bool>()) -> (u64, u64, bool) {
        (jobs, work_s, is_refused)
    }
}

proptest! {
    #[test]
    fn plan_respects_bounds_and_converges(
        current in vec(some_existing(), 0..5),
        wishes in vec(some_wanted(), 0..5),
        max in 0..60u64,
        max_waiting in 0..30u64,
    ) {
        let limits = WorkerLimits { max, max_waiting, ..BOUNDS };
        let mut current: BTreeMap<WorkerSize, WorkerCounts> = (1..).map(size).zip(current).collect();
        let wish = |(size, (jobs, work_s, is_refused))| SizeDemand { size, loads: jobs, work_s, is_refused };
        let mut wanted: Vec<SizeDemand> = (1..).map(size).zip(wishes).map(wish).collect();
        // Priority is independent of size.
        wanted.reverse();
        let count = |current: &BTreeMap<WorkerSize, WorkerCounts>| -> u64 { current.values().map(|counts| counts.waiting + counts.running).sum() };
        let waiting = |current: &BTreeMap<WorkerSize, WorkerCounts>| -> u64 { current.values().map(|counts| counts.waiting).sum() };
        let mut before = BTreeMap::new();

        // Two rounds confirm the surplus, the third submits into the freed capacity, and then the plan is stable.
        for round in 0..5 {
            let all = count(&current);
            let waited = waiting(&current);
            let plan = plan(&wanted, &current, &before, limits);
            let new: u64 = plan.submit.iter().map(|(_, count)| count).sum();
            prop_assert!(new == 0 || all + new <= max, "{all} and {new} of {max}");
            prop_assert!(new == 0 || waited + new <= max_waiting, "{waited} and {new} of {max_waiting}");
            prop_assert!(round > 0 || plan.withdraw.is_empty(), "withdrawn in the first round");
            prop_assert!(round < 4 || (new == 0 && plan.withdraw.is_empty()), "no rest: {plan:?}");

            for (size, count) in &plan.withdraw {
                let waits = &mut current.get_mut(size).expect("the size has demand").waiting;
                prop_assert!(count <= waits, "more than wait");
                *waits -= count;
            }
            for (size, count) in &plan.submit {
                current.entry(*size).or_default().waiting += count;
            }
            before = plan.surplus;
        }
    }
}
