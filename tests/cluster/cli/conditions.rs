//! An unknown or unstated condition is never met, and a wait ends once nothing that it needs can run.

use serde_json::json;

use crate::harness::{Cluster, Session, bash, bash_ok, tokens::create_admin_token};

#[track_caller]
fn assert_fails(cluster: &Cluster, line: &str, code: i32, message: &str) {
    let output = bash(cluster, line);
    assert_eq!(output.code, code, "{line}: {}", output.stderr);
    assert!(output.stderr.contains(message), "{line}: {}", output.stderr);
}

#[test]
fn depend_on_job_without_status_requires_success() {
    let cluster = Cluster::of_one();
    bash(&cluster, "raftq submit --on-failure finish --wait -- false");

    assert_fails(&cluster, "raftq submit -d 1 --wait -- true", 1, "dependency");
    bash_ok(&cluster, "raftq submit -d 1:any --wait -- true");
}

#[test]
fn depend_on_other_group_requires_its_outcomes() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g night -d group:night -q idle -- true && raftq cancel 1");

    assert_fails(&cluster, "raftq submit -d group:night -- true", 2, "-d group:night:any");
    assert_eq!(bash_ok(&cluster, "raftq submit -d group:night:any --wait -- true"), "2\n");
}

#[test]
fn unknown_name_fails_before_any_change() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g night -q etl -- true");

    for (line, code, message) in [
        ("submit -g night --new-batch -d group:nihgt:succeeded -- true", 2, "did you mean `night`?"),
        ("wait -g nihgt", 1, "did you mean `night`?"),
        ("wait -q elt", 1, "there is no queue"),
        ("wait -n build", 1, "no job matches"),
        ("pause elt --wait", 1, "there is no queue"),
    ] {
        assert_fails(&cluster, &format!("raftq {line}"), code, message);
    }

    let session = Session::new(&cluster, "etl");
    assert_eq!(session.get("/v1/groups/night").ok()["total"], 1);
    assert!(!bash_ok(&cluster, "raftq queue list").contains("elt"));
}

#[test]
fn depend_on_unknown_group_is_rejected_in_lists_children_and_signals() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let job = |own: &str, awaited: &str| {
        session.task_with(1, json!({"groups": [own], "depends": [[format!("group:{awaited}"), ["success"]]]}))
    };

    let jobs = [job("a", "typo"), job("b", "a"), job("c", "d"), job("d", "d"), job("e", "d")];
    let results = session.post("/v1/jobs", &json!({ "jobs": jobs })).ok()["results"].take();
    assert_eq!([0, 1, 2, 3, 4].map(|at| results[at]["ok"] == true), [false, false, false, true, true], "{results}");

    let finish = json!({"outcome": "success", "jobs": [job("f", "typo")], "atomic_children": true});
    session.assert_lease_error(session.take().item("finish", finish), "invalid");

    let signal = json!({"unique": "key", "name": "go", "job": job("f", "typo")});
    assert!(session.post("/v1/signals", &signal).body.to_string().contains("there is no group"));

    let child = r#"echo '{"sleep": 0, "depends": [["group:typo", []]]}' > $RAFTQ_JOBS_FILE"#;
    let parent = session.submit(&json!({"queue": "default", "shell": child}));
    assert_fails(
        &cluster,
        &format!("raftq wait {parent} && exit 9; raftq show {parent} >&2; exit 1"),
        1,
        "there is no group",
    );
}

#[test]
fn submit_without_jobs_creates_a_batch_but_keeps_an_existing_one() {
    let cluster = Cluster::of_one();
    let submit_nothing = "raftq submit -g parts --commands /dev/null";

    bash_ok(&cluster, &format!("{submit_nothing} && raftq wait -g parts"));
    bash_ok(&cluster, "raftq submit -d group:parts:succeeded --wait -- true");

    bash_ok(&cluster, &format!("raftq submit -g parts -- false && {submit_nothing}"));
    assert_eq!(bash(&cluster, "raftq wait -g parts").code, 1);
}

#[test]
fn wait_with_narrow_token_accepts_an_empty_batch_but_no_unknown_group() {
    let cluster = Cluster::of_one();
    create_admin_token(&cluster, cluster.node(1));
    bash_ok(&cluster, "raftq --token-file ops auth require --same-user");
    bash_ok(&cluster, "raftq --token-file ops token create ann --role submit > ann");
    let login = "export RAFTQ_TOKEN_FILE=ann;";

    bash_ok(&cluster, &format!("{login} raftq submit -g parts --commands /dev/null && raftq wait -g parts"));
    assert_fails(&cluster, &format!("{login} raftq wait -g typo"), 1, "there is no group");
}

#[test]
fn wait_for_finished_job_by_name_reports_its_failure() {
    let cluster = Cluster::of_one();
    bash(&cluster, "raftq submit -n build --on-failure finish --wait -- false");

    assert_eq!(bash(&cluster, "raftq wait -n build").code, 1);
}

#[test]
fn wait_behind_failure_ends_once_the_other_samples_have_finished() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let failed = session.submit(&session.task(1));
    let slow = session.submit(&session.task(1));
    for first in [failed, slow] {
        bash_ok(&cluster, &format!("raftq submit -g align -d {first} -- true"));
    }
    bash_ok(&cluster, "raftq submit -g all -d group:align:succeeded -- true");
    let stuck = || session.get("/v1/jobs?ids=5&status=success,buried").ok()["stuck"][0]["cause"].as_u64();

    session.fail(&session.take(), "error");
    assert_eq!(stuck(), None);

    session.succeed(&session.take(), json!(1));
    for wait in [
        "wait 5",
        "wait 4 5",
        "wait -g all",
        "wait -g align",
        "watch 5",
        "run -d 5 -- true",
        "submit -d 5 --wait -- true",
    ] {
        assert_fails(&cluster, &format!("raftq --timeout 60s {wait}"), 1, "waits for job 1, which has failed");
    }
    assert_eq!(stuck(), Some(failed));

    bash_ok(&cluster, "raftq retry 1");
    session.succeed(&session.take(), json!(1));
    bash_ok(&cluster, "raftq wait 5");
}
