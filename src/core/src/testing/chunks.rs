//! Tests that chunked work stays within its bounds and eventually completes.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{CancelHow, Command, Free, PolicyChange, WorkerChange},
    feature_level::FeatureLevel,
    ids::{ClusterMs, JobId},
    job::{Json, Status},
    limits,
};

use crate::{
    rows::{Row, RowKey, RowReader},
    testing::{TestReplica, script_args},
};

fn submit(replica: &mut TestReplica, specs: &[&str]) -> CommandResponse {
    let words = |spec: &str| spec.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let member = |spec: &&str| Ok(Arc::new(script_args::spec(&words(spec)).expect("a spec of the test")));
    let command = Command::Submit { jobs: specs.iter().map(member).collect(), atomic: false };
    replica.apply("tester", None, command).answers.remove(0)
}

fn tick(replica: &mut TestReplica) {
    replica.apply("leader", None, Command::Tick { hold_wall: false });
}

fn finish_due_work(replica: &mut TestReplica) {
    while replica.state.next_deadline().cluster == Some(ClusterMs(0)) {
        tick(replica);
    }
}

#[test]
fn cancel_with_many_dependents_continues_across_ticks() {
    let mut replica = TestReplica::default();
    submit(&mut replica, &["queue=first"]);
    let dependents = 10_000;
    submit(&mut replica, &vec!["depends=0:1"; dependents / 2]);
    submit(&mut replica, &vec!["depends=0:1"; dependents - dependents / 2]);

    replica.apply("tester", None, Command::Cancel { ids: vec![JobId(1)], how: CancelHow::Waiting, reason: None });
    assert!((1..dependents).contains(&replica.state.live_count()), "one entry wakes a bounded number");
    assert_eq!(replica.state.next_deadline().cluster, Some(ClusterMs(0)), "the rest is due at once");

    let requeued = replica.apply("tester", None, Command::Requeue { ids: vec![JobId(1)] }).answers.remove(0);
    assert!(
        matches!(requeued, CommandResponse::Jobs(results) if results[0].as_ref().is_err_and(|why| why.code() == "busy"))
    );

    replica.apply("tester", None, Command::Delete { ids: vec![JobId(1)] });
    finish_due_work(&mut replica);
    assert_eq!(replica.state.live_count(), 0);
    assert_eq!(replica.state.next_deadline().cluster, None);
}

#[test]
fn level_12_wakes_a_fixed_number_of_dependents_per_entry() {
    let mut replica = TestReplica::default();
    replica.state.set_level(FeatureLevel(12));
    submit(&mut replica, &["queue=first"]);
    submit(&mut replica, &vec!["depends=0:1"; limits::WAKES_CHUNK]);
    submit(&mut replica, &vec!["depends=0:1"; 500]);

    replica.apply("tester", None, Command::Cancel { ids: vec![JobId(1)], how: CancelHow::Waiting, reason: None });
    assert_eq!(replica.state.live_count(), 500);

    tick(&mut replica);
    assert_eq!(replica.state.live_count(), 0);
}

#[test]
fn cancel_of_long_chain_does_not_recurse() {
    let mut replica = TestReplica::default();
    let mut chain = vec!["depends=0:-1"; limits::JOBS_PER_REQUEST_MAX];
    chain[0] = "queue=first";
    submit(&mut replica, &chain);
    replica.apply("tester", None, Command::Cancel { ids: vec![JobId(1)], how: CancelHow::Waiting, reason: None });
    finish_due_work(&mut replica);
    assert_eq!(replica.state.live_count(), 0);
}

#[test]
fn tick_expires_one_chunk_and_next_tick_continues() {
    let mut replica = TestReplica::default();
    submit(&mut replica, &vec!["delay=10"; limits::TICK_CHUNK + 7]);
    replica.advance(10);

    tick(&mut replica);
    assert_eq!(replica.state.status_counts()[Status::Delayed as usize], 7);
    assert_eq!(replica.state.next_deadline().cluster, Some(ClusterMs(10)));

    tick(&mut replica);
    assert_eq!(replica.state.status_counts()[Status::Delayed as usize], 0);
}

