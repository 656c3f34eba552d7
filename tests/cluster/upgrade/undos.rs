//! Continues the stored workflows that have undos, for the tests in `released.rs`.
//!
//! `scripts/dev/release_recording/undos.py` has left them. Each has a queue of its own, with the job's name, and has run
//! the steps `reserve` and `charge`.

use serde_json::{Value, json};

use crate::harness::{
    Cluster, Session,
    fixtures::Fixture,
    workflows::{claim_with_undos, granted_steps, record},
};

pub fn continue_workflows(release: &Fixture, cluster: &Cluster) {
    let workflow = |name: &str| (Session::new(cluster, name), release.job_named(name));

    let (session, id) = workflow("undo-pending");
    session.verb(id, "cancel", json!({}));
    session.wait_status(release.job_named("undo-child"), "canceled");
    run_undos(&session, &["pack", "charge", "reserve"]);
    session.wait_status(id, "canceled");

    let (session, id) = workflow("undo-half");
    run_undos(&session, &["reserve"]);
    session.wait_status(id, "canceled");

    let (session, id) = workflow("undo-failed");
    run_undos(&session, &["charge", "reserve"]);
    assert_eq!(session.wait_status(id, "buried")["error_line"], "no courier");

    let (session, id) = workflow("undo-done");
    session.try_verb(id, "retry", json!({})).assert_error(409, "conflict");
    session.verb(id, "retry", json!({"from_step": "reserve"}));
    assert_eq!(granted_steps(&claim_with_undos(&session), &["name"]), json!([]));

    let (session, id) = workflow("undo-diverged");
    session.verb(id, "retry", json!({"accept_code": true}));
    assert_eq!(granted_steps(&claim_with_undos(&session), &["optional"]), json!([[true], [true], [true]]));

    let (session, _) = workflow("undo-restarted");
    let steps = granted_steps(&claim_with_undos(&session), &["name", "undo"]);
    assert_eq!(steps, json!([["reserve", "pending"], ["charge", "pending"]]));

    let (session, id) = workflow("undo-woken");
    assert_eq!(receive_coupon(&session, id), ["coupon", "approval"]);
}

/// Asserts that exactly these undos are pending, and runs them in this order.
fn run_undos(session: &Session, names: &[&str]) {
    let grant = claim_with_undos(session);
    assert_eq!(grant.raw["replay"]["undoing"], true, "{}", grant.raw);
    let steps = grant.raw["job"]["steps"]["steps"].as_array().expect("a list");
    let pending: Vec<_> =
        steps.iter().rev().filter(|step| step["undo"] == "pending").map(|step| step["name"].clone()).collect();
    assert_eq!(pending, names);

    for name in names {
        record(session, &grant, json!({"steps": [{"name": format!("undo({name})"), "type": "run"}], "receipt": {}}));
    }
    session.lease_ok(grant.item("finish", json!({"outcome": "success", "receipt": {}})));
}

/// Opens a wait for the signal that has woken the job. Returns the names of the waits in the order in which they ended.
fn receive_coupon(session: &Session, id: u64) -> Vec<Value> {
    let grant = claim_with_undos(session);
    record(session, &grant, json!({"steps": [{"name": "coupon", "type": "signal"}], "receipt": {}}));

    let history = session.get(&format!("/v1/jobs/{id}/replay?lease={}", grant.lease)).ok();
    let mut waits: Vec<_> = history["steps"].as_array().expect("a list").iter().collect();
    waits.retain(|step| step["type"] == "signal" && step["status"] == "success");
    waits.sort_by_key(|step| step["order"].as_u64());
    waits.into_iter().map(|step| step["name"].clone()).collect()
}
