//! Tests of workflows whose code changes: divergence and its repairs, and signals that no stored wait matches.

use serde_json::{Value, json};

use crate::harness::{
    Cluster, Grant, Session, bash,
    views::{assert_view, piped},
    workflows::{claim_with_outcomes, claim_with_undos, granted_steps, record},
};

/// Records these steps, and suspends the job until one of its waits ends.
fn suspend(session: &Session, grant: &Grant, steps: &Value) {
    let since = &grant.raw["job"]["steps"]["version"];
    session.lease_ok(grant.item("suspend", json!({"steps": steps, "since": since, "receipt": {}})));
}

fn diverge(session: &Session, grant: &Grant) {
    let diverged = json!({"steps": ["charge"], "message": "the handler has skipped charge"});
    session.lease_ok(grant.item("suspend", json!({"diverged": diverged, "undos": ["charge"]})));
}

/// Starts a job without retries that has charged, waits for an approval, and was lost while it shipped.
fn start_order(session: &Session) -> Grant {
    session.submit(&session.task_with(1, json!({"retries": 0})));
    let grant = claim_with_undos(session);
    let steps = json!([{"name": "charge", "type": "run"}, {"name": "approval", "type": "signal"}]);
    record(session, &grant, json!({"steps": steps, "running": [{"name": "ship"}]}));
    session.release(&grant);
    claim_with_undos(session)
}

fn signal(session: &Session, name: &str) {
    session.verb(1, "signals", json!({"name": name}));
}

#[test]
fn diverge_is_visible_and_recovers_without_a_retry() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    diverge(&session, &start_order(&session));

    assert_view(&cluster, "why 1", &["diverged from its history at charge", "has skipped charge", "--accept-code"]);
    assert_view(&cluster, "show 1", &["Diverged: the handler has skipped charge"]);
    assert_view(&cluster, "status", &["1 workflow in queue q has diverged", "at charge"]);
    assert_eq!(session.get("/v1/jobs?filter=diverged%3Dtrue&fields=id").ok()["jobs"], json!([{"id": 1}]));

    session.wait_status(1, "queued");
    let grant = claim_with_outcomes(&session);
    assert_eq!(grant.raw["replay"]["started"], json!(["ship"]));
    assert_eq!(granted_steps(&grant, &["optional", "undo"]), json!([[null, null], [null, null]]));
    assert_eq!(session.get("/v1/jobs/1/history").ok()["steps"][0], grant.raw["job"]["steps"]["steps"][0]);

    suspend(&session, &grant, &json!([]));
    assert_eq!(session.get("/v1/jobs/1/steps/summary").ok()["diverged"], Value::Null);
}

#[test]
fn accept_code_frees_only_diverged_jobs_from_their_steps() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let [first, second, healthy] = [(); 3].map(|()| start_order(&session));
    diverge(&session, &second);
    session.verb(2, "retry", json!({}));
    let second = claim_with_undos(&session);
    diverge(&session, &first);
    suspend(&session, &healthy, &json!([]));

    assert!(bash(&cluster, "raftq retry 3 --accept-code").stderr.contains("has not diverged"));
    assert!(piped(&cluster, "retry -q q --accept-code").starts_with("matched\t2\nchanged\t2\n"));
    // The second job was replaying at that moment.
    diverge(&session, &second);

    for _ in 0..2 {
        let grant = claim_with_undos(&session);
        assert_eq!(grant.raw["replay"]["started"], Value::Null);
        assert_eq!(granted_steps(&grant, &["name", "optional"]), json!([["charge", true]]));

        let reopened = record(&session, &grant, json!({"steps": [{"name": "approval", "type": "signal"}]}));
        assert_eq!(reopened["steps"]["steps"][1]["name"], "approval");
        assert_eq!(reopened["steps"]["steps"][1]["optional"], Value::Null);
    }
}

#[test]
fn accept_code_gives_a_renamed_wait_the_signal_of_the_old_one() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let grant = start_order(&session);
    for value in [1, 2] {
        session.verb(1, "signals", json!({"name": "approval", "value": value}));
    }
    diverge(&session, &grant);
    session.verb(1, "retry", json!({"accept_code": true}));

    let renamed = json!({"steps": [{"name": "review", "type": "signal", "signal": "approval"}], "receipt": {}});
    let page = record(&session, &claim_with_undos(&session), renamed)["steps"].take();

    assert_eq!([&page["steps"][1]["name"], &page["steps"][1]["result"]], [&json!("review"), &json!(1)]);
}

