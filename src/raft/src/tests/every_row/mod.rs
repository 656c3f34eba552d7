//! Sends a state with every kind of row, and a value in every field, as a snapshot. The receiver must have the same
//! rows, also after a restart.

mod applications;
mod inventory;
mod mailbox;
mod omissions;
mod outbox;
mod replays;
mod runs;
mod step_outcomes;
mod tokens;

use raftq_core::State;
use raftq_types::{
    access::grant::Grant,
    codec::{self, Format},
    command::{
        AttemptFacts, CancelHow, Claim, ClaimTarget, Definition, DueSlot, FinishReport, Free, IdempotencyKey,
        LeaseAction, LeaseActionModifier, LeaseItem, LimitChange, PolicyChange, PoolChange, ScheduleAdvance,
        ScheduleChange, WorkerCapabilities, WorkerChange, WorkerRegistration, panic_record::PANIC_TEST_QUEUE,
    },
    ids::{Index, LeaseId, Priority, WallMs},
    job::{Depends, FailureRule, FinalStatuses, JobRef, KIND_EXEC, Needs, OnConflict, Origin, Reason, StartTime},
    rate::Rate,
    refusal::Refusal,
    resources::{GPU, Supplies, Supply},
    schedule::{Missed, NextSlot, Overlap, Timing},
    workflow::{NewStep, NewSteps, Signal, StepAction},
};

use self::{
    applications::applications,
    inventory::{fields, kind, kinds},
    omissions::{UNSET_FIELDS, UNWRITTEN_KINDS},
    tokens::tokens,
};
use super::*;

fn json() -> Json {
    Json("{}".into())
}

fn spec(more: impl FnOnce(&mut Spec)) -> Arc<Spec> {
    let mut spec = Spec::of_ops(vec![OpSpec::new("x", Payload::Args(json()))]);
    more(&mut spec);
    Arc::new(spec)
}

