//! Dependencies between jobs.

use serde_json::{Value, json};

use crate::harness::{Session, scenarios};

#[test]
fn dependencies_with_and_without_failover_are_enforced() {
    scenarios(&[
        ("blocked", get_of_blocked_job_lists_pending_dependencies),
        ("relative", submit_with_relative_dependencies_stores_job_ids),
        ("outcomes", finish_of_dependency_decides_dependent_status),
        ("named", submit_with_named_dependencies_rejects_only_cycles),
    ]);
}

fn get_of_blocked_job_lists_pending_dependencies(session: &Session) {
    let x = session.submit(&session.task(1));
    let y = session.submit(&session.task(1));
    let id = session.submit(&depending(session, json!([[x, []], [y, []]])));

    let job = session.job(id);
    assert_eq!(job["status"], "blocked");
    assert_eq!(blocked_by(&job), vec![x, y]);
    let version = job["version"].clone();

    finish(session, x);
    assert_eq!(blocked_by(&session.job(id)), [y]);

    finish(session, y);
    let job = session.job(id);
    assert_eq!(job["status"], "queued");
    assert!(job["version"].as_u64() > version.as_u64());
    assert_eq!(session.take().job, id);
}

fn submit_with_relative_dependencies_stores_job_ids(session: &Session) {
    session.submit_all(&[depending(session, json!([[-1, []]]))])[0]["error"]["code"]
        .as_str()
        .filter(|code| *code == "invalid")
        .expect("a first job has nothing before it");
    let ids = session.submit_each(&[
        session.task(1),
        depending(session, json!([[-1, []]])),
        depending(session, json!([[-2, ["success"]]])),
        session.task(1),
        depending(session, json!([[-2, ["success"]]])),
    ]);
    let waits: Vec<Vec<u64>> = ids.iter().map(|id| blocked_by(&session.job(*id))).collect();
    assert_eq!(waits, [vec![], vec![ids[0]], vec![ids[0]], vec![], vec![ids[2]]]);
}

fn finish_of_dependency_decides_dependent_status(session: &Session) {
    // If a dependency is canceled and that status is not accepted, the dependent job is canceled.
    let x = session.submit(&session.task(1));
    let id = session.submit(&depending(session, json!([[x, ["success"]]])));
    session.verb(x, "cancel", json!({}));
    assert_eq!(session.status(id), "canceled");

    // If a dependency must succeed but fails, the dependent job fails with an error that identifies the dependency.
    let x = session.submit(&session.task_with(1, json!({"on_failure": "error"})));
    let id = session.submit(&depending(session, json!([[x, ["success"]]])));
    session.fail(&session.take(), "exit_nonzero");
    let job = session.job(id);
    assert!(matches!(job["status"].as_str(), Some("error" | "buried")), "{job}");
    let op = job["ops"][0].to_string();
    assert!(op.contains("dependency"), "{op} does not name {x}");
    assert!(op.contains(&x.to_string()), "{op} does not name {x}");

    // An archived job still satisfies a dependency on its success.
    let x = session.submit(&session.task(1));
    finish(session, x);
    session.verb(x, "archive", json!({}));
    let id = session.submit(&depending(session, json!([[x, ["success"]]])));
    assert_eq!(session.take().job, id);
}

fn submit_with_named_dependencies_rejects_only_cycles(session: &Session) {
    let member = |name: &str, on: &str| {
        session.task_with(1, json!({"as": name, "ops": [{"kind": "task", "depends": [[format!("@{on}"), []]]}]}))
    };
    let circle = [member("a", "b"), member("b", "c"), member("c", "a")];
    for result in session.submit_all(&circle) {
        let error = &result["error"];
        assert_eq!(error["code"], "invalid", "{result}");
        assert!(
            ["a", "b", "c"].iter().all(|name| error.to_string().contains(name)),
            "the circle is not named: {error}"
        );
    }
    let ids = session.submit_each(&[member("late", "early"), session.task_with(1, json!({"as": "early"}))]);
    assert_eq!(blocked_by(&session.job(ids[0])), [ids[1]]);
}

fn depending(session: &Session, depends: Value) -> Value {
    session.task_with(1, json!({"ops": [{"kind": "task", "depends": depends}]}))
}

#[track_caller]
fn finish(session: &Session, id: u64) {
    let grant = session.take();
    assert_eq!(grant.job, id);
    session.succeed(&grant, json!(null));
}

/// Returns the IDs of the jobs that block `job`.
fn blocked_by(job: &Value) -> Vec<u64> {
    let list = job["blocked_by"].as_array().cloned().unwrap_or_default();
    list.iter().map(|on| on["id"].as_u64().expect("an id")).collect()
}
