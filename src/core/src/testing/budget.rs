//! Tests that an entry stays within its budget whatever refers to a job, and that the remaining work completes.
//!
//! The replica reloads its state after each entry, so every test also covers a failover between any two entries.

use raftq_types::{
    applied::CommandResponse,
    command::{Command, CommandRequest, FinishReport, IdempotencyKey, LeaseAction, LeaseActionModifier, PolicyChange},
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Json, Status},
    limits,
    workflow::{NewStep, NewSteps, StepAction},
};

use crate::{
    rows::{Cost, RowKey},
    testing::{
        TestReplica, apply_completely,
        leader::{TestLeader, await_children, cancel, claim, fail, jobs, succeed},
    },
};

/// Enough jobs that changing all of them exceeds one entry's budget.
const MANY: usize = 6_000;

/// The accounts of an entry, the share that grows with its size, and the last unit of work of each account.
fn assert_within_budget(leader: &TestLeader) {
    let limit = Cost { rows: 4 * limits::ENTRY_ROWS, bytes: 4 * limits::ENTRY_BYTES };
    assert!(leader.highest_cost.is_below(limit), "{:?}", leader.highest_cost);
}

fn text_of_size(bytes: usize) -> Json {
    Json(format!("\"{}\"", "x".repeat(bytes)).into())
}

/// Starts workflows that all wait for one running job, and returns them with that job.
fn workflows_sharing_a_child(leader: &mut TestLeader, count: usize, child: &str) -> (Vec<JobId>, JobId) {
    let parents = leader.submit(&vec!["queue=parents"; count]);
    while !leader.claim("queues=parents max=1000").is_empty() {}
    leader.call(&parents, &await_children(&[child]));
    (parents, leader.claim("max=1")[0])
}

fn count_shared_results(leader: &TestLeader) -> usize {
    let is_shared = |key: &&RowKey| matches!(key, RowKey::SharedResult(_) | RowKey::SharedResultUses(_));
    leader.replica.rows.rows.keys().filter(is_shared).count()
}

#[test]
fn large_result_for_many_workflows_is_stored_once_and_outlives_its_job() {
    let mut leader = TestLeader::default();
    let (parents, child) = workflows_sharing_a_child(&mut leader, MANY, "unique=catalog");
    let result = text_of_size(1 << 20);
    let finish = LeaseAction::With(Box::new(succeed(Some(result.clone()))), LeaseActionModifier::Remove);

    leader.apply_once(leader.calls(&[child], &finish, None));
    assert!(leader.count(Status::Blocked) > 0, "one entry delivers only some outcomes");
    assert!(leader.replica.state.last_entry_cost().bytes < 8 << 20, "no parent copies the result");
    while leader.is_tick_due() {
        leader.tick();
    }

    assert_eq!(leader.count(Status::Queued), MANY);
    for parent in [parents[0], parents[MANY - 1]] {
        let (_, outcome) = leader.children(parent).remove(0);
        assert_eq!(outcome.expect("is delivered").result.as_ref(), Some(&result));
    }
    assert_within_budget(&leader);
}

#[test]
fn shared_result_is_deleted_with_its_last_parent() {
    let mut leader = TestLeader::default();
    let (parents, child) = workflows_sharing_a_child(&mut leader, 3, "unique=catalog");
    let result = text_of_size(2 << 10);
    leader.call(&[child], &succeed(Some(result.clone())));
    leader.run(Command::Delete { ids: vec![child, parents[0]] });
    leader.run(cancel(&parents[1..2]));
    let policy = PolicyChange { archive_after_ms: Some(Some(1)), delete_after_ms: Some(Some(2)), ..Default::default() };
    leader.run(Command::Policy(policy));
    leader.replica.advance(10);
    leader.tick();
    assert_eq!(leader.children(parents[1]), []);
    assert_eq!(leader.children(parents[2]).remove(0).1.expect("is delivered").result, Some(result));

    leader.run(cancel(&parents[2..]));
    leader.replica.advance(10);
    leader.tick();
    assert_eq!(count_shared_results(&leader), 0);
}

#[test]
fn retry_during_delivery_leaves_the_other_workflows_waiting() {
    let mut leader = TestLeader::default();
    let (parents, child) = workflows_sharing_a_child(&mut leader, 10_000, "unique=catalog");
    leader.apply_once(leader.calls(&[child], &fail(), None));
    leader.run(Command::Requeue { ids: vec![child] });
    assert!(leader.count(Status::Blocked) > 0);

    assert_eq!(leader.claim("max=1"), [child]);
    leader.call(&[child], &succeed(None));
    let status = |parent: JobId| leader.children(parent).remove(0).1.expect("is delivered").status;
    assert_eq!(status(parents[0]), Status::Error);
    assert_eq!(status(parents[parents.len() - 1]), Status::Success);
}

