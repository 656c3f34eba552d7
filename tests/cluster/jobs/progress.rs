//! The health check reports work that makes no progress, and nothing else.

use serde_json::{Value, json};

use crate::harness::{Cluster, Process, SETTLE, Session, eventually};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;

fn cluster_with_test_clock() -> Cluster {
    let cluster = Cluster::builder().nodes(1).configure();
    cluster.node(1).start_with(&["--test-clock"]);
    cluster.settle();
    cluster
}

fn advance(session: &Session, ms: u64) {
    session.post("/v1/test/clock", &json!({ "advance_ms": ms })).ok();
}

fn problem(session: &Session, code: &str) -> Option<Value> {
    let health = session.get("/v1/health").ok();
    health["problems"].as_array().expect("a list").iter().find(|problem| problem["code"] == code).cloned()
}

fn register(session: &Session) {
    session.put("/v1/workers/tester", &json!({ "slots": 4, "queues": [session.queue], "ttl_ms": 600_000 })).ok();
}

fn create_schedule(session: &Session, every_ms: u64, overlap: &str, spec: &Value) {
    session.put("/v1/schedules/backup", &json!({ "every_ms": every_ms, "overlap": overlap, "spec": spec })).ok();
}

#[test]
fn idle_worker_without_claims_is_named_until_it_claims() {
    let cluster = cluster_with_test_clock();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&[session.task(1), session.task(1)]);
    advance(&session, 2 * MINUTE_MS);

    register(&session);
    assert_eq!(problem(&session, "job_unclaimed"), None, "the worker has just started");

    advance(&session, 2 * MINUTE_MS);
    register(&session);
    let found = problem(&session, "job_unclaimed").expect("a heartbeat is not a claim");
    assert_eq!(found["job"], ids[0]);
    assert!(found["text"].to_string().contains("worker tester"), "{found}");

    let lease = session.take();
    register(&session);
    advance(&session, 2 * MINUTE_MS);
    session.succeed(&lease, json!(1));
    assert_eq!(problem(&session, "job_unclaimed"), None, "the worker is between two jobs");
}

#[test]
fn worker_with_a_backlog_is_healthy() {
    let cluster = cluster_with_test_clock();
    let session = Session::new(&cluster, "q");
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    let ids = session.submit_each(&vec![json!({ "queue": "remote", "shell": "sleep 600" }); 2]);
    session.wait_status(ids[0], "running");
    eventually("the worker is registered", SETTLE, || {
        session.get("/v1/workers").text.contains("[\"remote\"]").then_some(())
    });

    advance(&session, DAY_MS);

    assert_eq!(session.get("/v1/health").ok()["problems"], json!([]));
}

#[test]
fn schedule_that_skips_twice_names_the_job_until_it_finishes() {
    for (overlap, fields) in [("skip", json!({})), ("allow", json!({ "unique": "backup" }))] {
        let cluster = cluster_with_test_clock();
        let session = Session::new(&cluster, "q");
        create_schedule(&session, DAY_MS, overlap, &session.task_with(1, fields));

        // The second round shows that the skips of an earlier job do not count.
        for _ in 0..2 {
            advance(&session, DAY_MS);
            let lease = session.take();
            advance(&session, DAY_MS);
            assert_eq!(problem(&session, "schedule_blocked"), None, "{overlap}");

            advance(&session, DAY_MS);
            assert_eq!(problem(&session, "schedule_blocked").expect(overlap)["job"], lease.job);

            session.succeed(&lease, json!(1));
            assert_eq!(problem(&session, "schedule_blocked"), None, "{overlap}");
        }
    }
}

#[test]
fn frequent_schedule_behind_a_full_limit_names_the_holder_after_an_hour() {
    let cluster = cluster_with_test_clock();
    let session = Session::new(&cluster, "q");
    let spec = session.task_with(1, json!({ "limits": ["db:1"] }));
    let holder = session.submit(&spec);
    session.take();
    create_schedule(&session, 10 * MINUTE_MS, "skip", &spec);

    (0..5).for_each(|_| advance(&session, 10 * MINUTE_MS));
    assert_eq!(problem(&session, "schedule_blocked"), None);

    (0..5).for_each(|_| advance(&session, 10 * MINUTE_MS));
    let found = problem(&session, "schedule_blocked").expect("an hour has passed");
    assert!(found["text"].to_string().contains(&format!("Job {holder} holds limit group db.")), "{found}");
}