#[test]
fn unsatisfiable_jobs_are_suspended_in_chunks() {
    let mut replica = TestReplica::default();
    let resources = |cores| Some(Free { cores_milli: Some(cores), ..Free::default() });
    let worker = |cores| WorkerChange::Put {
        id: "w".into(),
        info: Json("{}".into()),
        ttl_ms: 900_000,
        resources: resources(cores),
    };
    let policy = PolicyChange { hold_impossible: Some(true), ..PolicyChange::default() };
    for command in [Command::Policy(policy), Command::Worker(worker(4_000))] {
        replica.apply("tester", None, command);
    }
    tick(&mut replica);
    submit(&mut replica, &vec!["queue=far cores=4000"; limits::TICK_CHUNK + 7]);

    replica.apply("tester", None, Command::Worker(worker(3_999)));
    let suspended = |replica: &TestReplica| replica.state.status_counts()[Status::Suspended as usize];
    tick(&mut replica);
    assert_eq!(suspended(&replica), 0, "a worker that offers less may offer more again");

    replica.advance(300_000);
    tick(&mut replica);
    assert_eq!(suspended(&replica), limits::TICK_CHUNK);
    assert_eq!(replica.state.next_deadline().cluster, Some(ClusterMs(0)), "the rest is due at once");

    tick(&mut replica);
    assert_eq!(suspended(&replica), limits::TICK_CHUNK + 7);
    assert_eq!(replica.state.next_deadline().cluster, Some(ClusterMs(900_000)));

    replica.apply("tester", None, Command::Worker(worker(4_000)));
    [limits::TICK_CHUNK, limits::TICK_CHUNK + 7].into_iter().for_each(|requeued| {
        tick(&mut replica);
        assert_eq!(replica.state.status_counts()[Status::Queued as usize], requeued, "they come back by themselves");
    });
}

#[test]
fn oversized_log_drops_and_counts_oldest_lines() {
    let mut replica = TestReplica::default();
    submit(&mut replica, &["lease=60000"]);
    let claim = script_args::claim(&["start=true".to_owned()]).expect("a claim of the test");
    replica.apply("tester", None, Command::Claim(claim));

    let line = "x".repeat(limits::LOG_LINE_BYTES_MAX);
    for _ in 0..6 {
        touch(&mut replica, vec![("m".into(), line.as_str().into()); 100]);
    }

    let extras = replica.state.job(JobId(1)).expect("the job is live").extras();
    assert_eq!(extras.log_serial, 600);
    assert!(extras.log_dropped > 80, "{} were dropped", extras.log_dropped);
    assert!(extras.log_dropped < 110, "{} were dropped", extras.log_dropped);
    let first = extras.log_dropped + 1;
    let last = extras.log_serial;
    assert!(replica.rows.get(&RowKey::Log(JobId(1), first - 1)).is_none());
    assert!(matches!(replica.rows.get(&RowKey::Log(JobId(1), first)), Some(Row::Log(_))));
    assert!(matches!(replica.rows.get(&RowKey::Log(JobId(1), last)), Some(Row::Log(_))));
}

fn touch(replica: &mut TestReplica, log: Vec<(Box<str>, Box<str>)>) {
    use raftq_types::command::{LeaseAction, LeaseItem};
    let lease = replica.state.job(JobId(1)).and_then(|job| job.lease()).expect("the job is held").id;
    let action = LeaseAction::Touch { log, log_seq: None, progress: None, checkpoint: None };
    let items = vec![LeaseItem { job: JobId(1), lease, action }];
    let answer = replica.apply("tester", None, Command::Leases { items, claim: None }).answers.remove(0);
    assert!(matches!(answer, CommandResponse::Leases { results, .. } if results[0].is_ok()));
}

#[test]
fn only_last_ten_attempts_are_retained() {
    let mut replica = TestReplica::default();
    submit(&mut replica, &["lost_limit=100"]);

    for _ in 0..13 {
        let claim =
            script_args::claim(&["start=true".to_owned(), "lease=100".to_owned()]).expect("a claim of the test");
        replica.apply("tester", None, Command::Claim(claim));
        replica.advance(100);
        tick(&mut replica);
    }

    let mut numbers = Vec::new();
    replica.rows.scan(&RowKey::Attempt(JobId(1), 0, 0), None, &mut |_, row| {
        let Row::Attempt(attempt) = row else { panic!("an attempt's row holds one") };
        numbers.push(attempt.number);
        true
    });
    numbers.sort_unstable();
    assert_eq!(numbers, (4..=13).collect::<Vec<_>>());
}
