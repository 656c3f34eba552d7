//! Workflows that a release has suspended must resume with this version.
//!
//! `scripts/dev/release_recording/suspended.py` has suspended them. Each has a queue of its own, with the job's name.

use serde_json::{Value, json};

use crate::harness::{
    Cluster, Session,
    fixtures::{Archive, Fixture},
    workflows::{claim_with_outcomes, granted_steps},
};

#[test]
fn resume_workflows_of_each_release_delivers_each_signal_once_and_in_order() {
    let _lock = Archive::Busy.lock();
    Archive::Busy.for_each_release(12, |fixture| {
        let cluster = fixture.start_cluster();

        resume_approvals(fixture, &cluster);
        if fixture.feature_level() >= 13 {
            resume_inboxes(fixture, &cluster);
        }
        if fixture.feature_level() >= 14 {
            resume_continuation(fixture, &cluster);
        }
    });
}

/// Returns a session for the queue of a stored workflow, and the workflow's ID.
fn find_workflow<'a>(fixture: &Fixture, cluster: &'a Cluster, name: &str) -> (Session<'a>, u64) {
    (Session::new(cluster, name), fixture.job_named(name))
}

/// Returns the names and results of the steps with an outcome, in the order of a replay.
fn outcomes(page: &Value) -> Value {
    let mut steps: Vec<&Value> = page["steps"].as_array().into_iter().flatten().collect();
    steps.retain(|step| step["order"].is_u64());
    steps.sort_by_key(|step| step["order"].as_u64());
    steps.into_iter().map(|step| json!([step["name"], step["result"]])).collect()
}

/// Resumes a workflow that has two open waits and a stored signal. Before level 16, its worker had no step outcomes.
fn resume_approvals(fixture: &Fixture, cluster: &Cluster) {
    let (session, id) = find_workflow(fixture, cluster, "approvals");
    let signal = |name: &str| session.verb(id, "signals", json!({"name": name, "value": name}));

    // Since level 16, the stored signal has woken the job, and holds later signals back until the job has opened its waits.
    let (order, in_grant) = match fixture.feature_level() {
        ..16 => (["approval", "review", "stored"], 2),
        _ => (["stored", "approval", "review"], 1),
    };
    let all: Vec<_> = [json!(["charge", 1])].into_iter().chain(order.map(|name| json!([name, name]))).collect();

    signal("approval");
    let grant = claim_with_outcomes(&session);
    let page = &grant.raw["job"]["steps"];
    assert_eq!(outcomes(page), json!(all[..in_grant]));
    // Steps from before level 16 bind no replay.
    let optional = (fixture.feature_level() < 16).then_some(true);
    assert_eq!(granted_steps(&grant, &["optional"]), json!([[optional], [optional], [optional]]));

    signal("review");
    let wait = json!({"since": page["version"], "steps": [{"name": "stored", "type": "signal"}]});
    let changes = session.lease_ok(grant.item("record", wait))["steps"].take();
    assert_eq!(outcomes(&changes), json!(all[in_grant..]));

    session.lease_ok(grant.item("suspend", json!({"since": changes["version"], "resume": true})));
    assert_eq!(outcomes(&claim_with_outcomes(&session).raw["job"]["steps"]), json!(all));
}

/// Resumes three workflows. In each, signal 0 has ended a wait, and signals 1 and 2 are stored.
fn resume_inboxes(fixture: &Fixture, cluster: &Cluster) {
    let workflows = ["no-receipts", "receipts", "continued"].map(|name| find_workflow(fixture, cluster, name));
    for (session, id) in &workflows {
        // The job still knows the key of signal 2.
        (2..4).for_each(|number| send_item(session, *id, number));
    }
    let [(no_receipts, _), (receipts, _), (continued, continued_id)] = &workflows;
    let all = [0, 1, 2, 3].map(|number| json!([format!("item {number}"), number]));

    assert_eq!(read_items(no_receipts, json!({})), json!(all));
    assert_eq!(read_items(receipts, json!({"receipt": {"read": ["item 0"]}})), json!(all));

    let finish = json!({"outcome": "success", "continue_as": continued.task(1), "receipt": {"read": ["item 0"]}});
    continued.lease_ok(claim_with_outcomes(continued).item("finish", finish));
    send_item(continued, *continued_id, 2);
    assert_eq!(read_items(continued, json!({"receipt": {}})), json!(all[1..]));
}

/// Resumes a continuation whose handler has received only the first of two signals that have ended its waits.
fn resume_continuation(fixture: &Fixture, cluster: &Cluster) {
    let (session, first) = find_workflow(fixture, cluster, "chain");
    (2..4).for_each(|number| send_item(&session, first, number));

    let grant = claim_with_outcomes(&session);
    assert_eq!(grant.raw["replay"]["received"], 1);
    assert_eq!(grant.raw["replay"]["unread"], json!(["item 1"]));

    let receipt = json!({"received": 1, "read": ["item 0"]});
    let finish = json!({"outcome": "success", "continue_as": session.task(1), "receipt": receipt});
    session.lease_ok(grant.item("finish", finish));
    assert_eq!(read_items(&session, json!({"receipt": {}})), json!([["item 1", 1], ["item 2", 2], ["item 3", 3]]));
}

fn item_wait(number: u32) -> Value {
    json!({"name": format!("item {number}"), "type": "signal", "signal": "item"})
}

fn send_item(session: &Session, id: u64, number: u32) {
    let signal = json!({"name": "item", "value": number, "key": number.to_string()});
    session.post(&format!("/v1/jobs/{id}/signals"), &signal).ok();
}

/// Resumes a job, opens one wait more than it has signals with the fields of `call`, and returns all outcomes.
fn read_items(session: &Session, mut call: Value) -> Value {
    let grant = claim_with_outcomes(session);
    call["steps"] = (1..5).map(item_wait).collect();
    session.lease_ok(grant.item("record", call));
    outcomes(&session.get(&format!("/v1/jobs/{}/replay?lease={}", grant.job, grant.lease)).ok())
}
