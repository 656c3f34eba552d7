//! Tests of when the cluster undoes a workflow's steps, and of everything that must not discard a pending undo.

use serde_json::{Value, json};

use crate::harness::{
    Cluster, Grant, LATEST_RELEASE, Session, bash,
    upgrade::{released_node, upgrade_all},
    views::{assert_view, piped, piped_with_note},
    workflows::{claim_with_outcomes, claim_with_undos, granted_steps, record},
};

/// Starts an order that has reserved and charged, each with an undo.
fn start_order(session: &Session, options: Value) -> Grant {
    session.submit(&session.task_with(1, options));
    let order = claim_with_undos(session);
    for name in ["reserve", "charge"] {
        record(session, &order, json!({"undos": [name]}));
        record(session, &order, json!({"steps": [{"name": name, "type": "run"}], "undos": [name]}));
    }
    order
}

fn fail(session: &Session, grant: &Grant, step_failed: bool) {
    let failure = json!({"outcome": "failure", "fail_reason": "step_failed", "error": "no boxes", "retryable": false,
                         "raised_by_handler": true, "step_failed": step_failed});
    session.lease_ok(grant.item("finish", failure));
}

fn undo(session: &Session, grant: &Grant, name: &str) {
    record(session, grant, json!({"steps": [{"name": format!("undo({name})"), "type": "run"}]}));
}

fn undo_all(session: &Session, names: &[&str]) {
    let grant = claim_with_undos(session);
    assert_eq!(grant.raw["replay"]["undoing"], true);
    assert_eq!(grant.raw["job"]["final_run"], Value::Null);
    for name in names {
        undo(session, &grant, name);
    }
    session.succeed(&grant, Value::Null);
}

#[test]
fn cancel_workflow_stops_its_children_and_then_undoes_all_started_steps() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let order = start_order(&session, json!({}));
    let pack = json!({"name": "pack", "type": "children", "jobs": [session.task(1)]});
    let waits = json!({"steps": [pack, {"name": "approval", "type": "signal"}], "undos": ["pack", "label"]});
    let version = record(&session, &order, waits)["steps"]["version"].take();
    session.lease_ok(order.item("suspend", json!({"since": version})));
    let child = claim_with_outcomes(&session);

    piped_with_note(&cluster, "cancel 1", "undoes its steps before it finishes");
    assert_view(&cluster, "why 1", &["once its children have ended"]);
    assert_eq!(session.verb(1, "cancel", json!({"kill": true}))["changed"], false);
    session.fail(&child, "exception");
    assert!(session.claim_with(json!({"step_outcomes": true})).is_empty(), "an older worker would skip the undos");

    let grant = claim_with_undos(&session);
    let expected = json!([
        ["reserve", "success", "pending"],
        ["charge", "success", "pending"],
        ["pack", "started", "pending"],
        ["label", "started", "pending"],
    ]);
    assert_eq!(granted_steps(&grant, &["name", "status", "undo"]), expected);
    session.assert_lease_error(grant.item("finish", json!({"outcome": "success"})), "conflict");
    session.release(&grant);

    undo_all(&session, &["label", "pack", "charge", "reserve"]);
    assert_eq!(session.status(1), "canceled");
}

#[test]
fn suspend_canceled_workflow_declares_no_undo_for_children_that_never_start() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let order = start_order(&session, json!({}));

    session.verb(1, "cancel", json!({"kill": true}));
    let pack = json!({"name": "pack", "type": "children", "jobs": [session.task(1)]});
    session.lease_ok(order.item("suspend", json!({"steps": [pack], "undos": ["pack"]})));

    assert_eq!(granted_steps(&claim_with_undos(&session), &["name"]), json!([["reserve"], ["charge"]]));
}

#[test]
fn kill_workflow_that_returns_anyway_undoes_its_steps() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let order = start_order(&session, json!({}));

    session.verb(1, "cancel", json!({"kill": true}));
    session.succeed(&order, json!(1));

    undo_all(&session, &["charge", "reserve"]);
    assert_eq!(session.status(1), "canceled");
}

