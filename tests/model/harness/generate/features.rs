//! Adds the features of levels 11 and 12 to generated commands: tenants, rates, named resources, time limits and more.

use std::sync::Arc;

use raftq_types::{
    command::{
        AttemptFacts, Claim, ClaimTarget, Command, LeaseAction, LeaseActionModifier, LimitChange, ReleaseCause,
        ScheduleChange, WorkerCapabilities, WorkerChange, WorkerRegistration, pool_name,
    },
    ids::JobId,
    job::Origin,
    job::{FinalStatuses, JobRef, OnConflict, Spec},
    rate::Rate,
    resources::{GPU, ResourceRequests, Supplies, Supply},
};
use rand::{RngExt, rngs::StdRng};

use crate::harness::random::pick;

const POLICIES: [OnConflict; 5] = [
    OnConflict::Keep,
    OnConflict::RetryFailed,
    OnConflict::SkipSucceeded,
    OnConflict::AddIfFailed,
    OnConflict::Replace,
];

/// Sets some of the command's newest fields.
pub fn extend(command: &mut Command, random: &mut StdRng) {
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            jobs.iter_mut().flatten().for_each(|spec| extend_spec(spec, random));
        }
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } => {
            edit.spec.iter_mut().flatten().for_each(|spec| extend_spec(spec, random));
        }
        Command::Schedule(ScheduleChange::Put { definition, .. }) => extend_spec(&mut definition.spec, random),
        Command::Claim(claim) => extend_claim(claim, random),
        Command::Leases { items, claim } => {
            // Oversized requests repeat one item thousands of times.
            items.iter_mut().take(4).for_each(|item| extend_action(&mut item.action, random));
            claim.iter_mut().for_each(|claim| extend_claim(claim, random));
        }
        Command::Worker(change) => extend_registration(change, random),
        Command::IfVersion { command, .. } => extend(command, random),
        _ => {}
    }
}

/// Removes what the reference model lacks: fair queues, and whatever depends on the outcome of a batch.
pub fn remove_unmodeled(command: &mut Command) {
    match command {
        Command::EndBatch { .. } => *command = Command::Fair { queue: "default".into(), fair: false },
        Command::Fair { fair, .. } => *fair = false,
        _ => {}
    }
    for_each_spec(command, &mut |spec| {
        let spec = Arc::make_mut(spec);
        // A limit that is never reached still keeps a job from being prefetched.
        spec.policy.max_fails = spec.policy.max_fails.map(|_| 10_000);
        spec.ops.iter_mut().for_each(|op| op.depends.retain(|dependency| !matches!(dependency.on, JobRef::Group(_))));
        spec.origin.take_if(|origin| matches!(origin, Origin::Rerun(_)));
    });
}

fn for_each_spec(command: &mut Command, each: &mut dyn FnMut(&mut Arc<Spec>)) {
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            jobs.iter_mut().flatten().for_each(each);
        }
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } => edit.spec.iter_mut().flatten().for_each(each),
        Command::Schedule(ScheduleChange::Put { definition, .. }) => each(&mut definition.spec),
        Command::Leases { items, .. } => {
            items.iter_mut().flat_map(|item| item.action.jobs_mut()).flatten().for_each(each);
        }
        Command::IfVersion { command, .. } => for_each_spec(command, each),
        Command::Tell(notifications) => notifications.iter_mut().filter_map(|item| item.job.as_mut()).for_each(each),
        _ => {}
    }
}

/// Returns a command that changes fairness, a limit group, a batch or a worker.
pub fn command(random: &mut StdRng) -> Command {
    let worker: Arc<str> = format!("worker{}", random.random_range(0..4)).into();
    match random.random_range(0..6) {
        5 => Command::EndBatch { group: format!("g{}", random.random_range(0..3)).into() },
        0 => Command::Fair { queue: pick(random, &["default", "slow", "q.$3", "-no"]).into(), fair: random.random() },
        1 => Command::PauseWorker { id: worker, paused: random.random_bool(0.3) },
        2 => Command::Worker(WorkerChange::Evict { id: worker, force: random.random() }),
        _ => {
            let rate = random.random_bool(0.7).then(|| rate(random));
            let change = LimitChange {
                max: pick(random, &[None, None, Some(None), Some(Some(0)), Some(Some(2))]),
                rate: random.random_bool(0.6).then_some(rate),
                delay_ms: pick(random, &[None, None, None, Some(0), Some(500), Some(500), Some(u64::MAX)]),
            };
            Command::EditLimit { name: limit_group(random), change }
        }
    }
}

