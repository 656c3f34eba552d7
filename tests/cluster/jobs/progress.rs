//! The health check reports work that makes no progress, and nothing else.

use serde_json::{Value, json};

use crate::harness::{Cluster, Process, SETTLE, World, eventually};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;

fn cluster_with_test_clock() -> Cluster {
    let cluster = Cluster::builder().nodes(1).lay_out();
    cluster.node(1).start_with(&["--test-clock"]);
    cluster.settle();
    cluster.wait_for_newest_level();
    cluster
}

fn advance(world: &World, ms: u64) {
    world.post("/v1/test/clock", &json!({ "advance_ms": ms })).ok();
}

fn problem(world: &World, code: &str) -> Option<Value> {
    let health = world.get("/v1/health").ok();
    health["problems"].as_array().expect("a list").iter().find(|problem| problem["code"] == code).cloned()
}

fn register(world: &World) {
    world.put("/v1/workers/tester", &json!({ "slots": 4, "queues": [world.queue], "ttl_ms": 600_000 })).ok();
}

fn create_schedule(world: &World, every_ms: u64, overlap: &str, spec: &Value) {
    world.put("/v1/schedules/backup", &json!({ "every_ms": every_ms, "overlap": overlap, "spec": spec })).ok();
}

#[test]
fn idle_worker_without_claims_is_named_until_it_claims() {
    let cluster = cluster_with_test_clock();
    let world = World::new(&cluster, "q");
    let ids = world.submit_each(&[world.task(1), world.task(1)]);
    advance(&world, 2 * MINUTE_MS);

    register(&world);
    assert_eq!(problem(&world, "job_unclaimed"), None, "the worker has just started");

    advance(&world, 2 * MINUTE_MS);
    register(&world);
    let found = problem(&world, "job_unclaimed").expect("a heartbeat is not a claim");
    assert_eq!(found["job"], ids[0]);
    assert!(found["text"].to_string().contains("worker tester"), "{found}");

    let lease = world.take();
    register(&world);
    advance(&world, 2 * MINUTE_MS);
    world.succeed(&lease, json!(1));
    assert_eq!(problem(&world, "job_unclaimed"), None, "the worker is between two jobs");
}

#[test]
fn worker_with_a_backlog_is_healthy() {
    let cluster = cluster_with_test_clock();
    let world = World::new(&cluster, "q");
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    let ids = world.submit_each(&vec![json!({ "queue": "remote", "shell": "sleep 600" }); 2]);
    world.wait_status(ids[0], "running");
    eventually("the worker is registered", SETTLE, || {
        world.get("/v1/workers").text.contains("[\"remote\"]").then_some(())
    });

    advance(&world, DAY_MS);

    assert_eq!(world.get("/v1/health").ok()["problems"], json!([]));
}

#[test]
fn schedule_that_skips_twice_names_the_job_until_it_finishes() {
    for (overlap, fields) in [("skip", json!({})), ("allow", json!({ "unique": "backup" }))] {
        let cluster = cluster_with_test_clock();
        let world = World::new(&cluster, "q");
        create_schedule(&world, DAY_MS, overlap, &world.task_with(1, fields));

        // The second round shows that the skips of an earlier job do not count.
        for _ in 0..2 {
            advance(&world, DAY_MS);
            let lease = world.take();
            advance(&world, DAY_MS);
            assert_eq!(problem(&world, "schedule_blocked"), None, "{overlap}");

            advance(&world, DAY_MS);
            assert_eq!(problem(&world, "schedule_blocked").expect(overlap)["job"], lease.job);

            world.succeed(&lease, json!(1));
            assert_eq!(problem(&world, "schedule_blocked"), None, "{overlap}");
        }
    }
}

#[test]
fn frequent_schedule_behind_a_full_limit_names_the_holder_after_an_hour() {
    let cluster = cluster_with_test_clock();
    let world = World::new(&cluster, "q");
    let spec = world.task_with(1, json!({ "limits": ["db:1"] }));
    let holder = world.submit(&spec);
    world.take();
    create_schedule(&world, 10 * MINUTE_MS, "skip", &spec);

    (0..5).for_each(|_| advance(&world, 10 * MINUTE_MS));
    assert_eq!(problem(&world, "schedule_blocked"), None);

    (0..5).for_each(|_| advance(&world, 10 * MINUTE_MS));
    let found = problem(&world, "schedule_blocked").expect("an hour has passed");
    assert!(found["text"].to_string().contains(&format!("Job {holder} holds limit group db.")), "{found}");
}
