//! Tests of workers and queue totals, which the cluster retains until an operator removes them.

use std::time::Duration;

use serde_json::{Value, json};
use ureq::http::Method;

use crate::harness::{Call, Cluster, Process, Session, eventually};

const SOON: Duration = Duration::from_secs(20);

fn known(session: &Session) -> Vec<String> {
    let response = session.get("/v1/workers").ok();
    let workers = response["workers"].as_array().expect("a list");
    workers.iter().map(|worker| worker["id"].as_str().expect("a name").to_owned()).collect()
}

#[test]
fn forget_worker_removes_it_from_registry() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let entry = json!({"kind": "runner", "ttl_ms": 3_600_000});
    for id in ["gone", "stays"] {
        session.put(&format!("/v1/workers/{id}"), &entry).ok();
    }

    let forget = || Process::output(&cluster, &["worker", "evict", "gone", "--json"]);
    let (code, printed) = forget();
    let printed: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(code, Some(0));
    assert_eq!(printed, json!({"id": "gone", "removed": true}));

    let names = known(&session);
    assert!(!names.contains(&"gone".to_owned()), "{names:?}");
    assert!(names.contains(&"stays".to_owned()), "{names:?}");
    assert_eq!(forget().0, Some(1), "there is none any more");
}

#[test]
fn forget_pool_of_leader_registers_it_again() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let pool = format!("pool-{}", cluster.leader().id);
    let is_known = || known(&session) == [pool.clone()];
    eventually("the pool is entered", SOON, || is_known().then_some(()));
    session.client.delete(&format!("/v1/workers/{pool}")).ok();
    eventually("the pool is entered again", SOON, || is_known().then_some(()));
}

#[test]
fn forget_queue_preserves_overall_totals() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&json!({"queue": "old", "kind": "task"}));
    session.verb(id, "cancel", json!({}));
    let forget = || Process::output(&cluster, &["queue", "reset", "old", "--json"]).0;

    assert_eq!(forget(), Some(0));
    assert_eq!(forget(), Some(1));

    cluster.kill_leader();
    let queues = session.get("/v1/queues").ok();
    assert_eq!(queues["queues"], json!([]), "{queues}");
    assert_eq!(queues["other_totals"]["canceled"], 1, "{queues}");
}

#[test]
fn remove_member_unregisters_its_pool() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let first = cluster.kill_leader();
    let second = cluster.leader().id;
    let pools = |nodes: &[u64]| {
        let mut pools: Vec<String> = nodes.iter().map(|node| format!("pool-{node}")).collect();
        pools.sort();
        pools
    };
    eventually("both have led", SOON, || (known(&session) == pools(&[first, second])).then_some(()));

    session.client.call(Call::new(Method::DELETE, &format!("/v1/cluster/members/{first}")).within(SOON)).ok();
    eventually("the pool has gone with its node", SOON, || (known(&session) == pools(&[second])).then_some(()));
}