fn extend_spec(spec: &mut Arc<Spec>, random: &mut StdRng) {
    let spec = Arc::make_mut(spec);
    spec.tenant = pick(random, &[None, Some("acme"), Some("globex")]).map(Into::into);
    if random.random_bool(0.15) {
        let requests = [(GPU, 500), (GPU, 1_000), (GPU, 2_000), (GPU, 1_500), ("io", 2_000), ("avx512", 1_000)];
        let (name, milli) = pick(random, &requests);
        spec.resources = ResourceRequests::from([(name.into(), milli)]);
    }
    if let Some((name, _)) = spec.limits.first().filter(|_| random.random_bool(0.4)) {
        spec.rates.insert(name.clone(), rate(random));
    }

    if spec.groups.is_empty() && random.random_bool(0.3) {
        spec.groups.insert(format!("g{}", random.random_range(0..3)).into());
    }
    if random.random_bool(0.3) {
        let id = JobId(random.random_range(1..12));
        spec.origin = Some(pick(random, &[Origin::Rerun(id), Origin::RunningJob(id)]));
    }
    if !spec.groups.is_empty() && random.random_bool(0.3) {
        spec.policy.max_fails = Some(random.random_range(1..3));
    }

    for op in 0..spec.ops.len().min(4) as u32 {
        let limit_ms = pick(random, &[None, None, None, None, Some(1), Some(50), Some(1_000), Some(u64::MAX)]);
        spec.policy.time_limits_ms.extend(limit_ms.map(|ms| (op, ms)));
    }
    if random.random_bool(0.4) {
        let is_invalid = random.random_bool(0.03);
        spec.policy.grace_ms = Some(if is_invalid { 86_400_001 } else { pick(random, &[0, 0, 50, 86_400_000]) });
    }
    if random.random_bool(0.1) {
        let op = random.random_range(0..spec.ops.len().clamp(1, 2)) as u32;
        spec.policy.start_deadlines_ms.insert(op, pick(random, &[0, 50, 1_000, 100_000]));
    }

    if spec.unique.is_some() {
        spec.on_conflict = random.random_bool(0.6).then(|| pick(random, &POLICIES));
        spec.unique_until_start = random.random_bool(0.2);
    }
    for depends in spec.ops.iter_mut().flat_map(|op| &mut op.depends) {
        if matches!(depends.on, JobRef::Group(_)) {
            depends.accept =
                FinalStatuses { success: random.random(), error: random.random(), canceled: random.random() };
        }
    }
}

fn extend_claim(claim: &mut Claim, random: &mut StdRng) {
    if claim.pool {
        claim.worker = (*pool_name(random.random_range(1..4))).into();
    }
    claim.named_resources = supplies(random);
    claim.largest_first = random.random_bool(0.2);
    claim.start_rerunnable = !claim.start && random.random_bool(0.4);
    if let ClaimTarget::Queues(queues) = &claim.wanted
        && claim.start
        && random.random_bool(0.2)
    {
        claim.wanted = ClaimTarget::Ahead { queues: queues.clone(), slots: claim.max / 2 };
    }
}

fn extend_action(action: &mut LeaseAction, random: &mut StdRng) {
    if let Some(report) = action.report_mut() {
        report.facts = AttemptFacts {
            process_started: pick(random, &[None, Some(false), Some(true)]),
            signal: random.random_bool(0.1).then_some(9),
            disk_full: random.random_bool(0.1),
            available_on_peer: random.random_bool(0.1),
            worker_expired: random.random_bool(0.1),
        };
    }

    let can_delay_limit = matches!(action, LeaseAction::Failure { .. } | LeaseAction::Release { .. });
    state_cause(action, random);
    if can_delay_limit && random.random_bool(0.15) {
        let name = random.random_bool(0.5).then(|| limit_group(random));
        let modifier = LeaseActionModifier::DelayLimit { name, delay_ms: pick(random, &[0, 300, 300, u64::MAX]) };
        *action = LeaseAction::With(Box::new(action.clone()), modifier);
    }

    for spec in action.jobs_mut().iter_mut().flatten() {
        extend_spec(spec, random);
        // Only the rerun route sets this origin, and it proposes a submission. A worker cannot state an origin.
        Arc::make_mut(spec).origin.take_if(|origin| matches!(origin, Origin::Rerun(_)));
    }
}

fn state_cause(action: &mut LeaseAction, random: &mut StdRng) {
    match action {
        LeaseAction::Release { delay_ms, reason } if random.random_bool(0.8) => {
            let cause = pick(random, &[ReleaseCause::Unstarted, ReleaseCause::Snoozed, ReleaseCause::Interrupted]);
            *action = LeaseAction::ReleaseWithCause { cause, delay_ms: *delay_ms, reason: reason.take() };
        }
        LeaseAction::With(action, _) => state_cause(action, random),
        _ => {}
    }
}

fn extend_registration(change: &mut WorkerChange, random: &mut StdRng) {
    let (id, info, ttl_ms, resources, queues) = match change.clone() {
        WorkerChange::Put { id, info, ttl_ms, resources } => (id, info, Some(ttl_ms), resources, Vec::new()),
        WorkerChange::Serving { id, info, ttl_ms, resources, queues } => (id, info, Some(ttl_ms), resources, queues),
        WorkerChange::Pool { info, resources, .. } => {
            (pool_name(random.random_range(1..4)), info, None, Some(resources), Vec::new())
        }
        WorkerChange::Remove { .. }
        | WorkerChange::Register(_)
        | WorkerChange::Evict { .. }
        | WorkerChange::EvictInstance { .. } => return,
    };

    let instance = random.random_range(0..2);
    let capabilities = WorkerCapabilities { named_resources: supplies(random), instance, exposes_the_node: false };
    *change = WorkerChange::Register(Box::new(WorkerRegistration {
        id,
        info,
        ttl_ms,
        resources,
        queues,
        capabilities,
        gpu_ids: Vec::new(),
        claims: None,
        gpu_host: None,
    }));
}

fn supplies(random: &mut StdRng) -> Supplies {
    let devices = Supply::Devices(vec![1_000, pick(random, &[0, 500, 1_000])]);
    let all = [(GPU, devices), ("io", Supply::Amount(3_000)), ("avx512", Supply::Label)];
    Supplies(all.into_iter().filter(|_| random.random()).map(|(name, supply)| (name.into(), supply)).collect())
}

/// A count of 0 is invalid.
fn rate(random: &mut StdRng) -> Rate {
    Rate { count: pick(random, &[0, 1, 1, 2, 2, 5, 5, u32::MAX]), per_ms: pick(random, &[1, 100, 1_000, 60_000]) }
}

fn limit_group(random: &mut StdRng) -> Arc<str> {
    format!("limit{}", random.random_range(0..2)).into()
}