#[test]
fn fail_step_undoes_and_allows_only_a_restart_before_the_undone_steps() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let options = json!({"on_failure": "bury", "unique": "order", "on_conflict": "retry_failed"});
    fail(&session, &start_order(&session, options.clone()), true);

    undo_all(&session, &["charge", "reserve"]);
    let job = session.job(1);
    assert_eq!([&job["state"], &job["fail_reason"], &job["error_line"]], ["failed", "step_failed", "no boxes"]);
    assert_view(&cluster, "why 1", &["raftq rerun 1", "at or before reserve"]);
    assert_view(&cluster, "show 1", &["charge run undone"]);

    for command in ["raftq retry 1", "raftq retry --failed", "raftq retry 1 --from charge"] {
        let refused = bash(&cluster, command);
        assert!(refused.stderr.contains("step 'reserve' was undone"), "{command}: {}", refused.stderr);
    }
    session.submit_all(&[session.task_with(1, options)]);
    assert_eq!(session.status(1), "buried");

    session.verb(1, "retry", json!({"from_step": "reserve"}));
    assert_eq!(granted_steps(&claim_with_outcomes(&session), &["name"]), json!([]));
}

#[test]
fn fail_in_handler_keeps_the_undos_until_a_cancel_or_force() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    piped(&cluster, "queue set q --failed-jobs-max 1");
    for _ in 0..2 {
        fail(&session, &start_order(&session, json!({"on_failure": "error"})), false);
    }
    for _ in 0..2 {
        session.submit(&session.task_with(1, json!({"retries": 0, "on_failure": "bury"})));
        session.fail(&session.take(), "exception");
    }
    session.wait_status(3, "error");

    assert_eq!([1, 2].map(|id| session.status(id)), ["buried", "buried"]);
    assert_eq!(session.get("/v1/jobs?filter=pending_undos%3D2&fields=id").ok()["jobs"], json!([{"id": 1}, {"id": 2}]));
    assert_view(&cluster, "why 1", &["undo its steps with `raftq cancel 1`"]);
    for command in ["raftq delete 1", "raftq delete --filter 'id <= 2'"] {
        let refused = bash(&cluster, command);
        assert!(refused.code == 1 && refused.stderr.contains("pending undos"), "{command}: {}", refused.stderr);
    }
    assert_eq!(piped(&cluster, "delete 2 --force"), "2\tdeleted\n");

    session.verb(1, "cancel", json!({}));
    undo_all(&session, &["charge", "reserve"]);
    assert_eq!(session.status(1), "canceled");
}

#[test]
fn fail_undo_keeps_the_job_visibly_failed_until_a_retry_continues() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    fail(&session, &start_order(&session, json!({"on_failure": "error"})), true);
    let grant = claim_with_undos(&session);
    undo(&session, &grant, "charge");
    fail(&session, &grant, true);

    assert_eq!(session.get("/v1/health").ok()["problems"][0]["code"], "undo_failed");
    assert_view(&cluster, "why 1", &["undoing the job's steps has failed", "continue the undos"]);
    piped_with_note(&cluster, "cancel 1", "give up with `raftq cancel --force 1`");
    assert_eq!(session.status(1), "buried");

    session.verb(1, "retry", json!({}));
    undo_all(&session, &["reserve"]);
    assert_eq!(session.status(1), "error");
}

#[test]
fn restart_from_step_with_pending_undo_needs_a_cancel_first() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    fail(&session, &start_order(&session, json!({})), false);

    let refused = bash(&cluster, "raftq retry 1 --from charge");
    assert!(refused.stderr.contains("step 'charge' has a pending undo"), "{}", refused.stderr);

    session.verb(1, "cancel", json!({}));
    undo_all(&session, &["charge", "reserve"]);
    session.verb(1, "retry", json!({"from_step": "reserve"}));
    assert_eq!(granted_steps(&claim_with_undos(&session), &["name"]), json!([]));
}

#[test]
fn retry_by_selection_skips_child_with_pending_undo_after_its_parent_has_refunded() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let order = start_order(&session, json!({}));
    record(&session, &order, json!({"steps": [{"name": "ship", "type": "children", "jobs": [session.task(1)]}]}));
    let child = claim_with_undos(&session);
    record(&session, &child, json!({"undos": ["label"]}));
    fail(&session, &child, false);
    fail(&session, &order, true);
    undo_all(&session, &["charge", "reserve"]);

    piped_with_note(&cluster, "retry --state failed --filter 'id = 2'", "skipped 1 child job whose failure");
    assert_eq!(session.status(2), "buried");
    assert_eq!(session.get("/v1/failures?filter=id%3D2").ok()["groups"][0]["example"], 2);
    assert_view(&cluster, "why 2", &["job 1 has received this failure", "raftq cancel 2"]);
}

