//! Tests of work that exceeds the budget of one log entry. Clients must not notice that it is split.

use serde_json::{Value, json};

use crate::harness::{Call, Cluster, Grant, SETTLE, Session, eventually};

const JOBS: usize = 4_000;

/// Claims all jobs of the session's queue.
fn claim_all(session: &Session) -> Vec<Grant> {
    let claim = || session.claim_with(json!({"start": true, "step_outcomes": true, "max": 1000, "lease_ms": 600_000}));
    (0..JOBS / 1_000).flat_map(|_| claim()).collect()
}

fn assert_all_ok(response: &Value) {
    let results = response["results"].as_array().expect("a result per item");
    assert_eq!(results.len(), JOBS);
    assert_eq!(results.iter().find(|result| result["ok"] != true), None);
}

#[test]
fn one_result_reaches_thousands_of_workflows_through_a_failover() {
    let cluster = Cluster::start();
    let parents = Session::new(&cluster, "parents");
    let children = Session::new(&cluster, "children");
    let ids = parents.submit_each(&vec![parents.task(1); JOBS]);
    let child = children.task_with(1, json!({"unique": "catalog"}));
    let wait = json!({"steps": [{"name": "catalog", "type": "children", "jobs": [child]}]});
    let items: Vec<Value> = claim_all(&parents).iter().map(|grant| grant.item("suspend", wait.clone())).collect();
    assert_all_ok(&parents.post("/v1/leases", &json!({"items": items})).ok());

    let catalog = json!("x".repeat(500_000));
    children.succeed(&children.take(), catalog.clone());
    let old_leader = cluster.kill_leader();
    let last = ids[JOBS - 1];
    eventually("the last workflow resumes", SETTLE, || (parents.status(last) == "queued").then_some(()));
    for id in [ids[0], last] {
        assert_eq!(parents.get(&format!("/v1/jobs/{id}/steps")).ok()["children"][0]["result"], catalog);
    }
    cluster.node(old_leader).start();
    cluster.wait_for_equal_hashes(SETTLE);
}

#[test]
fn split_request_receives_one_complete_response_with_or_without_a_key() {
    let cluster = Cluster::of_one();
    for has_key in [false, true] {
        let session = Session::new(&cluster, &format!("key-{has_key}"));
        let ids = session.submit_each(&vec![session.task_with(1, json!({"name": "row", "groups": ["table"]})); JOBS]);
        let finish = |grant: &Grant| grant.item("finish", json!({"outcome": "success"}));
        let items: Vec<Value> = claim_all(&session).iter().map(finish).collect();
        let request = Call::post("/v1/leases", &json!({"items": items})).within(SETTLE);
        let request = if has_key { session.client.keyed(request) } else { request };

        assert_all_ok(&session.client.attempt(&request).expect("the node responds").ok());
        let [first, last] = [ids[0], ids[JOBS - 1]].map(|id| session.job(id));
        assert_eq!(last["status"], "success");
        assert_ne!(first["version"], last["version"], "the request takes more than one entry");
    }
}
