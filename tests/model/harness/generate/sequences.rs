//! Repeats a few steps in one entry to reach the limits on repetition, and combines steps that rarely occur together by
//! chance.

use proptest::{collection::vec, option, prelude::*, sample::select};

use super::{
    entries::KeySeed,
    leases::{
        ActionSeed, ClaimSeed, FreeSeed, ItemSeed, LeaseChoice, RefusedChildren, ReportSeed, ResultSeed, claim, item,
        outputs,
    },
    picks::Pick,
    settings::{Amounts, WorkerSeed, worker},
    specs::{OpSeed, SpecSeed, dependency, spec},
    steps::Step,
};

type Requests = Vec<(KeySeed, Step)>;

pub fn sequence() -> BoxedStrategy<Requests> {
    prop_oneof![
        3 => long_attempt_history(),
        1 => many_reasons(),
        1 => many_key_numbers(),
        1 => many_key_names(),
        3 => restart(),
        4 => resubmitted_list(),
        4 => relocation(),
    ]
    .boxed()
}

/// Submits a list several times. Between submissions, some jobs fail or succeed, and lines change their keys or
/// settings.
fn resubmitted_list() -> BoxedStrategy<Requests> {
    let line =
        (runnable_spec(), vec(dependency(), 0..3), option::of(0..2usize)).prop_map(|(mut spec, depends, group)| {
            spec.ops.truncate(1);
            spec.ops[0].depends = depends;
            SpecSeed { group, retries: 0, payload_bytes: None, ..spec }
        });

    let round = (0..6usize, 0..12usize, 0..3u32, vec(item(), 0..3), prop::bool::weighted(0.2));
    let rounds = (vec(line, 2..7), vec(round, 2..5)).prop_map(|(mut specs, rounds)| {
        specs.iter_mut().enumerate().for_each(|(at, spec)| spec.unique = Some(at));
        let steps = rounds.into_iter().flat_map(|(at, key, lost_limit, items, atomic)| {
            let at = at % specs.len();
            if lost_limit == 0 {
                specs.last_mut().expect("there are lines").ops[0].depends.clear();
            }
            specs[at].unique = Some(key);
            specs[0].lost_limit = lost_limit;

            let claim = Step::Claim(ClaimSeed { queues: vec![2], start: true, max: 1, ..ClaimSeed::default() });
            let end = |item| {
                [
                    claim.clone(),
                    Step::Leases { items: vec![ItemSeed { lease: LeaseChoice::Latest, ..item }], claim: None },
                ]
            };
            let ends: Vec<Step> = items.into_iter().flat_map(end).collect();
            [Step::Submit { specs: specs.clone(), atomic, once: true }].into_iter().chain(ends)
        });
        steps.map(|step| (KeySeed::None, step)).collect()
    });
    rounds.boxed()
}

/// Restarts a worker with the same name, possibly with different resources, while its last lease is still active.
fn restart() -> BoxedStrategy<Requests> {
    let restart = (0..3usize, worker(), worker(), claim(), item()).prop_map(|(id, before, after, claim, item)| {
        let claim = Step::Claim(ClaimSeed { worker: id, ..claim });
        let call = Step::Leases { items: vec![ItemSeed { lease: LeaseChoice::Latest, ..item }], claim: None };
        let [before, after] = [before, after].map(|change| Step::Worker { id, change });
        [before, claim.clone(), after, claim, call].map(|step| (KeySeed::None, step)).to_vec()
    });
    restart.boxed()
}