#[test]
fn bulk_change_is_split_and_responds_as_one_request() {
    let mut leader = TestLeader::default();
    let ids = leader.submit(&vec!["name=row"; MANY]);
    let first = leader.apply_once(cancel(&ids));
    assert!(first.is_partial());
    assert!(!first.has_not_begun());

    let rest = leader.run(cancel(&ids).remainder(&first));
    let CommandResponse::Jobs(results) = first.completed_by(rest) else { panic!("expected a result per job") };
    let canceled: Vec<JobId> = results.iter().map(|job| job.as_ref().expect("was live").id).collect();
    assert_eq!(canceled, ids);
    assert_within_budget(&leader);
}

#[test]
fn retry_with_the_same_key_continues_a_split_request_and_repeats_nothing() {
    let mut leader = TestLeader::default();
    let ids = leader.submit(&vec!["name=row"; MANY]);
    let key = IdempotencyKey { name: "bulk".into(), number: 0, digest: 7 };
    let chunk = Command::Chunk { command: Box::new(cancel(&ids)), ids, versions: Vec::new(), next: None };
    let mut send = || leader.replica.apply("tester", Some(key.clone()), chunk.clone()).answers.remove(0);

    let mut response = send();
    assert!(response.is_partial());
    while response.is_partial() {
        response = send();
    }
    assert_eq!(send(), response);
    let CommandResponse::Chunk { results, .. } = response else { panic!("expected a result per job") };
    assert_eq!(results.iter().filter(|job| job.as_ref().is_ok_and(|job| job.changed)).count(), MANY);
}

#[test]
fn spent_budget_postpones_later_requests_but_no_renewal_and_no_tick() {
    let mut leader = TestLeader::default();
    leader.submit(&["queue=running"]);
    let running = leader.claim("queues=running");
    let delayed = leader.submit(&["delay=5"]);
    let ids = leader.submit(&vec!["name=row"; MANY]);
    leader.replica.advance(5);
    let touch = LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None };
    let commands = [
        cancel(&ids),
        Command::Submit { jobs: jobs(&["name=late"]), atomic: false },
        leader.calls(&running, &touch, None),
        Command::Tick { hold_wall: false },
    ];
    let requests = commands.map(|command| CommandRequest { principal: "tester".into(), key: None, command });

    let responses = leader.replica.apply_all(requests.into()).answers;
    assert_eq!(responses.iter().map(CommandResponse::is_partial).collect::<Vec<_>>(), [true, true, false, false]);
    assert_eq!(leader.status(delayed[0]), Status::Queued);
}

#[test]
fn tick_does_not_expire_the_lease_of_a_postponed_finish() {
    let mut leader = TestLeader::default();
    leader.submit(&["queue=running lease=1000"]);
    let running = leader.claim("queues=running");
    let ids = leader.submit(&vec!["name=row"; MANY]);
    leader.replica.advance(1_000);
    let commands = [cancel(&ids), leader.calls(&running, &succeed(None), None), Command::Tick { hold_wall: false }];
    let requests = commands.map(|command| CommandRequest { principal: "tester".into(), key: None, command });

    assert!(leader.replica.apply_all(requests.into()).answers[1].has_not_begun());
    leader.call(&running, &succeed(None));
}

#[test]
fn split_cancellation_starts_none_of_its_jobs() {
    let mut leader = TestLeader::default();
    let mut ids = leader.submit(&vec!["name=row"; MANY]);
    ids.extend(leader.submit(&["queue=cleanup depends=0:1:success+error+canceled"]));
    assert!(leader.apply_once(cancel(&ids)).is_partial());
    assert_eq!(leader.status(ids[MANY]), Status::Canceled);
}

#[test]
fn deletion_of_jobs_with_large_outputs_reads_each_job_only_a_few_times() {
    const JOBS: usize = 800;
    let mut leader = TestLeader::default();
    let ids = leader.submit(&["name=row"; JOBS]);
    leader.claim("max=1000");
    let report = Box::new(FinishReport { stdout: Some("x".repeat(60_000).into()), ..FinishReport::default() });
    leader.call(&ids, &LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report });

    let mut entries = 0;
    apply_completely(Command::Delete { ids }, |part| {
        entries += 1;
        leader.apply_once(part)
    });
    assert_eq!(leader.replica.state.counters.ended, 0);
    assert!((2..=5).contains(&entries), "{entries} entries");
}