#[test]
fn retry_child_after_its_parent_has_refunded_is_rejected() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let children = |name: &str| json!({"steps": [{"name": name, "type": "children", "jobs": [session.task(1)]}]});
    let order = start_order(&session, json!({}));
    record(&session, &order, children("ship"));
    let shipment = claim_with_undos(&session);
    record(&session, &shipment, children("label"));
    fail(&session, &claim_with_undos(&session), false);
    fail(&session, &shipment, true);
    record(&session, &order, children("gift"));
    fail(&session, &order, true);
    session.wait_status(4, "canceled");

    let assert_rejected = || {
        for command in ["raftq retry 2", "raftq retry 3", "raftq retry 4", "raftq retry 2 --from label"] {
            let refused = bash(&cluster, command);
            assert!(refused.stderr.contains("a part of workflow 1"), "{command}: {}", refused.stderr);
        }
    };
    assert_rejected();
    undo_all(&session, &["charge", "reserve"]);
    assert_rejected();

    assert_eq!(session.verb(1, "retry", json!({"from_step": "reserve"}))["changed"], true);
}

#[test]
fn retry_parent_starts_an_undone_child_over() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let pack = |digest: &str| json!({"steps": [{"name": "pack", "type": "children", "jobs": [session.task(1)], "digest": digest}]});
    session.submit(&session.task(1));
    let parent = claim_with_undos(&session);
    record(&session, &parent, pack("a"));
    let child = claim_with_undos(&session);
    record(&session, &child, json!({"undos": ["box"]}));
    fail(&session, &child, true);
    undo_all(&session, &["box"]);
    let failure = json!({"outcome": "failure", "fail_reason": "x", "retryable": false, "failed_steps": ["pack"]});
    session.lease_ok(parent.item("finish", failure));

    session.verb(1, "retry", json!({}));
    let parent = claim_with_undos(&session);
    session.assert_lease_error(parent.item("record", pack("b")), "conflict");
    record(&session, &parent, pack("a"));

    assert_eq!(claim_with_undos(&session).job, 3);
}

#[test]
fn cancel_stored_job_that_compensates_suits_whichever_worker_claims_it() {
    let Some((cluster, _)) = released_node(LATEST_RELEASE, &[]) else { return };
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));
    let steps = json!([{"name": "charge", "type": "run"}, {"name": "approval", "type": "signal"}]);
    session
        .lease_ok(claim_with_outcomes(&session).item("suspend", json!({"steps": steps, "compensate_on_cancel": true})));
    upgrade_all(&cluster);
    assert_eq!(bash(&cluster, "raftq delete 1").code, 1);
    piped_with_note(&cluster, "cancel 1", "raftq cancel --force 1");
    assert_view(&cluster, "why 1", &["undoes its steps before it ends"]);

    let new = claim_with_undos(&session);
    assert_eq!(new.raw["replay"]["undoing"], true);
    assert_eq!(granted_steps(&new, &["name", "undo"]), json!([["charge", "unknown"]]));
    session.release(&new);

    let old = claim_with_outcomes(&session);
    assert_eq!(old.raw["job"]["final_run"]["reason"], "canceled");
    let canceled = json!({"name": "approval", "type": "signal", "error": "canceled", "reason": "canceled"});
    record(&session, &old, json!({"steps": [canceled], "receipt": {"canceled": true}}));
    session.release(&old);

    let new = claim_with_undos(&session);
    assert_eq!(new.raw["replay"]["undoing"], Value::Null, "the handler's own compensation is open");
    let failure = json!({"outcome": "failure", "fail_reason": "step_failed", "retryable": false,
                         "raised_by_handler": true, "step_failed": true, "undos": ["charge"]});
    session.lease_ok(new.item("finish", failure));
    undo_all(&session, &["charge"]);
    assert_eq!(session.status(1), "canceled");
}
