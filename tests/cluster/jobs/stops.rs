//! Stop requests, release causes, time limits and grace periods. Each scenario also runs through a failover.

use serde_json::{Value, json};

use crate::harness::{Call, Grant, SETTLE, Session, eventually, scenarios};

const HOUR_MS: u64 = 3_600_000;

#[test]
fn worker_contract_holds_through_failover() {
    scenarios(&[
        ("cancellation", cancellation_reaches_a_long_lease),
        ("recall", hold_and_cancel_wait_for_a_recalled_job),
        ("release", only_an_interruption_fails_an_at_most_once_job),
        ("instance", eviction_of_an_instance_spares_its_namesake),
        ("timeout", hung_job_times_out_instead_of_being_lost),
    ]);
}

/// Each pass has its own worker, so that it sees only its own stop requests.
fn claim(session: &Session, mut more: Value) -> Vec<Grant> {
    more["worker"] = json!({"id": session.queue});
    more["start"] = json!(true);
    session.claim_with(more)
}

fn stops(session: &Session, since: &Value) -> Value {
    session.call(Call::get(&format!("/v1/workers/{}/stops?since={since}&wait_ms=500", session.queue))).ok()
}

fn cancellation_reaches_a_long_lease(session: &Session) {
    let id = session.submit(&session.task(1));
    let grant = claim(session, json!({"lease_ms": HOUR_MS})).remove(0);
    let mut version = json!(0);
    assert_eq!(stops(session, &version), json!({"version": 0, "stops": []}));
    for cancel in ["term", "kill"] {
        session.verb(id, "cancel", json!({"kill": true}));
        let list = stops(session, &version);
        assert_eq!(list["stops"], json!([{"job": id, "lease": grant.lease, "stop": "canceled", "cancel": cancel}]));
        assert_ne!(list["version"], version);
        version = list["version"].clone();
    }
    session.lease_ok(grant.item("release", json!({"cause": "interrupted"})));
    assert_eq!(session.status(id), "canceled");
    assert_eq!(stops(session, &version)["version"], 0);
}

fn hold_and_cancel_wait_for_a_recalled_job(session: &Session) {
    session.submit_each(&vec![session.task(1); 4]);
    let grants = claim(session, json!({"max": 4, "prefetch": 3}));
    let [_, to_hold, to_cancel, begun] = &grants[..] else { panic!("expected four grants: {grants:?}") };

    for (grants, verb) in [(to_hold, "hold"), (to_cancel, "cancel"), (begun, "cancel")] {
        session.verb(grants.job, verb, json!({}));
        assert_eq!(session.status(grants.job), "running");
    }
    let recall = |grant: &Grant| json!({"job": grant.job, "lease": grant.lease, "stop": "recall", "cancel": "none"});
    assert_eq!(stops(session, &json!(0))["stops"], json!([recall(to_hold), recall(to_cancel), recall(begun)]));

    session.lease_ok(to_hold.item("release", json!({"cause": "unstarted"})));
    session.lease_ok(to_cancel.item("release", json!({"cause": "unstarted"})));
    session.succeed(begun, json!(null));

    assert_eq!([to_hold, to_cancel, begun].map(|grants| session.status(grants.job)), ["buried", "canceled", "success"]);
    assert_eq!(session.job(to_hold.job)["ops"][0]["attempts"], 0);
}

fn only_an_interruption_fails_an_at_most_once_job(session: &Session) {
    let id = session.submit(&session.task_with(1, json!({"rerun_on_loss": false, "on_failure": "bury"})));
    for (cause, status, attempts) in
        [("unstarted", "queued", 0), ("snoozed", "queued", 1), ("interrupted", "buried", 2)]
    {
        session.lease_ok(claim(session, json!({})).remove(0).item("release", json!({"cause": cause})));
        let job = session.job(id);
        assert_eq!(job["status"], json!(status), "{cause}");
        assert_eq!(job["ops"][0]["attempts"], json!(attempts), "{cause}");
    }
}

fn eviction_of_an_instance_spares_its_namesake(session: &Session) {
    let ids = session.submit_each(&vec![session.task(1); 3]);
    for instance in [json!(7), json!(8), Value::Null] {
        session.claim_with(json!({"worker": {"id": session.queue, "instance": instance}, "start": true}));
    }
    let evicted = session.post(&format!("/v1/workers/{}/evict", session.queue), &json!({"instance": 7})).ok();
    assert_eq!(evicted["lost"], json!([ids[0]]));
    assert_eq!([0, 1, 2].map(|at| session.status(ids[at])), ["queued", "running", "running"]);
}

fn hung_job_times_out_instead_of_being_lost(session: &Session) {
    let id = session.submit(&json!({"queue": session.queue, "kind": "mail", "timeout_s": 0.05, "grace_s": 0.05}));
    let grant = claim(session, json!({"lease_ms": 5_000})).remove(0);
    assert_eq!(grant.raw["op"]["timeout_ms"], 50);
    assert_eq!(grant.raw["job"]["grace_ms"], 50);

    let mut last_renewal = Value::Null;
    let rejected = eventually("a renewal is rejected", SETTLE, || {
        let result = session.lease(grant.item("touch", json!({})));
        if result["ok"] == true {
            last_renewal = result;
            return None;
        }
        Some(result)
    });

    assert_eq!(last_renewal["cancel"], "term");
    assert_eq!(last_renewal["stop"], "timeout");
    assert_eq!(rejected["error"]["details"]["cause"], "grace_expired", "{rejected}");

    let job = session.wait_status(id, "buried");
    assert_eq!(job["fail_reason"], "time");
    assert_eq!(job["ops"][0]["lost"], 0);
}
