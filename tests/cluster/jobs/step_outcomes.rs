//! Tests of the routes for step outcomes and streams: versions, waiting reads, final runs and failovers.

use std::thread;

use serde_json::{Value, json};

use crate::harness::{
    Call, Cluster, Grant, SETTLE, Session, eventually, scenarios,
    workflows::{claim_with_outcomes, record},
};

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("expected text: {value}"))
}

/// Lists one field of each entry.
fn column(entries: &Value, field: &str) -> Value {
    entries
        .as_array()
        .unwrap_or_else(|| panic!("expected a list: {entries}"))
        .iter()
        .map(|item| item[field].clone())
        .collect()
}

fn replay_path(grant: &Grant, query: &str) -> String {
    format!("/v1/jobs/{}/replay?lease={}&{query}", grant.job, grant.lease)
}

#[test]
fn promise_13_outcomes_and_streams_survive_a_leader_kill() {
    scenarios(&[("changes", read_changes), ("final", compensate_in_final_run), ("stream", resume_stream)]);
}

fn read_changes(session: &Session) {
    let id = session.submit(&session.task_with(1, json!({"unique": session.task(1)["queue"]})));
    let grant = claim_with_outcomes(session);
    let steps = json!([{"name": "big", "type": "run", "result": "x".repeat(20_000)}, {"name": "a", "type": "signal"}]);
    let page = record(session, &grant, json!({"steps": steps}))["steps"].take();
    assert_eq!(column(&page["steps"], "status"), json!(["success", "waiting"]));
    assert_eq!(page["steps"][0]["result"], Value::Null, "the worker has its own result");
    session.lease_ok(grant.item("suspend", json!({"since": page["version"]})));
    assert_eq!(session.status(id), "blocked");

    let signal = json!({"unique": session.task(1)["queue"], "name": "a", "value": 7});
    let recipient = json!({"id": id, "created": false, "changed": true, "state": "waiting", "stream_after": 0});
    assert_eq!(session.post("/v1/signals", &signal).ok(), recipient);

    let grant = claim_with_outcomes(session);
    let granted = &grant.raw["job"]["steps"];
    assert_eq!(granted["steps"], json!([]));
    let changes = session.get(&replay_path(&grant, &format!("since={}", text(&page["version"])))).ok();
    assert_eq!(column(&changes["steps"], "result"), json!([7]));
    assert_eq!(changes["reset"], Value::Null);

    let whole = session.get(&replay_path(&grant, &format!("after={}", text(&granted["next"])))).ok();
    assert_eq!(column(&whole["steps"], "name"), json!(["big", "a"]));
    assert_eq!(whole["version"], changes["version"]);

    let foreign = session.get(&replay_path(&grant, "since=0-0-1")).ok();
    assert_eq!(column(&foreign["steps"], "name"), json!(["big", "a"]));
    assert_eq!(foreign["reset"], true);
    session.succeed(&grant, json!(1));
}

fn compensate_in_final_run(session: &Session) {
    let id = session.submit(&session.task_with(1, json!({"retries": 0})));
    let grant = claim_with_outcomes(session);
    assert_eq!(grant.raw["job"]["last_attempt"], true);
    record(session, &grant, json!({"running": [{"name": "ship"}], "reached": 0}));
    session.lease_ok(grant.item("finish", json!({"outcome": "failure", "fail_reason": "time", "error": "too slow"})));
    let grant = claim_with_outcomes(session);
    assert_eq!(grant.raw["job"]["final_run"], json!({"reason": "time", "error": "too slow"}));
    session.fail(&grant, "exception");
    assert_eq!(session.job(id)["fail_reason"], "time", "the job fails with the original cause");

    session.verb(id, "retry", json!({}));
    let grant = claim_with_outcomes(session);
    let error =
        json!({"name": "ship", "type": "sleep", "error": "E: no", "error_type": "E", "reason": "r", "data": [1]});
    let stored = record(session, &grant, json!({"steps": [error]}))["steps"]["steps"][0].take();
    assert!(error.as_object().into_iter().flatten().all(|(field, value)| stored[field] == *value), "{stored}");
    session.succeed(&grant, json!(1));
}

