//! Workflows that a release has suspended must resume after an upgrade, with a worker of either version.

use serde_json::{Value, json};

use crate::harness::{
    Cluster, RELEASE_0_12, RELEASE_0_13, RELEASE_0_14, SETTLE, Session, eventually, released_program,
    upgrade::restart_with,
    workflows::{claim_with_outcomes, claim_workflow, suspend_workflow},
};

/// Returns the names and results of the steps with an outcome, in the order of a replay.
fn outcomes(page: &Value) -> Value {
    let mut steps: Vec<&Value> = page["steps"].as_array().into_iter().flatten().collect();
    steps.retain(|step| step["order"].is_u64());
    steps.sort_by_key(|step| step["order"].as_u64());
    steps.into_iter().map(|step| json!([step["name"], step["result"]])).collect()
}

#[test]
fn resume_workflows_that_0_12_suspended_works_with_both_kinds_of_claims() {
    let Some(released) = released_program(RELEASE_0_12) else { return };
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    node.set_program(Some(&released));
    cluster.start_all();
    cluster.settle();
    let has_capability = |name: &str| {
        let claim = json!({"worker": {"id": "probe"}, "queues": ["empty"]});
        (cluster.client().post("/v1/claim", &claim).ok()["capabilities"][name] == true).then_some(())
    };
    eventually("the release supports steps", SETTLE, || has_capability("steps"));

    let sessions = ["older", "newer"].map(|queue| Session::new(&cluster, queue));
    let signal = |session: &Session, id: u64, name: &str| {
        session.post(&format!("/v1/jobs/{id}/signals"), &json!({"name": name, "value": name})).ok();
    };
    let ids = sessions.each_ref().map(|session| {
        let id = session.submit(&session.task(1));
        let steps = json!([
            {"name": "approval", "type": "signal"},
            {"name": "charge", "type": "run", "result": 1},
            {"name": "review", "type": "signal"},
        ]);
        suspend_workflow(session, &claim_workflow(session), &steps);
        signal(session, id, "stored");
        id
    });

    restart_with(&cluster, node, None);
    eventually("the level rises", SETTLE, || has_capability("step_outcomes"));
    let replayed = json!([["charge", 1], ["approval", "approval"]]);
    let [older, newer] = &sessions;

    signal(older, ids[0], "approval");
    let grant = claim_workflow(older);
    assert_eq!(outcomes(&grant.raw["job"]["steps"]), replayed);
    signal(older, ids[0], "review");
    let page = older.get(&format!("/v1/jobs/{}/replay?lease={}", grant.job, grant.lease)).ok();
    assert_eq!(outcomes(&page), replayed);
    assert_eq!(page["version"], Value::Null);
    suspend_workflow(older, &grant, &json!([]));
    assert_eq!(older.status(ids[0]), "queued");

    signal(newer, ids[1], "approval");
    let grant = claim_with_outcomes(newer);
    let page = &grant.raw["job"]["steps"];
    assert_eq!(outcomes(page), replayed);
    signal(newer, ids[1], "review");
    let wait = json!({"since": page["version"], "steps": [{"name": "stored", "type": "signal"}]});
    let changes = newer.lease_ok(grant.item("record", wait))["steps"].take();
    assert_eq!(outcomes(&changes), json!([["review", "review"], ["stored", "stored"]]));
    newer.lease_ok(grant.item("suspend", json!({"since": changes["version"], "resume": true})));
    let all = json!([["charge", 1], ["approval", "approval"], ["review", "review"], ["stored", "stored"]]);
    assert_eq!(outcomes(&claim_workflow(newer).raw["job"]["steps"]), all, "an older worker can take over");
}

#[test]
fn resume_workflows_that_0_13_suspended_delivers_each_signal_once_and_in_order() {
    assert_signals_survive_upgrade(RELEASE_0_13);
}

#[test]
fn resume_workflows_that_0_14_suspended_delivers_each_signal_once_and_in_order() {
    assert_signals_survive_upgrade(RELEASE_0_14);
}

#[test]
fn resume_continuation_that_0_14_suspended_keeps_its_receipt_and_mailbox() {
    let Some(released) = released_program(RELEASE_0_14) else { return };
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    node.set_program(Some(&released));
    cluster.start_all();
    cluster.settle();
    cluster.wait_for_newest_level();

    let session = Session::new(&cluster, "q");
    let first = session.submit(&session.task(1));
    (0..3).for_each(|number| send_item(&session, first, number));
    let finish = json!({"outcome": "success", "continue_as": session.task(1), "receipt": {}});
    session.lease_ok(claim_with_outcomes(&session).item("finish", finish));

    // The handler receives only the first of two signals that have ended its waits.
    let grant = claim_with_outcomes(&session);
    session.lease_ok(grant.item("record", json!({"steps": [item_wait(0), item_wait(1)], "receipt": {}})));
    let receipt = json!({"received": 1, "read": ["item 0"]});
    session.lease_ok(grant.item("suspend", json!({"resume": true, "receipt": receipt})));

    restart_with(&cluster, node, None);
    cluster.wait_for_newest_level();
    (2..4).for_each(|number| send_item(&session, first, number));

    let grant = claim_with_outcomes(&session);
    assert_eq!(grant.raw["replay"]["received"], 1);
    assert_eq!(grant.raw["replay"]["unread"], json!(["item 1"]));

    let finish = json!({"outcome": "success", "continue_as": session.task(1), "receipt": receipt});
    session.lease_ok(grant.item("finish", finish));
    assert_eq!(read_items(&session, json!({"receipt": {}})), json!([["item 1", 1], ["item 2", 2], ["item 3", 3]]));
}

fn assert_signals_survive_upgrade(release: &str) {
    let Some(released) = released_program(release) else { return };
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    node.set_program(Some(&released));
    cluster.start_all();
    cluster.settle();
    cluster.wait_for_newest_level();

    // The first signal ends the open wait, and the others are stored.
    let sessions = ["older", "newer", "continued"].map(|queue| Session::new(&cluster, queue));
    let ids = sessions.each_ref().map(|session| {
        let id = session.submit(&session.task(1));
        suspend_workflow(session, &claim_with_outcomes(session), &json!([item_wait(0)]));
        (0..3).for_each(|number| send_item(session, id, number));
        id
    });

    restart_with(&cluster, node, None);
    cluster.wait_for_newest_level();
    for (session, id) in sessions.iter().zip(ids) {
        // The job still knows the key of signal 2.
        (2..4).for_each(|number| send_item(session, id, number));
    }
    let [older, newer, continued] = &sessions;
    let all = [0, 1, 2, 3].map(|number| json!([format!("item {number}"), number]));

    assert_eq!(read_items(older, json!({})), json!(all));
    assert_eq!(read_items(newer, json!({"receipt": {"read": ["item 0"]}})), json!(all));

    let finish = json!({"outcome": "success", "continue_as": continued.task(1), "receipt": {"read": ["item 0"]}});
    continued.lease_ok(claim_with_outcomes(continued).item("finish", finish));
    send_item(continued, ids[2], 2);
    assert_eq!(read_items(continued, json!({"receipt": {}})), json!(all[1..]));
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
