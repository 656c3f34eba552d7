//! Tests of the commands with which an operator repairs, cancels and deletes workflows.

use serde_json::{Value, json};

use crate::harness::{
    Call, Cluster, Grant, LATEST_RELEASE, Session, bash,
    upgrade::{released_node, upgrade_all},
    views::{assert_view, piped, piped_with_note},
    workflows::{claim_with_outcomes, suspend_workflow},
};

/// Starts an order that has been charged.
fn start_order(session: &Session) -> Grant {
    session
        .submit(&session.task_with(1, json!({"retries": 1, "on_failure": "bury", "backoff": {"base_ms": 3_600_000}})));
    let order = claim_with_outcomes(session);
    let charge = json!({"steps": [{"name": "charge", "type": "run"}], "receipt": {}});
    session.lease_ok(order.item("record", charge));
    order
}

/// Runs an order whose child fails, so that the order refunds and fails too.
fn refund_order(session: &Session) {
    let order = start_order(session);
    let pack = json!({"name": "pack", "type": "children", "jobs": [session.task(1)]});
    session.lease_ok(order.item("record", json!({"steps": [pack], "receipt": {}})));
    let failure = json!({"outcome": "failure", "fail_reason": "exception", "retryable": false,
                         "error": "a frame\n".repeat(50), "summary": "out of boxes"});
    session.lease_ok(session.take().item("finish", failure));
    session.lease_ok(order.item("record", json!({"steps": [{"name": "refund", "type": "run"}], "receipt": {}})));
    fail_permanently(session, &order);
}

fn fail_permanently(session: &Session, order: &Grant) {
    let failure = json!({"outcome": "failure", "fail_reason": "step_failed", "retryable": false, "receipt": {}});
    session.lease_ok(order.item("finish", failure));
}

#[test]
fn retry_by_selection_skips_child_whose_parent_received_its_failure() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    refund_order(&session);

    let failures = session.get("/v1/failures").ok();
    let examples: Vec<&Value> =
        failures["groups"].as_array().into_iter().flatten().map(|group| &group["example"]).collect();
    assert_eq!(examples, [1]);
    assert_view(&cluster, "why 2", &["job 1 has received this failure"]);
    assert_view(&cluster, "show 2", &["then raftq show 1\n"]);

    piped_with_note(&cluster, "retry --state failed", "skipped 1 child job whose failure");
    assert_eq!([1, 2].map(|id| session.status(id)), ["queued", "error"]);
    assert_eq!(piped(&cluster, "retry 2"), "2\twaiting\n");
}

#[test]
fn edit_arguments_of_workflow_requires_choosing_its_restart() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    refund_order(&session);
    let arguments = || session.get("/v1/jobs/1").ok()["ops"][0]["args"].clone();
    let original = arguments();

    for (flags, cause) in [("1", "--from STEP"), ("-q q", "--from STEP"), ("1 --from chrage", "no step 'chrage'")] {
        let rejected = bash(&cluster, &format!("raftq edit {flags} --args 7 2>&1"));
        assert!(rejected.code != 0 && rejected.stdout.contains(cause), "{flags}: {}", rejected.stdout);
        assert_eq!(arguments(), original, "{flags}");
    }

    piped(&cluster, "edit 1 --retries 2");
    piped(&cluster, "edit 1 --args 7 --keep-steps");
    assert_eq!((arguments(), session.status(1)), (json!(7), "buried".into()));

    piped(&cluster, "edit 1 --args 8 --from charge");
    assert_eq!((arguments(), session.status(1)), (json!(8), "queued".into()));
    assert_eq!(session.get("/v1/jobs/1/steps").ok()["steps"][0]["status"], "reopened");

    let queued = bash(&cluster, "raftq edit 1 --args 9 --from charge 2>&1");
    assert!(queued.stdout.contains("on hold first"), "{}", queued.stdout);
    assert_eq!(arguments(), 8);
}

#[test]
fn inspect_refunded_order_offers_every_step_with_what_it_discards() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    refund_order(&session);

    let offers = "raftq retry 1 --from charge charge, pack, refund\n\
                  raftq retry 1 --from pack pack, refund\n\
                  raftq retry 1 --from refund refund\n";
    assert_view(&cluster, "show 1", &["then raftq retry 1 --from STEP\n", offers, "out of boxes"]);
    assert_view(&cluster, "why 1", &["--from STEP", "charge, pack, refund\n"]);
    piped_with_note(&cluster, "retry 1 --from pack --dry-run", "and runs no undos: pack, refund\n");
    assert_eq!(session.status(1), "buried");

    assert!(piped(&cluster, "why 1").contains("only replays the stored failure of step pack"));
    for command in ["show 1", "failures", "retry --failed --dry-run"] {
        let stdout = piped_with_note(&cluster, command, "only replays the stored failure of step pack");
        assert!(!stdout.contains("--from"), "{command}: {stdout}");
    }
}

