//! Tests of optional features of lease operations and claims by ID, and of timed pauses.

use serde_json::{Value, json};

use crate::harness::{Cluster, Grant, Process, Session, scenario};

fn is_gone(session: &Session, id: u64) -> bool {
    session.get(&format!("/v1/jobs/{id}")).code() == "not_found"
}

/// Claims the given jobs, even if they are delayed, suspended or paused.
fn claim_any(session: &Session, ids: &[u64]) -> Vec<Value> {
    let claim = json!({"worker": {"id": "tester"}, "ids": ids, "any_state": true, "start": true});
    session.post("/v1/claim", &claim).ok()["jobs"].as_array().expect("an answer for each").clone()
}

#[test]
fn finish_with_remove_deletes_the_job_once_its_dependent_has_ended() {
    scenario(|session| {
        let id = session.submit(&session.task(1));
        let next = session.submit(&session.task_with(1, json!({"depends": [[id, ["success"]]]})));
        let grant = session.take();
        let finish = grant.item("finish", json!({"outcome": "success", "result": 1, "remove": true}));
        session.lease_ok(finish.clone());
        assert_eq!(session.job(id)["ops"][0]["result"], 1);

        let dependent = session.take();
        assert_eq!(dependent.job, next);
        session.lease_ok(dependent.item("finish", json!({"outcome": "success"})));
        assert!(is_gone(session, id));
        session.lease_ok(finish);
    });
}

#[test]
fn release_and_give_up_set_the_priority_and_are_counted() {
    scenario(|session| {
        let ids = session.submit_each(&vec![session.task(1); 2]);

        let grant = session.take();
        session.lease_ok(grant.item("release", json!({"priority": "low"})));
        assert_eq!(session.take().job, ids[1], "the released job is less urgent now");

        let grant = session.take();
        session.lease_ok(grant.item("bury", json!({"priority": -7, "reason": "odd"})));
        let job = session.job(ids[0]);
        assert_eq!(job["status"], "buried");
        assert_eq!(job["priority"], -7);
        assert_eq!(job["releases"], 1, "{job}");
        assert_eq!(job["buries"], 1, "{job}");
        assert_eq!(job["kicks"], Value::Null, "{job}");

        session.verb(ids[0], "retry", json!({}));
        assert_eq!(session.job(ids[0])["kicks"], 1);

        let refused = json!({"items": [grant.item("finish", json!({"outcome": "success", "priority": 1}))]});
        session.post("/v1/leases", &refused).assert_error(400, "invalid");
    });
}

#[test]
fn claim_by_id_with_any_state_takes_unready_jobs() {
    scenario(|session| {
        let ids = [
            session.submit(&session.task_with(1, json!({"delay_ms": 3_600_000}))),
            session.submit(&session.task(1)),
            session.submit(&session.task(1)),
        ];
        session.verb(ids[1], "hold", json!({}));
        let queue = format!("/v1/queues/{}", session.queue);
        session.put(&queue, &json!({"paused": true})).ok();

        let plain = json!({"worker": {"id": "tester"}, "ids": ids});
        let refused = session.post("/v1/claim", &plain).ok();
        assert!(refused["jobs"].as_array().unwrap().iter().all(|job| job["ok"] == false), "{refused}");

        for claimed in claim_any(session, &ids) {
            session.succeed(&Grant::read(&claimed), json!(1));
        }

        session.put(&queue, &json!({"paused": false})).ok();
        let without_ids = json!({"worker": {"id": "tester"}, "queues": [session.queue], "any_state": true});
        session.post("/v1/claim", &without_ids).assert_error(400, "invalid");
    });
}

#[test]
fn timed_pause_expires_automatically() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let received_at = session.job(id)["received_at"].as_u64().expect("a time");

    assert_eq!(Process::output(&cluster, &["pause", &session.queue, "--for", "1h"]).0, Some(0));
    assert!(session.claim().is_none());
    let listed = session.get("/v1/queues").ok();
    let queue = listed["queues"].as_array().unwrap().iter().find(|queue| queue["name"] == *session.queue);
    let queue = queue.expect("the queue is listed");
    assert_eq!(queue["paused"], true, "{listed}");
    assert!(queue["until"].as_u64() > Some(received_at + 59 * 60_000), "{listed}");

    // A second pause would not shorten the first, so the queue is resumed in between.
    session.put(&format!("/v1/queues/{}", session.queue), &json!({"paused": false})).ok();
    assert_eq!(Process::output(&cluster, &["pause", &session.queue, "--for", "2s"]).0, Some(0));
    // The waiting claim wakes when the pause expires.
    assert_eq!(session.claim_with(json!({"wait_ms": 20_000})).len(), 1);
    assert_eq!(Process::output(&cluster, &["pause", &session.queue, "--for", "0s"]).0, Some(2));
}