/// A spec with a value in every field.
fn full_spec() -> Arc<Spec> {
    spec(|spec| {
        (spec.name, spec.comment, spec.batch_name) = (Some("n".into()), Some("c".into()), Some("b".into()));
        (spec.groups, spec.limits) = ([Arc::from("g")].into(), vec![("l".into(), Some(5))]);
        (spec.priority, spec.environment, spec.meta) = (Some(Priority(3)), Some(7), Some(json()));
        spec.reasons = vec![Reason { source: "s".into(), text: "t".into(), at: WallMs(1) }];
        spec.needs = Some(Needs { cores_milli: 1, ram_mb: 1, disk_mb: 1, time_s: 1 });
        (spec.keep_output, spec.when, spec.parent) =
            (true, StartTime::RunAt(WallMs(9_000_000_000_000)), Some(JobId(1)));
        (spec.policy.retries, spec.policy.needs_override) = (9, 1);
        (spec.policy.no_retry_after_ms, spec.policy.resource_group) = (Some(9), Some("rg".into()));
        (spec.ops[0].priority, spec.index, spec.params) = (Some(Priority(2)), Some(1), Some(json()));
        spec.files = Some(Arc::new(raftq_types::job::TrackedFiles {
            inputs: vec![("/in".into(), "7".into())],
            outputs: vec!["/out".into()],
            incomplete_job: Some(JobId(1)),
        }));
        spec.ops.push(OpSpec::new("exec", Payload::Args(Json(r#"{"shell":"ls","stdout_file":"/log"}"#.into()))));
        spec.forced_user = Some("etl".into());
        spec.grant = Some(Arc::new(Grant {
            token: Some("bbbbbbbb".into()),
            queues: vec!["*".into()],
            tenant: Some("t".into()),
            sender: Some(JobId(1)),
            ..Grant::unrestricted()
        }));
        spec.revision = Some(7);
        spec.failure_job = Some(self::spec(|_| {}));
        spec.table = Some(raftq_types::job::SourceTable::Only("t.csv".into()));
        let (name, group, directory) = ("a".into(), "g".into(), Some("/srv".into()));
        spec.key = Some(Arc::new(raftq_types::job::KeyLabel { name, group, directory, sender: Some(JobId(1)) }));
        let payloads = [Payload::Text("text".into()), Payload::Binary(vec![1].into())];
        spec.ops.extend(payloads.map(|payload| OpSpec::new("x", payload)));
    })
}

/// Job 1 is processed and submits job 12, 2 is archived, 3 is unchanged, 4 depends on 3 and 2, 5 is not due, 6 is held,
/// 7 is delayed, 8 is suspended, 9 is run by the pool, and 10 and 11 are only claimed.
fn jobs() -> Command {
    let jobs = [
        spec(|spec| {
            spec.ops.push(spec.ops[0].clone());
            (spec.unique, spec.policy.resource_group) = (Some("first".into()), Some("rg".into()));
            (spec.policy.retries, spec.policy.on_failure) = (9, FailureRule::ErrorAndRun("mail ann".into()));
        }),
        spec(|spec| spec.environment = Some(7)),
        spec(|_| {}),
        spec(|spec| {
            spec.ops.push(spec.ops[0].clone());
            let accept = FinalStatuses { success: true, error: true, canceled: true };
            spec.ops[1].depends = [1, 2].map(|back| Depends { on: JobRef::Back(back), accept }).into();
            spec.ops[0].depends = vec![Depends { on: JobRef::Back(1), accept }];
        }),
        full_spec(),
        spec(|_| {}),
        spec(|spec| spec.when = StartTime::Delay(3_600_000)),
        spec(|spec| spec.unique = Some("live".into())),
        spec(|_| {}),
        spec(|_| {}),
        spec(|_| {}),
    ];
    Command::Submit { jobs: jobs.map(Ok).into(), atomic: true }
}

/// Three schedules: one at its first slot, one that has submitted a job, one that is paused.
async fn schedules(leader: &Node) {
    let put = |name: &str, paused| {
        let timing = Timing::Cron { expression: "@daily".into(), time_zone: "UTC".into() };
        let missed = Missed::Once;
        let overlap = Overlap::Skip;
        let definition = Definition { timing, missed, overlap, whole_run: false, paused, spec: spec(|_| {}) };
        Command::Schedule(ScheduleChange::Put { name: name.into(), definition: Box::new(definition), if_absent: true })
    };
    propose_ok(leader, put("resting", Some(true))).await;
    let version = leader.propose(request(put("s", None)), test_deadline()).await.unwrap().index;
    let first = NextSlot::Slot(WallMs(1));
    let second = NextSlot::Slot(WallMs(2));
    let slot = |at, missed| Some(DueSlot { at: WallMs(at), text: "then".into(), missed });
    let steps =
        [(NextSlot::Unplanned, first, None), (first, second, slot(1, true)), (second, NextSlot::Never, slot(2, false))];
    for (from, to, slot) in steps {
        let advance = ScheduleAdvance { name: "s".into(), version: Index(version), from, to, slot, missed: None };
        propose_ok(leader, Command::Schedule(ScheduleChange::Advance(advance))).await;
    }
}

async fn propose_ok(leader: &Node, command: Command) -> CommandResponse {
    let answer = leader.propose(request(command), test_deadline()).await.unwrap().answer;
    assert!(!matches!(answer, CommandResponse::Refused(_)), "{answer:?}");
    answer
}

async fn call(leader: &Node, job: JobId, lease: LeaseId, action: LeaseAction) {
    let answer =
        propose_ok(leader, Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None }).await;
    assert!(matches!(&answer, CommandResponse::Leases { results, .. } if results[0].is_ok()), "{answer:?}");
}

async fn claim(leader: &Node, job: JobId, pool: bool) -> LeaseId {
    let claim = Claim { pid: 1, pool, start: true, ..Claim::of("w", ClaimTarget::Ids(vec![job])) };
    let CommandResponse::Claimed(claimed) = propose_ok(leader, Command::Claim(claim)).await else {
        panic!("expected grants")
    };
    claimed[0].as_ref().unwrap().lease
}

/// Claims a job, and touches it with every field that a touch may have.
async fn hold(leader: &Node, job: JobId, pool: bool) -> LeaseId {
    let lease = claim(leader, job, pool).await;
    let log = vec![("note".into(), "x".repeat(4_096).into()); 3];
    let action = LeaseAction::Touch { log, log_seq: Some(1), progress: Some(json()), checkpoint: Some(json()) };
    call(leader, job, lease, action).await;
    lease
}

fn report() -> Box<FinishReport> {
    let text = || Some("text".into());
    Box::new(FinishReport {
        exit_code: Some(1),
        error: text(),
        stdout: text(),
        stderr: text(),
        wall_ms: Some(5_000),
        cpu_ms: Some(5),
        peak_ram_mb: Some(10),
        shell: text(),
        log: Vec::new(),
        log_seq: None,
        facts: AttemptFacts::default(),
        summary: Some("line".into()),
    })
}

/// Makes a job fail in every way, then finish with a result that leaves no space for its log.
async fn work_through(leader: &Node, job: JobId) {
    for reason in ["ram", "time", "lost_contact", "start_failed"] {
        fail(leader, job, reason).await;
    }
    let jobs = vec![Ok(spec(|_| {})), Err(Refusal::invalid("colour", "there is no such field"))];
    succeed(leader, job, &"1".repeat((2 << 20) - 16_000), jobs).await;
    fail(leader, job, "not_found").await;
}

async fn fail(leader: &Node, job: JobId, reason: &str) {
    let lease = hold(leader, job, false).await;
    let retryable = Some(true);
    let delay_ms = Some(0);
    let action = LeaseAction::Failure { fail_reason: reason.into(), retryable, delay_ms, report: report() };
    call(leader, job, lease, action).await;
}

async fn succeed(leader: &Node, job: JobId, result: &str, jobs: Vec<Result<Arc<Spec>, Refusal>>) {
    let lease = hold(leader, job, false).await;
    let result = Some(Json(result.into()));
    let action = LeaseAction::Success { result, jobs, atomic_children: false, report: report() };
    call(leader, job, lease, action).await;
}

/// Three jobs that a worker is temporarily barred from retrying, because its machine may be missing something.
async fn left_to_others(leader: &Node) -> Vec<(JobId, LeaseId)> {
    let resources = Free { cores_milli: Some(1), ram_mb: Some(1), disk_mb: Some(1), time_s: Some(1) };
    for id in ["w", "other"] {
        let queues = vec!["far".into()];
        let resources = Some(resources);
        let serving = WorkerChange::Serving { id: id.into(), info: json(), ttl_ms: 600_000, resources, queues };
        propose_ok(leader, Command::Worker(serving)).await;
    }
    let job = spec(|spec| (spec.queue, spec.ops[0].kind) = ("far".into(), KIND_EXEC.into()));
    let answer = propose_ok(leader, Command::Submit { jobs: vec![Ok(job); 3], atomic: false }).await;
    let CommandResponse::Submitted(submitted) = answer else { panic!("{answer:?}") };
    let mut leased_jobs = Vec::new();
    for job in submitted.iter().map(|job| job.as_ref().expect("the job is accepted").id) {
        leased_jobs.push((job, claim(leader, job, false).await));
    }
    leased_jobs
}

/// Submits one more job, which asks to be deleted when it finishes, and a dependent that defers the deletion.
async fn removed(leader: &Node) {
    let input = Depends { on: JobRef::Back(1), accept: FinalStatuses::ANY };
    let jobs = vec![Ok(spec(|_| {})), Ok(spec(|spec| spec.ops[0].depends.push(input)))];
    let answer = propose_ok(leader, Command::Submit { jobs, atomic: true }).await;
    let CommandResponse::Submitted(submitted) = answer else { panic!("{answer:?}") };
    let job = submitted[0].as_ref().expect("the job is accepted").id;
    let lease = claim(leader, job, false).await;
    let success = LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report: report() };
    call(leader, job, lease, LeaseAction::With(Box::new(success), LeaseActionModifier::Remove)).await;
}

/// Fills a fair queue with a group whose jobs have named resources and a rate. One job finishes, and the others wait.
async fn take_turns(leader: &Node) {
    let rate = Rate { count: 9, per_ms: 9_000_000 };
    let job = spec(|spec| {
        (spec.queue, spec.tenant, spec.groups) = ("fair".into(), Some("t".into()), [Arc::from("batch")].into());
        (spec.limits, spec.rates) = (vec![("rated".into(), Some(5))], [("rated".into(), rate)].into());
        (spec.resources, spec.policy.max_fails) = ([(GPU.into(), 500)].into(), Some(9));
        spec.priority = Some(Priority(3));
    });
    let other_kind = spec(|spec| {
        (spec.queue, spec.tenant, spec.priority) = ("fair".into(), Some("t".into()), Some(Priority(3)));
        spec.ops[0].kind = "y".into();
        spec.needs = Some(Needs { cores_milli: 1000, ram_mb: 1024, ..Needs::default() });
    });
    let other_tenant = Arc::new(Spec { tenant: Some("u".into()), ..Spec::clone(&job) });

    let named_resources = Supplies([(GPU.into(), Supply::Devices(vec![1000]))].into());
    let capabilities =
        WorkerCapabilities { named_resources: named_resources.clone(), instance: 7, exposes_the_node: true };
    let id = Arc::<str>::from("gpu");
    let ttl_ms = Some(9_000_000);
    let worker = WorkerRegistration {
        id: id.clone(),
        info: json(),
        ttl_ms,
        resources: None,
        queues: Vec::new(),
        capabilities,
        gpu_ids: Vec::new(),
        claims: None,
        gpu_host: None,
    };
    propose_ok(leader, Command::Worker(WorkerChange::Register(Box::new(worker)))).await;
    propose_ok(leader, Command::Fair { queue: "fair".into(), fair: true }).await;

    propose_ok(
        leader,
        Command::Submit { jobs: [job.clone(), job, other_kind, other_tenant].map(Ok).into(), atomic: true },
    )
    .await;

    let claim = Claim::of(&id, ClaimTarget::Queues(vec!["fair".into()]));
    let claim = Claim { start: true, named_resources, kinds: Some(vec!["x".into()]), ..claim };
    let CommandResponse::Claimed(claimed) = propose_ok(leader, Command::Claim(claim)).await else {
        panic!("expected grants")
    };
    let grant = claimed[0].as_ref().unwrap();
    let success = LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report: report() };
    call(leader, grant.job, grant.lease, success).await;

    let change = LimitChange { delay_ms: Some(9_000_000), ..LimitChange::default() };
    propose_ok(leader, Command::EditLimit { name: "rated".into(), change }).await;
    propose_ok(leader, Command::PauseWorker { id, paused: true }).await;
}

/// Suspends a job with steps of every type and an unread signal.
async fn workflow(leader: &Node) {
    let submitted = propose_ok(leader, Command::Submit { jobs: vec![Ok(spec(|_| {}))], atomic: true }).await;
    let CommandResponse::Submitted(submitted) = submitted else { panic!("{submitted:?}") };
    let id = submitted[0].as_ref().expect("the job is accepted").id;
    let signal = Signal { name: "unread".into(), value: Some(json()), key: Some("key".into()) };
    propose_ok(leader, Command::Signal { id, signal }).await;
    let lease = claim(leader, id, false).await;
    let actions = [
        StepAction::Run { outcome: Ok(Some(json())), wall_ms: 1 },
        StepAction::Run { outcome: Err("error".into()), wall_ms: 1 },
        StepAction::Children { count: 4 },
        StepAction::Signal { name: "go".into(), timeout_ms: Some(9_000_000) },
    ];
    let steps = (0..).zip(actions).map(|(at, action)| NewStep { name: format!("step {at}").into(), action }).collect();
    call(leader, id, lease, LeaseAction::Suspend(NewSteps { steps, jobs: vec![Ok(spec(|_| {})); 4] })).await;
    succeed(leader, JobId(id.0 + 4), &"1".repeat(2_000), Vec::new()).await;
    succeed(leader, JobId(id.0 + 1), "1", Vec::new()).await;
    let failure =
        LeaseAction::Failure { fail_reason: "exception".into(), retryable: None, delay_ms: None, report: report() };
    call(leader, JobId(id.0 + 2), claim(leader, JobId(id.0 + 2), false).await, failure).await;
}

/// Leaves a batch to which no job refers, and a second batch in which a callback and a descendant were canceled.
async fn batches(leader: &Node) {
    let submit = async |job: Arc<Spec>| {
        let answer = propose_ok(leader, Command::Submit { jobs: vec![Ok(job)], atomic: true }).await;
        let CommandResponse::Submitted(submitted) = answer else { panic!("{answer:?}") };
        submitted[0].as_ref().expect("the job is accepted").id
    };
    let member = |on: Option<JobRef>, origin: Option<Origin>| {
        spec(|spec| {
            (spec.queue, spec.groups, spec.origin) = ("fair".into(), [Arc::from("night")].into(), origin);
            spec.unique = origin.map(|_| "descendant".into());
            spec.ops[0].depends.extend(
                on.map(|on| Depends { on, accept: FinalStatuses { success: true, ..FinalStatuses::default() } }),
            );
        })
    };

    let deleted = submit(member(None, None)).await;
    propose_ok(leader, Command::Delete { ids: vec![deleted] }).await;
    propose_ok(leader, Command::EndBatch { group: "night".into() }).await;

    let parent = submit(member(None, None)).await;
    let callback = submit(member(Some(JobRef::Group("night".into())), None)).await;
    let lease = claim(leader, parent, false).await;
    let origin = Some(Origin::RunningJob(parent));
    let descendant = submit(member(Some(JobRef::Id(callback)), origin)).await;
    propose_ok(leader, Command::Cancel { ids: vec![descendant], how: CancelHow::Waiting, reason: None }).await;
    call(leader, parent, lease, LeaseAction::Release { delay_ms: 0, reason: None }).await;

    // A job that has the maximum number of groups joins another batch as a guest.
    let keyed = |groups| spec(|spec| (spec.groups, spec.unique) = (groups, Some("guest".into())));
    submit(keyed((0..raftq_types::limits::GROUPS_MAX).map(|number| number.to_string().into()).collect())).await;
    submit(keyed([Arc::from("night")].into())).await;
}

/// Leaves a suspected GPU, a paused GPU, and a job that is retried on another GPU after a newer job took its key.
async fn devices(leader: &Node) {
    let named_resources = Supplies([(GPU.into(), Supply::Devices(vec![1_000; 2]))].into());
    let gpu_ids: Vec<Arc<str>> = vec!["a".into(), "b".into()];
    let capabilities = WorkerCapabilities { named_resources: named_resources.clone(), ..WorkerCapabilities::default() };
    let id = "gpus".into();
    let ttl_ms = Some(600_000);
    let queues = Vec::new();
    let registration = WorkerRegistration {
        id,
        info: json(),
        ttl_ms,
        resources: None,
        queues,
        capabilities,
        gpu_ids: gpu_ids.clone(),
        claims: None,
        gpu_host: None,
    };

    let gpu_host = raftq_types::command::GpuHost::of_worker("node7", &gpu_ids, vec!["GPU-a".into(), "GPU-b".into()]);
    let on_host =
        WorkerRegistration { id: "hosted".into(), queues: vec!["other".into()], gpu_host, ..registration.clone() };
    propose_ok(leader, Command::Worker(WorkerChange::Register(Box::new(on_host)))).await;
    propose_ok(leader, Command::PauseDevices { worker: "hosted".into(), gpus: vec!["a".into()], paused: true }).await;
    propose_ok(leader, Command::Worker(WorkerChange::Register(Box::new(registration)))).await;

    let job = spec(|spec| {
        (spec.queue, spec.resources) = ("gpus".into(), [(GPU.into(), 1_000)].into());
        (spec.unique, spec.on_conflict, spec.policy.retries) = (Some("gpu".into()), Some(OnConflict::Replace), 1);
    });
    let submit = || Command::Submit { jobs: vec![Ok(job.clone())], atomic: true };
    let offer =
        Claim { named_resources, gpu_ids, start: true, ..Claim::of("gpus", ClaimTarget::Queues(vec!["gpus".into()])) };
    let claim = async || match propose_ok(leader, Command::Claim(offer.clone())).await {
        CommandResponse::Claimed(mut claimed) => claimed.remove(0).unwrap(),
        answer => panic!("{answer:?}"),
    };

    for succeeds in [true, false] {
        propose_ok(leader, submit()).await;
        let grant = claim().await;
        let fail_reason = "exception".into();
        let failure = LeaseAction::Failure { fail_reason, retryable: None, delay_ms: Some(0), report: report() };
        call(leader, grant.job, grant.lease, failure).await;
        let retry = claim().await;
        if succeeds {
            let success =
                LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report: report() };
            call(leader, retry.job, retry.lease, success).await;
        }
    }

    propose_ok(leader, submit()).await;
    propose_ok(leader, Command::PauseDevices { worker: "gpus".into(), gpus: vec!["a".into()], paused: true }).await;
}

