//! Tests of resubmitted command lists, and of jobs that depend on a group.

use std::fs;

use serde_json::json;

use crate::harness::{Cluster, Process, scenario};

#[test]
fn resubmit_list_runs_only_unsuccessful_jobs() {
    let cluster = Cluster::of_one();
    let file = |name: &str| cluster.directory().join(name);
    fs::write(file("list"), "echo one >> ran\ntest -e mended && echo two >> ran\n").unwrap();
    let submit = || Process::output(&cluster, &["submit", "--once", "--commands", "list", "--wait"]).0;
    let ran = || fs::read_to_string(file("ran")).unwrap();

    assert_ne!(submit(), Some(0), "the second command fails");
    assert_eq!(ran(), "one\n");

    fs::write(file("mended"), "").unwrap();
    assert_eq!(submit(), Some(0));
    assert_eq!(ran(), "one\ntwo\n");

    assert_eq!(Process::output(&cluster, &["archive", "--state", "succeeded"]).0, Some(0));
    assert_eq!(submit(), Some(0));
    assert_eq!(ran(), "one\ntwo\n", "nothing ran again");

    let alone = ["submit", "--once", "--shell", "echo one >> ran"];
    assert_eq!(Process::output(&cluster, &alone).1, "1\n", "the same command alone is the same job");
}

#[test]
fn job_waits_for_the_earlier_jobs_of_a_group() {
    scenario(|session| {
        let group = format!("night-{}", session.queue);
        let members = session.submit_each(&vec![session.task_with(1, json!({"groups": [group]})); 3]);
        let waits = ["submit", "-q", &session.queue, "-d", &format!("group:{group}:any"), "--kind", "task"];
        let id: u64 = Process::output(session.cluster, &waits).1.trim().parse().unwrap();
        let later = session.submit(&session.task_with(1, json!({"groups": [group]})));

        let job = session.job(id);
        assert_eq!(job["held_by"], json!([format!("waiting for group {group}")]), "{job}");

        session.succeed(&session.take(), json!(1));
        session.verb(members[1], "cancel", json!({}));
        assert_eq!(session.status(id), "blocked");

        session.succeed(&session.take(), json!(1));
        assert_eq!(session.status(id), "queued");
        assert_eq!(session.status(later), "queued");

        let accepting = |status: &str| session.task_with(1, json!({"depends": [[format!("group:{group}"), [status]]]}));
        assert_eq!(session.status(session.submit(&accepting("success"))), "blocked");
        session.post("/v1/jobs", &accepting("running")).assert_error(400, "invalid");
    });
}
