//! Cancel, priority, archive.

use std::{fs, path::Path, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Cluster, Session, eventually, process_table::is_alive, scenarios};

#[test]
fn job_actions_with_and_without_failover_take_effect() {
    scenarios(&[
        ("cancel-queued", cancel_of_queued_job_is_permanent),
        ("cancel-reserved", cancel_of_reserved_op_prevents_start),
        ("cancel-running", cancel_of_running_op_requires_kill),
        ("cancel-finished", cancel_of_finished_or_unknown_job_is_rejected),
        ("priority", priority_change_applies_to_every_queued_op),
        ("archive", archive_requires_finished_job_and_is_idempotent),
    ]);
}

fn cancel_of_queued_job_is_permanent(session: &Session) {
    let id = session.submit(&session.task(5));
    session.verb(id, "cancel", json!({}));
    let job = session.job(id);
    assert_eq!(session.op_statuses(id), vec!["canceled"; 5]);
    assert!(job["started_at"].is_null(), "{job}");
    assert!(job["ended_at"].is_u64(), "{job}");
    assert!(session.claim().is_none());
    assert_eq!(session.job(id)["version"], job["version"]);
}

fn cancel_of_reserved_op_prevents_start(session: &Session) {
    let id = session.submit(&session.task(1));
    let grant = session.claim().expect("the job");
    session.verb(id, "cancel", json!({}));
    assert_eq!(session.status(id), "canceled");
    assert_eq!(session.lease(grant.item("start", json!({})))["ok"], false, "a canceled op was started");
    assert_eq!(session.status(id), "canceled");
}

fn cancel_of_running_op_requires_kill(session: &Session) {
    let id = session.submit(&session.task(3));
    let grant = session.take();
    session.try_verb(id, "cancel", json!({})).assert_error(409, "not_cancelable");
    session.verb(id, "cancel", json!({"after_op": true}));
    session.succeed(&grant, json!("done"));
    assert_eq!(session.op_statuses(id), ["success", "canceled", "canceled"]);

    let id = session.submit(&session.task(1));
    let grant = session.take();
    session.verb(id, "cancel", json!({"kill": true}));
    assert_eq!(session.status(id), "canceling");
    assert_eq!(session.touch(&grant)["cancel"], "term");
    session.verb(id, "cancel", json!({"kill": true}));
    assert_eq!(session.touch(&grant)["cancel"], "kill");
    session.fail(&grant, "killed");
    assert_eq!(session.status(id), "canceled");
}

#[test]
fn cancel_with_kill_terminates_entire_process_tree() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let pids = cluster.directory().join("pids");
    // The tree consists of a shell that ignores SIGTERM, a pipeline, and a child in its own session.
    let script = format!(
        "trap '' TERM; (sleep 300 | cat) & setsid sleep 300 & echo $$ $! $(jobs -p) > {}; wait; sleep 300",
        pids.display()
    );
    let id = session.submit(&json!({"shell": script}));
    let pids = eventually("the command runs", Duration::from_secs(10), || words(&pids));

    session.verb(id, "cancel", json!({"kill": true}));
    session.verb(id, "cancel", json!({"kill": true}));

    session.wait_status(id, "canceled");
    let alive: Vec<_> = pids.iter().filter(|pid| is_alive(pid)).collect();
    assert!(alive.is_empty(), "{alive:?} outlived the cancel");
}

fn cancel_of_finished_or_unknown_job_is_rejected(session: &Session) {
    let id = session.submit(&session.task(1));
    session.succeed(&session.take(), json!(null));
    session.try_verb(id, "cancel", json!({})).assert_error(409, "finished");
    session.verb(id, "archive", json!({}));
    session.try_verb(id, "cancel", json!({})).assert_error(409, "finished");
    session.try_verb(987_654_321, "cancel", json!({})).assert_error(404, "not_found");
}

