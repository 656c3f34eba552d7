//! A worker for ordinary jobs and two workers with one GPU each claim jobs, record steps and report outcomes.

use raftq_types::{
    command::{
        Claim, ClaimTarget, Command, LeaseAction, LeaseActionModifier, LeaseItem, ReleaseCause, WorkerCapabilities,
        WorkerChange, WorkerRegistration,
    },
    fail_reason,
    ids::JobId,
    job::{Job, Json},
    limits::WORKER_TTL_MS_MAX,
    resources::{GPU, Supplies, Supply, UNIT_MILLI},
    workflow::{NewStep, NewSteps, StepAction},
};
use rand::RngExt;

use super::{choose_live_job, specs, users};
use crate::{
    harness::{agreement::claim_everything, log::success, random::pick},
    properties::run::Run,
};

/// The user whose token all workers have.
pub const WORKER_USER: &str = "wrk";
/// Each of these queues has one worker with the same name. Like a custom worker, it does not register its queue.
pub const GPU_QUEUES: [&str; 2] = ["train", "embed"];
pub const GPU_ID: &str = "0";
pub const STEP_NAMES: [&str; 6] = ["one child", "two children", "three children", "nap", "wait", "charge"];

pub fn send_heartbeats(run: &mut Run) {
    for name in GPU_QUEUES {
        let Claim { named_resources, gpu_ids, .. } = gpu_claim(name);
        let registration = WorkerRegistration {
            id: name.into(),
            info: Json("{}".into()),
            ttl_ms: Some(WORKER_TTL_MS_MAX),
            resources: None,
            queues: Vec::new(),
            capabilities: WorkerCapabilities { named_resources, ..WorkerCapabilities::default() },
            gpu_ids,
            claims: None,
            gpu_host: None,
        };
        run.send(WORKER_USER, Command::Worker(WorkerChange::Register(Box::new(registration))));
    }
}

/// Returns claims that together fit every job of the log.
pub fn claims_for_all_jobs() -> Vec<Claim> {
    let ordinary = Claim { steps: true, step_outcomes: true, ..claim_everything() };
    GPU_QUEUES.into_iter().map(gpu_claim).chain([ordinary]).collect()
}

pub fn claim(run: &mut Run) {
    let claim = any_claim(run);
    run.send(WORKER_USER, Command::Claim(claim));
}

pub fn succeed(run: &mut Run) {
    let mut action = success(None);
    if run.random.random_bool(0.1) {
        let jobs = users::items(vec![specs::child(run)]);
        action = LeaseAction::SuccessKeepingJobs { result: None, jobs, report: Box::default() };
    }
    if run.random.random_bool(0.05) {
        action = LeaseAction::With(Box::new(action), LeaseActionModifier::Remove);
    }
    call(run, action);
}

pub fn fail(run: &mut Run) {
    let fail_reason = fail_reason::EXIT_NONZERO.into();
    let failure = LeaseAction::Failure { fail_reason, retryable: None, delay_ms: None, report: Box::default() };
    let failed_steps = LeaseActionModifier::FailedSteps(STEP_NAMES.map(Into::into).into());
    call(run, LeaseAction::With(Box::new(failure), failed_steps));
}

pub fn snooze(run: &mut Run) {
    let delay_ms = pick(&mut run.random, &[0, 100]);
    call(run, LeaseAction::ReleaseWithCause { cause: ReleaseCause::Snoozed, delay_ms, reason: None });
}

/// Records concurrent steps, and usually suspends the job.
pub fn record_steps(run: &mut Run) {
    let count = run.random.random_range(1..4);
    let actions = [
        (count as usize - 1, 0.8, StepAction::Children { count }),
        (3, 0.4, StepAction::Sleep { ms: 1 }),
        (4, 0.2, StepAction::Signal { name: users::SIGNAL.into(), timeout_ms: None }),
        (5, 0.2, StepAction::Run { outcome: Ok(None), wall_ms: 0 }),
    ];
    let mut new = NewSteps::default();
    for (name, probability, action) in actions {
        if run.random.random_bool(probability) {
            new.jobs.extend(users::items((0..action.children()).map(|_| specs::child(run)).collect()));
            new.steps.push(NewStep { name: STEP_NAMES[name].into(), action });
        }
    }
    let action = if run.random.random_bool(0.8) { LeaseAction::Suspend(new) } else { LeaseAction::Record(new) };
    call(run, action);
}

pub fn lease_item(run: &Run, job: JobId, action: LeaseAction) -> Option<LeaseItem> {
    Some(LeaseItem { job, lease: run.api().job(job)?.lease()?.id, action })
}

/// Makes a call for one leased job. Like a real worker, it often claims in the same request.
pub(super) fn call(run: &mut Run, action: LeaseAction) {
    let Some(job) = choose_live_job(run, is_held_by_worker) else { return };
    let items = lease_item(run, job, action).into_iter().collect();
    let claim = run.random.random_bool(0.5).then(|| any_claim(run));
    run.send(WORKER_USER, Command::Leases { items, claim });
}

fn is_held_by_worker(job: &Job) -> bool {
    job.lease().is_some_and(|lease| *lease.holder.worker == *"cpu" || GPU_QUEUES.contains(&&*lease.holder.worker))
}

fn any_claim(run: &mut Run) -> Claim {
    let name = pick(&mut run.random, &GPU_QUEUES);
    let is_idle = !run.api().live_jobs().filter_map(Job::lease).any(|lease| *lease.holder.worker == *name);
    if is_idle && run.random.random_bool(0.25) {
        return gpu_claim(name);
    }
    let step_outcomes = run.random.random_bool(0.7);
    Claim { worker: "cpu".into(), max: run.random.random_range(1..3), steps: true, step_outcomes, ..claim_everything() }
}

fn gpu_claim(name: &str) -> Claim {
    Claim {
        start: true,
        steps: true,
        step_outcomes: true,
        named_resources: Supplies([(GPU.into(), Supply::Devices(vec![UNIT_MILLI]))].into()),
        gpu_ids: vec![GPU_ID.into()],
        ..Claim::of(name, ClaimTarget::Queues(vec![name.into()]))
    }
}