async fn fill(leader: &Node) {
    propose_ok(leader, Command::Environment { digest: 7, value: json() }).await;
    propose_ok(leader, Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ann".into()))).await;
    propose_ok(leader, jobs()).await;
    work_through(leader, JobId(1)).await;
    succeed(leader, JobId(12), "1", Vec::new()).await;
    hold(leader, JobId(6), false).await;
    hold(leader, JobId(9), true).await;
    claim(leader, JobId(10), false).await;
    claim(leader, JobId(11), true).await;
    schedules(leader).await;

    let resources = Free { cores_milli: Some(1), ram_mb: Some(1), disk_mb: Some(1), time_s: Some(1) };
    let worker = WorkerChange::Put { id: "w".into(), info: json(), ttl_ms: 60_000, resources: Some(resources) };
    let settings = [
        Command::Cancel { ids: vec![JobId(2)], how: CancelHow::Waiting, reason: Some("why".into()) },
        Command::Cancel { ids: vec![JobId(6)], how: CancelHow::AfterOp, reason: None },
        Command::Archive { ids: vec![JobId(2)] },
        Command::Hold { ids: vec![JobId(8)], reason: None },
        Command::Requeue { ids: vec![JobId(8)] },
        Command::Hold { ids: vec![JobId(8)], reason: None },
        // Job 5 has a value in every field, but gets a dedicated row only after a change.
        Command::Priority { ids: vec![JobId(5)], priority: Priority(4) },
        Command::Pause { queue: Some("q".into()), paused: true },
        Command::PauseFor { queue: Some("r".into()), for_ms: 9_000_000 },
        Command::Pool(PoolChange { size: Some(2), active: Some(true), queues: Some(vec!["far".into()]) }),
        Command::Policy(PolicyChange {
            hold_impossible: Some(true),
            limit_delay_max_ms: Some(9),
            delete_after_ms: Some(Some(9_000_000_000)),
            ..PolicyChange::default()
        }),
        Command::Worker(worker),
        Command::Worker(WorkerChange::Pool { id: "pool".into(), info: json(), resources: Free::default() }),
    ];
    for command in settings {
        propose_ok(leader, command).await;
    }

    for (name, number) in [("busy", 3), ("busy", 4), ("once", 3), ("single", 0)] {
        let key = Some(IdempotencyKey { name: name.into(), number, digest: 4 });
        let again = Command::Policy(PolicyChange::default());
        leader.propose(CommandRequest { key, ..request(again) }, test_deadline()).await.unwrap();
    }

    take_turns(leader).await;
    workflow(leader).await;
    step_outcomes::final_run(leader).await;
    mailbox::continued_entity(leader).await;
    replays::diverged(leader).await;
    replays::woken(leader).await;
    batches(leader).await;
    runs::submit_from_run(leader).await;
    devices(leader).await;
    applications(leader).await;
    tokens(leader).await;
    outbox::outbox(leader).await;

    let parent = spec(|spec| spec.unique = Some("done".into()));
    let parent = propose_ok(leader, Command::Submit { jobs: vec![Ok(parent)], atomic: false }).await;
    let CommandResponse::Submitted(submitted) = parent else { panic!("{parent:?}") };
    let parent = submitted[0].as_ref().expect("the job is accepted").id;
    let lease = claim(leader, parent, false).await;
    call(leader, parent, lease, LeaseAction::Release { delay_ms: 0, reason: None }).await;
    let lease = claim(leader, parent, false).await;
    removed(leader).await;

    // This claim causes a panic, so the node puts the job on hold.
    propose_ok(
        leader,
        Command::Submit { jobs: vec![Ok(spec(|spec| spec.queue = PANIC_TEST_QUEUE.into()))], atomic: false },
    )
    .await;
    propose_ok(leader, Command::Claim(Claim::of("w", ClaimTarget::Queues(vec![PANIC_TEST_QUEUE.into()])))).await;
    let leased_jobs = left_to_others(leader).await;

    // These are the last state changes. Later submissions are rejected and only grow the log.
    propose_ok(leader, Command::Drain { drained: true, reason: Some("enough".into()) }).await;
    let jobs = vec![Ok(spec(|_| {}))];
    let action = LeaseAction::SuccessKeepingJobs { result: None, jobs, report: report() };
    call(leader, parent, lease, action).await;
    for (job, lease) in leased_jobs.iter().copied() {
        let fail_reason = "cwd_missing".into();
        let report = report();
        call(leader, job, lease, LeaseAction::Failure { fail_reason, retryable: None, delay_ms: None, report }).await;
    }

    // The first worker becomes unhealthy when another worker runs one of these jobs.
    let (job, _) = leased_jobs[0];
    let other = Claim { start: true, ..Claim::of("other", ClaimTarget::Ids(vec![job])) };
    let CommandResponse::Claimed(claimed) = propose_ok(leader, Command::Claim(other)).await else {
        panic!("expected grants")
    };
    let success = LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report: report() };
    call(leader, job, claimed[0].as_ref().unwrap().lease, success).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_of_every_row_and_field_matches_live_state() {
    let program = RecoveryPolicy { version: "1+panics".into(), leave_out_of: None };
    // Raft stalls while a panic prints its backtrace, which must not cause a failover.
    let timers = Timers { heartbeat_ms: 1_000, election_min_ms: 60_000, election_max_ms: 90_000 };
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions { timers, program, ..snapshots::small_logs() }).await;
    let leader = cluster.leader().await;
    wait_until("the members know their version", async || leader.core().replica.common_version().is_some()).await;

    let follower_id = cluster.follower().await.id();
    let known_index = leader.propose(tick(), test_deadline()).await.unwrap().index;
    cluster.halt(follower_id).await;
    fill(&leader).await;

    let found = kinds(&leader);
    let missing: Vec<_> = rows::every_kind()
        .iter()
        .map(kind)
        .filter(|kind| !UNWRITTEN_KINDS.contains(&kind.as_str()) && !found.contains(kind))
        .collect();
    assert!(missing.is_empty(), "no row of {missing:?} among {found:?}");

    let unset = fields(&leader).into_iter().filter(|(_, has_value)| !has_value).map(|(path, _)| path);
    let unused: Vec<_> = unset.filter(|path| !UNSET_FIELDS.contains(&path.as_str())).collect();
    assert!(unused.is_empty(), "no row has a value at {unused:#?}");

    snapshots::write_until_cut(&leader, known_index).await;
    cluster.restart(follower_id).await;
    for _ in 0..2 {
        let restarted = cluster.node(follower_id);
        let index = leader.status().applied;
        restarted.view(Consistency::Local, index, test_deadline()).await.expect("catches up");
        cluster.wait_for_convergence().await;
        assert_eq!(restarted.local_rows(), leader.local_rows());
        let follower_state = restarted.core().replica.read();
        let leader_state = leader.core().replica.read();
        assert!(follower_state.state().is_same(leader_state.state()), "the in-memory states differ");
        assert!(State::load(follower_state.rows().as_ref()).is_same(leader_state.state()), "the loaded state differs");
        drop((follower_state, leader_state));

        // A restart reads the same rows that were installed.
        cluster.halt(follower_id).await;
        cluster.restart(follower_id).await;
    }
    cluster.shutdown().await;
}