/// Offers a command to identical workers, some of which fail to start it or leave.
fn relocation() -> BoxedStrategy<Requests> {
    let failure = select(vec!["cwd_missing", "not_found", "start_failed", "signal"]).prop_map(|reason| {
        ActionSeed::Failure { reason, retryable: None, delay_ms: None, report: ReportSeed::default() }
    });
    let attempt = (0..3usize, prop_oneof![3 => failure, 1 => item().prop_map(|item| item.action)]);
    let attempt = attempt.prop_map(|(worker, action)| {
        let claim = ClaimSeed { worker, ids: Some(vec![Pick::Newest]), start: true, max: 1, ..ClaimSeed::default() };
        vec![
            Step::Claim(claim),
            Step::Leases { items: vec![ItemSeed { lease: LeaseChoice::Latest, action }], claim: None },
        ]
    });
    let leave = (0..3usize).prop_map(|id| vec![Step::Worker { id, change: WorkerSeed::Remove }]);
    let requests =
        (runnable_spec(), vec(prop_oneof![3 => attempt, 1 => leave], 1..6)).prop_map(|(mut spec, events)| {
            spec.ops[0].kind = 0;
            let register = |id| Step::Worker { id, change: WorkerSeed::Serving { has: None, queues: vec![2] } };
            let submit = Step::Submit { specs: vec![spec], atomic: false, once: false };
            (0..3).map(register).chain([submit]).chain(events.concat()).map(|step| (KeySeed::None, step)).collect()
        });
    requests.boxed()
}

/// Generates the requests of two entries. A job that needs an entire machine waits. A minute later, a worker claims a
/// lower-priority job and then requests more jobs.
pub fn starvation() -> BoxedStrategy<[Requests; 2]> {
    const WHOLE_MACHINE_RAM: u64 = 5;
    let job = |priority, ram| {
        runnable_spec().prop_map(move |spec| SpecSeed {
            priority: Some(priority),
            needs: Some(Amounts { cores: None, ram: Some(ram), disk: None, time: None }),
            ops: spec.ops.into_iter().map(|op| OpSeed { priority: None, ..op }).collect(),
            ..spec
        })
    };

    (job(-20, WHOLE_MACHINE_RAM), job(20, 1), 0..3usize)
        .prop_map(|(large, small, worker)| {
            let unpause_and_submit = |spec| {
                let unpause = |queue| Step::Pause { queue, paused: false };
                let submit = Step::Submit { specs: vec![spec], atomic: false, once: false };
                [Step::Drain { drained: false, has_reason: false }, unpause(None), unpause(Some(2)), submit]
            };
            let claim = |ids, free| {
                let seed =
                    ClaimSeed { worker, ids, free, queues: vec![2], start: true, max: 1, ..ClaimSeed::default() };
                Step::Claim(seed)
            };
            let claims = [claim(Some(vec![Pick::Newest]), None), claim(None, Some(FreeSeed::Left))];
            [unpause_and_submit(large).to_vec(), [&unpause_and_submit(small)[..], &claims].concat()]
                .map(|steps| steps.into_iter().map(|step| (KeySeed::None, step)).collect::<Requests>())
        })
        .boxed()
}

/// Like [`starvation`], but the jobs compete for the only slot of a limit group, which the lower-priority job releases.
pub fn limit_starvation() -> BoxedStrategy<[Requests; 2]> {
    let with_limit = |(key, step)| match step {
        Step::Submit { specs, atomic, once } => {
            let specs = specs.into_iter().map(|spec| SpecSeed { limit: Some((0, Some(1))), needs: None, ..spec });
            (key, Step::Submit { specs: specs.collect(), atomic, once })
        }
        step => (key, step),
    };
    let requests = starvation().prop_map(move |[mut first, mut second]| {
        let release = ActionSeed::Release { delay_ms: 0, has_text: false, priority: None };
        let items = vec![ItemSeed { lease: LeaseChoice::Latest, action: release }];
        first.push((KeySeed::None, Step::Limit { name: 0, max: Some(1) }));
        second.push((KeySeed::None, Step::Leases { items, claim: None }));
        [first, second].map(|requests| requests.into_iter().map(with_limit).collect())
    });
    requests.boxed()
}

