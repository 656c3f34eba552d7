//! Tests of the commands for a workflow that continues as another job, or that leaves signals unread.

use serde_json::json;

use crate::harness::{
    Cluster, Session, bash,
    views::{assert_view, piped, piped_with_note},
    workflows::claim_with_outcomes,
};

/// Job 1 emits a value and continues as job 2, which does the same. Job 3 is ready to run.
fn continue_twice(cluster: &Cluster) -> Session<'_> {
    let session = Session::new(cluster, "q");
    session.submit(&session.task_with(1, json!({"unique": "counter", "name": "tally"})));
    for value in ["first", "second"] {
        let grant = claim_with_outcomes(&session);
        session.lease_ok(grant.item("touch", json!({"log": [{"value": value}]})));
        let spec = session.task_with(1, json!({"on_failure": "bury"}));
        session.lease_ok(grant.item("finish", json!({"outcome": "success", "continue_as": spec, "receipt": {}})));
    }
    session
}

#[test]
fn wait_and_watch_continued_job_report_the_last_continuation() {
    let cluster = Cluster::of_one();
    let session = continue_twice(&cluster);
    session.fail(&claim_with_outcomes(&session), "exception");
    session.submit(&session.task(1));
    session.succeed(&session.take(), json!(1));

    for (ids, rows) in [("1", "3\tfailed\t1\n"), ("1 4", "4\tsucceeded\t-\n3\tfailed\t1\n")] {
        let waited = bash(&cluster, &format!("raftq wait {ids}"));
        assert_eq!(waited.code, 1);
        assert_eq!(waited.stdout.as_str(), rows);
        assert!(waited.stderr.contains("job 1 continues as job 3"), "{}", waited.stderr);
    }
    assert_eq!(bash(&cluster, "raftq wait 1-3").code, 1);

    let watched = bash(&cluster, "raftq watch 1");
    let values: Vec<&str> = watched.stdout.lines().filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(watched.code, 1);
    assert_eq!(values, vec!["\"first\"", "\"second\""]);
}

#[test]
fn signal_and_cancel_continued_job_name_the_recipient() {
    let cluster = Cluster::of_one();
    let session = continue_twice(&cluster);
    assert_view(&cluster, "show 1", &["continued", "Continued as", "raftq show 3\n"]);
    assert_view(&cluster, "why 1", &["continued as job 2"]);
    assert!(piped(&cluster, "show 1").contains("continued_as\t2\n"));
    assert!(piped(&cluster, "why 1").contains("continued as job 2"));
    assert!(piped(&cluster, "cancel 1 --dry-run").contains("would_change\t1\n"));
    assert!(bash(&cluster, "raftq results -q q").stderr.contains("no result for 1 of 1 job"));

    assert_view(&cluster, "signal 1 add", &["Sent signal add to job 3 (waiting)."]);
    session.fail(&claim_with_outcomes(&session), "exception");
    assert_eq!(piped_with_note(&cluster, "signal 1 add", "job 3 has failed"), "3\tfailed\n");
    assert_eq!(piped_with_note(&cluster, "signal --unique counter add", "job 3 has failed"), "3\n");
    assert_view(&cluster, "show 3", &["Unread: 3 signals add."]);

    assert_eq!(piped_with_note(&cluster, "cancel 1", "job 1 has continued as job 3"), "1\tcanceled\n");
    assert_view(&cluster, "show 3", &["Never read: 3 signals add."]);
    assert!(piped(&cluster, "show 3").contains("stored_signal\tadd: 3\n"));
}

#[test]
fn rerun_continued_workflow_by_any_name_starts_once_from_its_first_job() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.submit(&json!({"queue": "q", "kind": "task", "args": "first page", "groups": ["import"]}));
    let continuation = json!({"queue": "q", "kind": "task", "args": "last page"});

    for selection in ["-g import", "-q q --state succeeded", "6"] {
        let finish = json!({"outcome": "success", "continue_as": continuation, "receipt": {}});
        session.lease_ok(claim_with_outcomes(&session).item("finish", finish));
        session.succeed(&claim_with_outcomes(&session), json!(1));

        let copies = piped(&cluster, &format!("rerun {selection}"));

        assert_eq!(copies.lines().count(), 1, "{selection}");
        assert!(piped(&cluster, &format!("show --json {}", copies.trim())).contains("first page"), "{selection}");
    }
}

#[test]
fn change_first_job_of_chain_changes_the_last() {
    let cluster = Cluster::of_one();
    let session = continue_twice(&cluster);
    let note = "job 1 has continued as job 3";

    assert_eq!(piped_with_note(&cluster, "hold 1", note), "1\ton_hold\n");
    assert_eq!(piped_with_note(&cluster, "unhold 1", note), "1\twaiting\n");
    assert_eq!(piped(&cluster, "edit --name tally --priority high"), "3\twaiting\n");
    piped_with_note(&cluster, "edit 1 --set comment=edited", note);
    assert_eq!(session.job(3)["comment"], "edited");

    session.fail(&claim_with_outcomes(&session), "exception");
    assert!(piped(&cluster, "retry -q q --state succeeded").contains("changed\t0\n"));
    assert!(piped(&cluster, "retry 1 2 --dry-run").contains("would_change\t1\n"));
    assert_eq!(piped_with_note(&cluster, "retry 1", note), "1\twaiting\n");
}

#[test]
fn delete_first_job_of_chain_reports_that_the_workflow_goes_on() {
    let cluster = Cluster::of_one();
    let session = continue_twice(&cluster);

    piped_with_note(&cluster, "delete -q q --state succeeded --dry-run", "leaves 1 workflow going on");
    assert!(!piped(&cluster, "delete -q q --dry-run --json").contains("continued_workflows"));
    piped_with_note(&cluster, "delete 1", "the workflow of job 1 goes on as job 3");
    assert_eq!(session.status(3), "queued");

    piped_with_note(&cluster, "cancel 1", "job 1 has continued as job 3");
    assert_eq!(session.status(3), "canceled");
}

#[test]
fn read_chain_without_its_middle_reaches_the_last_job_and_reports_the_gap() {
    let cluster = Cluster::of_one();
    let session = continue_twice(&cluster);
    session.succeed(&claim_with_outcomes(&session), json!("total"));
    piped(&cluster, "delete 2");

    assert_eq!(piped(&cluster, "result 1"), "\"total\"\n");
    assert_eq!(piped_with_note(&cluster, "wait 1", "continues as job 3"), "3\tsucceeded\t-\n");
    piped_with_note(&cluster, "watch 1", "job 2 was deleted");

    let page = session.get("/v1/jobs/1/stream").ok();
    assert_eq!(page["events"][0]["value"], "first");
    assert_eq!(page["events"][1]["type"], "gap");
    assert_eq!(page["successor"], 3);
}
