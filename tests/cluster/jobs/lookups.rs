//! Reads whose cost must not depend on a job's arguments or on the size of its group.

use serde_json::{Value, json};

use crate::harness::{
    Cluster, LATEST_RELEASE, Session, bash, bash_ok,
    upgrade::{released_node, upgrade_all},
};

#[test]
fn outcome_has_result_or_error_and_only_on_request() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&vec![session.task_with(1, json!({ "retries": 0 })); 2]);
    session.succeed(&session.take(), json!({ "loss": 0.5 }));
    let failure = json!({ "outcome": "failure", "fail_reason": "error", "error": "line 1\nline 2", "summary": "bad" });
    session.lease_ok(session.take().item("finish", failure));

    let outcome = |id: u64| session.get(&format!("/v1/jobs/{id}?fields=outcome")).ok();
    assert_eq!(outcome(ids[0]), json!({ "outcome": { "result": { "loss": 0.5 }, "error": null, "summary": null } }));
    assert_eq!(outcome(ids[1]), json!({ "outcome": { "result": null, "error": "line 1\nline 2", "summary": "bad" } }));

    let whole = session.job(ids[0]);
    assert_eq!(whole.get("outcome"), None);
    assert_eq!(session.get(&format!("/v1/jobs?ids={}&fields=*", ids[0])).ok()["jobs"], Value::from(vec![whole]));
}

#[test]
fn index_and_key_find_members_in_every_state() {
    let cluster = Cluster::of_one();
    bash_ok(
        &cluster,
        "raftq submit -q none -g other --array 1-40 -- true && raftq submit -q none -g g --array 1-40 -- true",
    );
    bash_ok(&cluster, "for k in a b; do raftq submit -q none -g keyed --key $k -- true; done");
    bash_ok(
        &cluster,
        "raftq cancel -g g --index 16,17 && raftq archive -g g --index 16 && raftq delete -g g --index 18",
    );

    let ids = |selector: &str| bash_ok(&cluster, &format!("raftq list {selector} -o id | xargs"));
    assert_eq!(ids("-g g --index 15-19,40"), "55 57 59 80\n");
    assert_eq!(ids("-g g --index 15-19 --state canceled --archived"), "56 57\n");
    assert_eq!(ids("-g g --index 1-100000:20"), "41 61\n");
    assert_eq!(ids("-g keyed --key b"), "82\n");
}

#[test]
fn index_finds_members_from_before_and_after_upgrade() {
    // Level 15 stores members without labels.
    let Some((cluster, _)) = released_node(LATEST_RELEASE, &["--feature-level-max", "15"]) else { return };
    let submit = || cluster.client().post("/v1/jobs", &json!({ "kind": "x", "groups": ["g"], "index": 7 })).ok();
    submit();
    upgrade_all(&cluster);
    submit();

    assert_eq!(bash_ok(&cluster, "raftq list -g g --index 7 -o id | xargs"), "1 2\n");
}

#[test]
fn results_of_unknown_group_fail() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g sweep --wait -- true");

    let output = bash(&cluster, "raftq results -g swep");

    assert_eq!(output.code, 1);
    assert!(output.stderr.contains("did you mean `sweep`"), "{}", output.stderr);
}

#[test]
fn results_without_selection_fail() {
    let output = bash(&Cluster::of_one(), "raftq results");

    assert_eq!(output.code, 2);
    assert!(output.stderr.contains("`raftq inputs ID` the results of its dependencies"), "{}", output.stderr);
}