/// Runs a new job, within one entry, more times than the attempt history retains.
fn long_attempt_history() -> BoxedStrategy<Requests> {
    let turns = vec(attempt_or_edit(), 1..40).prop_map(|turns| turns.concat());
    (runnable_spec(), turns)
        .prop_map(|(spec, turns)| {
            let open = [
                Step::Drain { drained: false, has_reason: false },
                Step::Pause { queue: None, paused: false },
                Step::Submit { specs: vec![spec], atomic: false, once: false },
            ];
            open.into_iter().chain(turns).map(|step| (KeySeed::None, step)).collect()
        })
        .boxed()
}

/// Generates a spec whose job can run immediately.
pub fn runnable_spec() -> impl Strategy<Value = SpecSeed> {
    spec().prop_map(|spec| SpecSeed {
        fault: None,
        queue: 2,
        unique: None,
        limit: None,
        keeps_failed_job: Some(true),
        retries: 1_000,
        backoff: (0, 0),
        delay_ms: None,
        run_in_ms: None,
        needs: None,
        resource_group: None,
        environment: None,
        ops: spec.ops.into_iter().map(|op| OpSeed { depends: Vec::new(), ..op }).collect(),
        ..spec
    })
}

/// Claims the newest job, if no worker holds it, and ends its lease.
fn attempt_or_edit() -> impl Strategy<Value = Vec<Step>> {
    let failure = outputs().prop_map(|outputs| {
        let report = ReportSeed { outputs, ..ReportSeed::default() };
        ActionSeed::Failure { reason: "interrupted", retryable: None, delay_ms: None, report }
    });
    let success = (select(vec![0usize, 100, 70_000, 150_000]), outputs()).prop_map(|(left, outputs)| {
        let report = ReportSeed { outputs, ..ReportSeed::default() };
        ActionSeed::Success {
            children: Vec::new(),
            refused: RefusedChildren::Reported,
            result: ResultSeed::Filling(left),
            report,
            remove: false,
        }
    });

    let touch = (1..200usize).prop_map(|lines| ActionSeed::Touch {
        lines,
        line_bytes: 4_096,
        seq: None,
        progress: None,
        checkpoint: None,
        oversized: None,
    });

    let call = prop_oneof![10 => failure, 1 => success, 1 => touch].prop_map(|action| {
        let call = Step::Leases { items: vec![ItemSeed { lease: LeaseChoice::Latest, action }], claim: None };
        let ids = Some(vec![Pick::Newest]);
        vec![Step::Claim(ClaimSeed { ids, start: true, max: 1, ..ClaimSeed::default() }), call]
    });

    let edit = spec().prop_map(|spec| vec![Step::Edit { pick: Pick::Newest, changes: Some(spec), is_current: None }]);
    let hold = Just(vec![Step::Hold { picks: vec![Pick::Newest], has_text: true }]);
    let requeue = Just(vec![Step::Requeue(vec![Pick::Newest])]);
    prop_oneof![20 => call, 1 => edit, 1 => hold, 2 => requeue]
}

/// Suspends and requeues a job until it has more reasons than are retained.
fn many_reasons() -> impl Strategy<Value = Requests> {
    (any::<usize>(), 90..120usize).prop_map(|(pick, times)| {
        let picks = vec![Pick::Live(pick)];
        repeat(times, &[Step::Hold { picks: picks.clone(), has_text: true }, Step::Requeue(picks)])
    })
}

/// Uses one idempotency name many times.
fn many_key_numbers() -> impl Strategy<Value = Requests> {
    (0..4usize, 1..60usize).prop_map(|(name, times)| vec![(KeySeed::Next { name }, Step::Environment(0)); times])
}

/// Uses many idempotency names once each, so that they later expire together.
fn many_key_names() -> impl Strategy<Value = Requests> {
    vec(Just((KeySeed::Fresh, Step::Environment(0))), 250..270)
}

fn repeat(times: usize, steps: &[Step]) -> Requests {
    (0..times).flat_map(|_| steps).map(|step| (KeySeed::None, step.clone())).collect()
}