#[test]
fn retry_from_step_by_selection_restarts_only_failed_workflows() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    (0..3).for_each(|_| refund_order(&session));
    piped(&cluster, "hold 5");
    let retrying = start_order(&session);
    session.lease_ok(retrying.item("finish", json!({"outcome": "failure", "fail_reason": "exception"})));

    assert!(
        piped_with_note(&cluster, "retry -q q --from charge --dry-run", "any refunds").contains("would_change\t2\n")
    );
    assert!(
        piped_with_note(&cluster, "retry -q q --from chrage --dry-run", "named 'chrage'").contains("would_change\t0\n")
    );
    let misspelled = bash(&cluster, "raftq retry 1 3 --from chrage");
    assert_eq!(misspelled.code, 1);
    assert_eq!(misspelled.stderr.matches("no step 'chrage'").count(), 2);
    assert_eq!(bash(&cluster, "raftq retry --from charge").code, 2);

    assert!(piped_with_note(&cluster, "retry -q q --from charge", "skipped 1 job on hold").contains("\nchanged\t2\n"));
    let charges = [1, 3, 5, retrying.job]
        .map(|id| session.get(&format!("/v1/jobs/{id}/steps")).ok()["steps"][0]["status"].take());
    assert_eq!(charges, ["reopened", "reopened", "success", "success"]);
}

#[test]
fn repeat_bulk_restart_with_same_key_restarts_nothing_twice() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    refund_order(&session);
    let request = json!({"do": "retry", "from_step": "charge", "select": {"queue": "q"}});
    let restart = Call::post("/v1/jobs/bulk", &request).header("idempotency-key", "repair/1");
    let send = || cluster.client().once(&cluster.node(1).api, &restart).expect("the node responds").ok();

    let first = send();
    assert_eq!(first["changed"], 1);
    fail_permanently(&session, &claim_with_outcomes(&session));

    assert_eq!(send(), first);
    assert_eq!(session.status(1), "buried");
}

#[test]
fn cancel_stored_workflow_that_compensates_explains_each_stage() {
    let Some((cluster, _)) = released_node(LATEST_RELEASE, &[]) else { return };
    let session = Session::new(&cluster, "q");
    let order = start_order(&session);
    session.lease_ok(order.item("record", json!({"compensate_on_cancel": true, "receipt": {}})));
    upgrade_all(&cluster);

    assert!(piped(&cluster, "cancel 1 --dry-run").contains("would_change\t1\n"));
    assert_eq!(piped_with_note(&cluster, "cancel 1", "finishes its running steps first"), "1\trunning\n");
    piped_with_note(&cluster, "cancel 1", "already being canceled");
    assert_view(&cluster, "why 1", &["once its running steps have finished"]);

    session.lease_ok(order.item("suspend", json!({"resume": true, "receipt": {}})));
    let final_run = claim_with_outcomes(&session);
    let steps = json!([
        {"name": "ship", "type": "run", "error": "canceled", "reason": "canceled"},
        {"name": "refund", "type": "run", "error": "the bank is closed"},
    ]);
    session.lease_ok(final_run.item("record", json!({"steps": steps, "receipt": {"canceled": true}})));
    let failure = json!({"outcome": "failure", "fail_reason": "step_failed", "retryable": false,
                         "failed_steps": ["refund"], "receipt": {"canceled": true}});
    session.lease_ok(final_run.item("finish", failure));

    assert_view(&cluster, "why 1", &["undoing the job's steps has failed", "continue the undos with `raftq retry 1`"]);
    assert_view(&cluster, "show 1", &["An undo has failed"]);

    assert!(piped(&cluster, "cancel 1 --dry-run").contains("would_change\t0\n"));
    for command in ["cancel 1", "cancel --kill 1"] {
        piped_with_note(&cluster, command, "give up with `raftq cancel --force 1`");
        assert_eq!(session.status(1), "buried", "{command}");
    }
    assert_eq!(piped(&cluster, "cancel --force 1"), "1\tcanceled\n");
}

#[test]
fn explain_waiting_workflow_lists_unread_signals_and_open_waits() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let approval = json!([{"name": "approval", "type": "signal"}]);
    session.submit(&session.task(1));
    suspend_workflow(&session, &claim_with_outcomes(&session), &approval);
    piped(&cluster, "signal 1 aproval");
    assert_view(&cluster, "why 1", &["unread signals: aproval (1)"]);
    piped(&cluster, "hold 1");

    let order = start_order(&session);
    session.lease_ok(order.item("record", json!({"steps": approval, "receipt": {}})));
    let failure = json!({"outcome": "failure", "fail_reason": "exception", "receipt": {"retrying": ["ship"]}});
    session.lease_ok(order.item("finish", failure));
    assert_view(&cluster, "why 2", &["resumes sooner if one of its waits ends: approval"]);
}