fn resume_stream(session: &Session) {
    let id = session.submit(&session.task_with(1, json!({"retries": 1})));
    let grant = session.take();

    let log = json!([{"value": 1, "step": "a"}, {"text": "half"}, {"value": null}]);
    session.lease_ok(grant.item("touch", json!({"log": log, "log_seq": 1})));
    let first = session.get(&format!("/v1/jobs/{id}/stream?limit=1")).ok();
    assert_eq!(first["events"], json!([{"id": 1, "type": "value", "value": 1, "step": "a"}]));

    session.lease_ok(grant.item("touch", json!({"log": log, "log_seq": 1})));
    session.lease_ok(grant.item("finish", json!({"outcome": "failure", "fail_reason": "exception", "delay_ms": 0})));
    session.lease_ok(session.take().item("finish", json!({"outcome": "success", "log": [{"value": 2}]})));
    let rest = session.get(&format!("/v1/jobs/{id}/stream?after={}", first["next"])).ok();
    let events = json!([
        {"id": 3, "type": "value", "value": null},
        {"id": 4, "type": "retry", "attempt": 2},
        {"id": 5, "type": "value", "value": 2},
    ]);
    assert_eq!(rest, json!({"events": events, "next": 5, "done": true, "status": "success", "state": "succeeded"}));

    let browser = Call::get(&format!("/v1/jobs/{id}/stream")).header("accept", "text/event-stream");
    let sent = session.call(browser.header("last-event-id", "4")).text;
    assert!(sent.starts_with("id: 5\nevent: value\ndata: {\"id\":5,"), "{sent}");
    assert!(sent.contains("\n\nevent: done\n"), "{sent}");
}

/// Starts a long poll, makes a change once the node has registered it, and returns the response.
fn poll_during(cluster: &Cluster, path: &str, change: impl FnOnce()) -> Value {
    thread::scope(|scope| {
        let poll =
            scope.spawn(|| cluster.client().call(Call::get(&format!("{path}&wait_ms=60000")).within(SETTLE * 3)).ok());
        let is_waiting =
            || cluster.client().get("/metrics").text.contains("\nraftq_waiting_for_jobs 1\n").then_some(());
        eventually("the request waits", SETTLE, is_waiting);
        change();
        poll.join().expect("the poll succeeds")
    })
}

#[test]
fn wait_for_changes_returns_for_own_job_or_contended_queue() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let grant = claim_with_outcomes(&session);
    let opened = record(&session, &grant, json!({"steps": [{"name": "a", "type": "signal"}]}));
    let follow = |page: &Value| replay_path(&grant, &format!("since={}&yield_to=q", text(&page["version"])));

    let signal = || drop(session.post(&format!("/v1/jobs/{id}/signals"), &json!({"name": "a"})).ok());
    let ended = poll_during(&cluster, &follow(&opened["steps"]), signal);
    assert_eq!(column(&ended["steps"], "status"), json!(["success"]));
    let contended = poll_during(&cluster, &follow(&ended), || assert_eq!(session.submit(&session.task(1)), id + 1));
    assert_eq!(contended["contended"], true);
    assert_eq!(contended["version"], ended["version"]);

    let emit = || drop(session.lease_ok(grant.item("touch", json!({"log": [{"value": "a"}]}))));
    assert_eq!(poll_during(&cluster, &format!("/v1/jobs/{id}/stream?after=0"), emit)["events"][0]["value"], "a");

    let finish = || {
        session.take();
        session.succeed(&grant, json!(1));
    };
    let finished = poll_during(&cluster, &format!("/v1/jobs?ids={id},{}&status=success", id + 1), finish);
    assert_eq!(column(&finished["jobs"], "id"), json!([id]));
}

#[test]
fn read_history_in_pages_describes_the_moment_of_its_first_page() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let grant = claim_with_outcomes(&session);
    let start = record(&session, &grant, json!({"running": []}))["steps"]["version"].take();
    let mut steps: Vec<Value> = (0..1_000).map(|number| json!({"name": number.to_string(), "type": "run"})).collect();
    steps.push(json!({"name": "late", "type": "signal"}));
    steps.push(json!({"name": "parts", "type": "children", "jobs": [session.task(1)]}));
    record(&session, &grant, json!({"steps": steps}));
    session.succeed(&session.take(), json!("part"));

    let since = format!("since={}", text(&start));
    let firsts = [since.as_str(), ""].map(|since| (since, session.get(&replay_path(&grant, since)).ok()));
    session.post(&format!("/v1/jobs/{id}/signals"), &json!({"name": "late"})).ok();
    for (since, first) in firsts {
        assert_eq!(first["version"], Value::Null);
        let last = session.get(&replay_path(&grant, &format!("after={}&{since}", text(&first["next"])))).ok();
        assert_eq!(column(&last["children"], "result"), json!(["part"]), "{last}");
        let has_late_outcome = |step: &Value| step["name"] == "late" && step["status"] != "waiting";
        assert!(!last["steps"].as_array().into_iter().flatten().any(has_late_outcome), "{last}");
        let next = session.get(&replay_path(&grant, &format!("since={}", text(&last["version"])))).ok();
        assert_eq!(column(&next["steps"], "name"), json!(["late"]));
    }
}