#[test]
fn lease_calls_beyond_the_budget_continue_with_their_claim() {
    let mut leader = TestLeader::default();
    let parents = leader.submit(&["queue=parents"; 12]);
    leader.claim("queues=parents max=12");
    let value = text_of_size(limits::STEP_VALUE_BYTES_MAX - 2);
    let step = NewStep { name: "load".into(), action: StepAction::Run { outcome: Ok(Some(value)), wall_ms: 0 } };
    leader.call(&parents, &LeaseAction::Record(NewSteps { steps: vec![step], jobs: Vec::new() }));
    let next = leader.submit(&["name=next"]);
    leader.highest_cost = Cost::default();

    // The request is small, but each of its calls reads a large step, however often the call names it.
    let failure = LeaseAction::With(Box::new(fail()), LeaseActionModifier::FailedSteps(vec!["load".into(); 300]));
    let request = leader.calls(&parents, &failure, Some(claim("max=1")));
    let first = leader.apply_once(request.clone());
    assert!(first.is_partial());
    assert_eq!(leader.status(next[0]), Status::Queued);

    let rest = leader.run(request.remainder(&first));
    let CommandResponse::Leases { results, claimed } = first.completed_by(rest) else { panic!("expected results") };
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(claimed[0].as_ref().map(|grant| grant.job), Ok(next[0]));
    assert_within_budget(&leader);
}

#[test]
fn retention_counts_the_rows_of_workflows() {
    let mut leader = TestLeader::default();
    let workflows = leader.submit(&["queue=parents"; 6]);
    leader.claim("queues=parents max=6");
    let step = |number: usize| NewStep {
        name: number.to_string().into(),
        action: StepAction::Run { outcome: Ok(None), wall_ms: 0 },
    };
    leader.call(&workflows, &LeaseAction::Record(NewSteps { steps: (0..2_800).map(step).collect(), jobs: Vec::new() }));
    leader.call(&workflows, &succeed(None));
    let policy = PolicyChange { archive_after_ms: Some(Some(1)), delete_after_ms: Some(Some(2)), ..Default::default() };
    leader.run(Command::Policy(policy));
    leader.replica.advance(10);
    let stored = |leader: &TestLeader| leader.replica.state.counters.ended;

    leader.tick();
    assert_eq!(stored(&leader), 3);
    leader.tick();
    assert_eq!(stored(&leader), 0);
}

/// Returns the cost of lifting the hold on callbacks whose batches each have a live descendant.
fn cost_of_unhold(batches: usize) -> u64 {
    let mut leader = TestLeader::default();
    let members: Vec<String> = (0..batches).map(|number| format!("groups=g{number}")).collect();
    let callbacks: Vec<String> = (0..batches).map(|number| format!("depends=0:group:g{number}:success")).collect();
    let members = leader.submit(&members.iter().map(String::as_str).collect::<Vec<_>>());
    let callbacks = leader.submit(&callbacks.iter().map(String::as_str).collect::<Vec<_>>());
    leader.claim("max=1000");
    let jobs = jobs(&["queue=children"]);
    leader.call(&members, &LeaseAction::Success { result: None, jobs, atomic_children: false, report: Box::default() });
    leader.run(Command::Hold { ids: callbacks.clone(), reason: None });
    leader.apply_once(Command::Requeue { ids: callbacks[..10].to_vec() });
    leader.replica.state.last_entry_cost().rows
}

#[test]
fn unhold_costs_the_same_however_many_batches_exist() {
    assert_eq!(cost_of_unhold(10), cost_of_unhold(300));
}

/// The charges decide where an entry stops, so a change to one needs a feature level.
#[test]
fn charges_of_common_commands_are_stable() {
    assert_eq!(charges_at(FeatureLevel(14)), [7, 1, 14, 20, 10, 18]);
    assert_eq!(charges_at(FeatureLevel::NEWEST), [7, 1, 16, 20, 10, 17]);
}

fn charges_at(level: FeatureLevel) -> Vec<u64> {
    let mut leader = TestLeader { replica: TestReplica::with_level(level), ..TestLeader::default() };
    let mut rows = Vec::new();
    let mut record = |leader: &TestLeader| rows.push(leader.replica.state.last_entry_cost().rows);
    let ids = leader.submit(&["name=plain"]);
    record(&leader);
    leader.claim("max=1");
    record(&leader);
    leader.call(&ids, &await_children(&["queue=children"]));
    record(&leader);
    let children = leader.claim("queues=children");
    leader.call(&children, &succeed(None));
    record(&leader);
    leader.run(cancel(&ids));
    record(&leader);
    leader.run(Command::Delete { ids });
    record(&leader);
    rows
}