fn priority_change_applies_to_every_queued_op(session: &Session) {
    let id = session.submit(&session.task(4));
    session.verb(id, "priority", json!({"priority": -10}));
    let job = session.job(id);
    let priorities: Vec<&Value> =
        job["ops"].as_array().expect("the job has a list of ops").iter().map(|op| &op["priority"]).collect();
    assert_eq!(priorities, [&json!(-10); 4]);
    assert_eq!(job["priority"], -10);
}

fn archive_requires_finished_job_and_is_idempotent(session: &Session) {
    let success = session.submit(&session.task(1));
    session.succeed(&session.take(), json!(null));
    let error = session.submit(&session.task_with(1, json!({"on_failure": "error"})));
    session.fail(&session.take(), "exit_nonzero");
    let canceled = session.submit(&session.task(1));
    session.verb(canceled, "cancel", json!({}));
    let running = session.submit(&session.task(1));
    session.take();
    let queued = session.submit(&session.task(1));

    for id in [success, error, canceled] {
        session.verb(id, "archive", json!({}));
        assert_eq!(session.job(id)["archived"], true, "archived jobs stay readable by id");
        let version = session.job(id)["version"].clone();
        let second = session.try_verb(id, "archive", json!({}));
        assert_eq!(session.job(id)["version"], version, "a second archive did something: {second:?}");
    }
    session.try_verb(running, "archive", json!({})).assert_error(409, "not_final");
    session.try_verb(queued, "archive", json!({})).assert_error(409, "not_final");
    session.try_verb(987_654_321, "archive", json!({})).assert_error(404, "not_found");

    let listed = |more: &str| -> Vec<u64> {
        let jobs = session.client.list(&format!("queue={}{more}", session.queue));
        jobs.iter().map(|job| job["id"].as_u64().expect("an id")).collect()
    };
    assert_eq!(listed(""), [running, queued]);
    let with_archived = listed("&archived=true");
    assert!([success, error, canceled].iter().all(|id| with_archived.contains(id)), "{with_archived:?}");
}

/// The core tests check the exact boundary.
#[test]
fn archive_by_age_selects_only_older_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let old = session.submit(&session.task(1));
    session.succeed(&session.take(), json!(null));
    let ended = session.job(old)["ended_at"].as_u64().unwrap();
    // Read the cluster's wall clock from jobs that finish now.
    eventually("a second has passed", Duration::from_secs(10), || {
        let id = session.submit(&session.task(1));
        session.succeed(&session.take(), json!(null));
        (session.job(id)["ended_at"].as_u64()? > ended + 2100).then_some(())
    });
    let young = session.submit(&session.task(1));
    session.succeed(&session.take(), json!(null));
    let running = session.submit(&session.task(1));
    session.take();

    let response = session.post("/v1/archive", &json!({"age_s": 1, "limit": 1000})).ok();
    assert!(response["archived"].as_u64() >= Some(1), "{response}");
    assert_eq!(response["left"], 0, "{response}");
    assert_eq!(session.job(old)["archived"], true);
    assert!(
        session.job(young)["archived"] == false || age_ms(&session, young) >= 1000,
        "archived too early: {response}"
    );

    let response = session.post("/v1/archive", &json!({"age_s": "all"})).ok();
    assert_eq!(response["left"], 0, "{response}");
    assert_eq!(session.job(young)["archived"], true);
    assert_eq!(session.job(running)["archived"], false);
}

/// Returns how long ago a job finished, by the cluster's wall clock. Submits a job to read that clock.
fn age_ms(session: &Session, id: u64) -> u64 {
    let now = session.job(session.submit(&session.task(1)))["received_at"].as_u64().expect("a time");
    now.saturating_sub(session.job(id)["ended_at"].as_u64().expect("a time"))
}

/// Returns the PIDs in a file, or `None` if the file is incomplete.
fn words(path: &Path) -> Option<Vec<String>> {
    let text = fs::read_to_string(path).ok().filter(|text| text.ends_with('\n'))?;
    Some(text.split_whitespace().map(str::to_owned).collect())
}