#[test]
fn restart_diverged_job_discards_its_steps_and_its_marker() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let grant = start_order(&session);
    record(&session, &grant, json!({"steps": [{"name": "changed(capture)", "type": "run", "result": true}]}));
    diverge(&session, &grant);
    session.wait_status(1, "queued");
    assert!(session.claim_with(json!({"step_outcomes": true})).is_empty(), "an older worker would ignore the marker");

    session.verb(1, "retry", json!({"from_step": "charge"}));

    let grant = claim_with_outcomes(&session);
    assert_eq!(granted_steps(&grant, &["name"]), json!([]));
    assert_eq!(grant.raw["replay"]["started"], Value::Null);
}

#[test]
fn signal_without_wait_wakes_the_job_and_wins_against_later_signals() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));
    suspend(&session, &claim_with_undos(&session), &json!([{"name": "approve", "type": "signal"}]));

    signal(&session, "reject");
    signal(&session, "approve");

    let grant = claim_with_undos(&session);
    assert_eq!(granted_steps(&grant, &["status"]), json!([["waiting"]]));
    let page = record(&session, &grant, json!({"steps": [{"name": "reject", "type": "signal"}], "receipt": {}}));
    let [approve, reject] = [0, 1].map(|at| page["steps"]["steps"][at]["order"].as_u64().expect("the wait has ended"));
    assert!(reject < approve, "{page}");
}

#[test]
fn signal_busy_entity_wakes_it_once_until_its_workers_change() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let queue = session.task(1)["queue"].take();
    let register = |id: &str, instance: &str, queue: &Value| {
        let entry = json!({"instance": instance, "queues": [queue], "ttl_ms": 3_600_000});
        session.put(&format!("/v1/workers/{id}"), &entry).ok();
    };
    let assert_wakes_once = || {
        signal(&session, "deposit");
        assert_eq!(session.status(1), "queued");
        suspend(&session, &claim_with_undos(&session), &json!([]));
        signal(&session, "deposit");
        assert_eq!(session.status(1), "blocked");
    };
    register("old", "1", &queue);
    session.submit(&session.task(1));
    suspend(&session, &claim_with_undos(&session), &json!([{"name": "nap", "type": "sleep", "ms": 3_600_000}]));

    assert_wakes_once();
    register("old", "2", &queue);
    assert_wakes_once();
    register("new", "3", &queue);
    assert_wakes_once();
    // The old worker may have got the last replay.
    session.post("/v1/workers/old/evict", &json!({"force": true})).ok();
    assert_wakes_once();

    register("new", "3", &queue);
    register("unrelated", "4", &json!("other"));
    signal(&session, "deposit");
    assert_eq!(session.status(1), "blocked");
}

#[test]
fn entity_keeps_its_key_against_policies_and_failure_limits() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let send = |options: Value| {
        session
            .post("/v1/signals", &json!({"unique": "account", "name": "deposit", "job": session.task_with(1, options)}))
    };
    send(json!({"on_failure": "bury"})).ok();
    let grant = claim_with_undos(&session);
    record(&session, &grant, json!({"steps": [{"name": "deposit", "type": "signal"}]}));
    session.lease_ok(grant.item("finish", json!({"outcome": "failure", "fail_reason": "bug", "retryable": false})));

    for options in
        [json!({"on_conflict": "replace"}), json!({"on_conflict": "add_if_failed"}), json!({"unique_until": "start"})]
    {
        let signaled = send(options.clone()).text;
        assert!(signaled.contains("would start a second job"), "{signaled}");

        let mut spec = session.task_with(1, options);
        spec["unique"] = json!("account");
        let submitted = session.post("/v1/jobs", &spec).text;
        assert!(submitted.contains("key_of_entity"), "{submitted}");
    }

    piped(&cluster, "queue set q --failed-jobs-max 1");
    for _ in 0..2 {
        session.submit(&session.task_with(1, json!({"retries": 0, "on_failure": "bury"})));
        session.fail(&session.take(), "exception");
    }
    session.wait_status(2, "error");
    assert_eq!(session.status(1), "buried");
}
