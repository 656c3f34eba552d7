//! Tests of the views that the CLI prints on a terminal, and of their piped counterparts.

use serde_json::{Value, json};

use crate::harness::{
    Cluster, Session, bash,
    views::{assert_view, on_terminal, piped, piped_with_note},
};

/// Starts a cluster with the group `night`, in which job 1 failed, job 2 waits for job 1, job 3 waits for job 2, job 4
/// succeeded, and job 5 is on hold. Jobs 6 and 7 are in no group, and failed with another error.
fn start_cluster_with_pipeline() -> Cluster {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "raftq submit -g night --wait --shell 'echo no table >&2; exit 3'").code, 3);
    piped(&cluster, "submit -g night -d 1:success -- true");
    piped(&cluster, "submit -g night -d 2:success -- true");
    piped(&cluster, "submit -g night --wait -- true");
    piped(&cluster, "submit -g night --delay 1d -- true");
    piped(&cluster, "hold 5 --reason later");
    for _ in 0..2 {
        assert_eq!(bash(&cluster, "raftq submit --wait --shell 'echo bad image >&2; exit 3'").code, 3);
    }
    cluster
}

#[test]
fn inspect_pipeline_on_terminal_uses_the_vocabulary() {
    let cluster = start_cluster_with_pipeline();

    assert_view(&cluster, "list", &["1 failed", "exit code 3: no table", "2 waiting", "4 succeeded", "5 on hold"]);
    assert_view(&cluster, "list 1 4 5 -o id,status", &["ID STATUS\n1 failed\n4 succeeded\n5 on hold\n"]);
    assert_view(&cluster, "list -o +worker", &["ID STATE TITLE QUEUE", " WORKER\n", "echo no table"]);
    assert_view(&cluster, "show 1", &["State failed: exit code 3\n", "Stderr no table\n", "raftq retry 1"]);
    assert_view(&cluster, "show 5", &["State on hold\n", "Note later", "raftq unhold 5"]);
    assert_view(&cluster, "queues", &["WAITING RUNNING FAILED ON HOLD SUCCEEDED CANCELED\ndefault 2 - 3 1 1 -\n"]);
    assert_view(&cluster, "status", &["2 waiting, 0 running, 3 failed, 1 on hold", "FAILED BLOCKS"]);
    assert_view(&cluster, "why 3", &["Job 3 is waiting\n", "Root cause: job 1 failed\n", "no table"]);
    assert_view(&cluster, "groups", &["GROUP PROGRESS", "night ", " 5 2 - 1 1 1 -\n"]);
    assert_view(&cluster, "groups night", &["Jobs 1 failed, 2 waiting, 1 succeeded, 1 on hold\n"]);

    assert_eq!(piped(&cluster, "list 1 4 5 -o status"), "buried\nsuccess\nburied\n");
    assert_eq!(bash(&cluster, "raftq list 1 4 5 | cut -f2").stdout, "failed\nsucceeded\non_hold\n");
    assert_eq!(piped(&cluster, "list -g night --filter status=failed -o id"), "1\n");
    assert_eq!(bash(&cluster, "raftq events --from 0.0 --kind on_hold --count 1 | cut -f2").stdout, "on_hold\n");
    assert_eq!(piped(&cluster, "queues"), "default\tfalse\t0\t0\t2\t4\t0\t0\t0\t1\t0\t0\n");
    assert!(piped(&cluster, "groups night").starts_with("night\t5\t2\t0\t1\t1\t1\t0\t"));
    let fields = piped(&cluster, "show 1");
    assert!(fields.contains("state\tfailed\n") && !fields.contains("buried"), "{fields}");
    assert!(!fields.contains("wait_reasons"), "{fields}");
    assert_eq!(bash(&cluster, "raftq groups nihgt").code, 1);
}

#[test]
fn show_limit_on_terminal_names_its_holder() {
    let cluster = Cluster::of_one();
    piped(&cluster, "submit --limit db:1 -- sleep 600");
    piped(&cluster, "submit --limit db:1 -- sleep 600");
    Session::new(&cluster, "default").wait_status(1, "running");

    assert_view(&cluster, "limit show db", &["db 1 1 unlimited full\n", "Held by job 1\n"]);
    assert!(!piped(&cluster, "limit show db").contains("Held"));
}

#[test]
fn repair_member_names_the_canceled_callback_of_its_group() {
    let cluster = Cluster::of_one();
    for (member, verb) in [(1, "retry"), (3, "rerun")] {
        piped(&cluster, &format!("submit -q unserved -g {verb} -- true"));
        piped(&cluster, &format!("submit -d group:{verb}:succeeded -- true"));
        piped(&cluster, &format!("cancel {member}"));
        Session::new(&cluster, "default").wait_status(member + 1, "canceled");

        piped_with_note(&cluster, &format!("{verb} {member}"), &format!("could not run: {};", member + 1));
    }
}

#[test]
fn select_jobs_on_hold_omits_failed_jobs() {
    let cluster = start_cluster_with_pipeline();

    assert_eq!(piped(&cluster, "list --state on-hold -o id"), "5\n");
    assert_eq!(piped(&cluster, "list --state on-hold,succeeded -o id"), "4\n5\n");
    assert_eq!(piped(&cluster, "list --state on-hold,failed -o id"), "1\n5\n6\n7\n");
    piped(&cluster, "cancel --state on-hold");
    assert_eq!(piped(&cluster, "list --state canceled -o id"), "5\n");
}

#[test]
fn cancel_selection_on_terminal_prints_summary() {
    let cluster = Cluster::of_one();
    piped(&cluster, "submit -q idle --array 1-3 -- true");

    // Standard error has the progress counter, which uses escape sequences.
    assert_view(&cluster, "cancel -q idle --dry-run 2>/dev/null", &["Would cancel 3 jobs."]);
    assert_view(&cluster, "cancel -q idle 2>/dev/null", &["Canceled 3 jobs."]);
}

#[test]
fn list_failures_puts_the_blocking_failure_first() {
    let cluster = start_cluster_with_pipeline();

    assert_view(&cluster, "failures --since 1h", &["LAST\n1 2 1 echo no table", "\n2 - 7 ", "exit code 3: bad image"]);
    let verbose = on_terminal(&cluster, "failures --verbose");
    assert!(verbose.contains("Blocks 2 jobs\n"), "{verbose}");
    assert!(verbose.contains("raftq retry --state failed --filter"), "{verbose}");
    assert_view(&cluster, "failures --until 2020-01-01", &["No jobs failed in this period."]);

    let rows = piped(&cluster, "failures | cut -f 1-6,8");
    assert_eq!(rows, "1\t2\texit_nonzero\t3\t-\t1\tno table\n2\t0\texit_nonzero\t3\t-\t7\tbad image\n");
    let response: Value = serde_json::from_str(&piped(&cluster, "failures --json")).expect("valid JSON");
    assert_eq!(response["groups"][0]["blocks"], 2);
}

#[test]
fn change_settings_on_terminal_shows_the_new_settings() {
    let cluster = Cluster::of_one();

    assert_view(&cluster, "policy --archive-after 2d", &["Archive after 2d\n", "Delete after never\n"]);
    assert_view(&cluster, "schedule add poll --every 6h -q etl -- ./poll", &["every 6h\n", "Command ./poll\n"]);
    assert_view(&cluster, "schedule list", &["SCHEDULE WHEN NEXT RUN", "poll every 6h"]);
    assert_view(&cluster, "pause default", &["Paused queue default.\n"]);
    assert_view(&cluster, "queue set default --fair", &["Queue default is fair"]);
    assert_view(&cluster, "queues", &["paused, fair\n"]);
    piped(&cluster, "queue set default --no-fair");
    assert_view(&cluster, "queues", &[" paused\n"]);
    assert_eq!(bash(&cluster, "raftq queue set default").code, 2);

    let entry = json!({ "slots": 2, "ttl_ms": 600_000, "named_resources": { "gpu": [1, 1] } });
    cluster.client().put("/v1/workers/w1", &entry).ok();
    piped(&cluster, "pause --worker w1");
    assert_view(&cluster, "workers", &["w1 paused 0/2", "gpu (2 devices)"]);
    piped(&cluster, "resume --worker w1");
    assert_view(&cluster, "workers", &["w1 idle 0/2"]);
}

#[test]
fn change_limit_with_one_flag_keeps_the_other_settings() {
    let cluster = Cluster::of_one();

    assert_eq!(piped(&cluster, "limit set smtp 3"), "max\t3\nname\tsmtp\nrunning\t0\n");
    assert_view(&cluster, "limit set smtp --rate 100/m", &["smtp - 3 100/m\n"]);
    assert_view(&cluster, "limit set smtp --delay 1h", &["smtp - 3 100/m next start in "]);
    assert_view(&cluster, "limit set smtp --delay 0 --rate none", &["smtp - 3 unlimited\n"]);
    piped(&cluster, "limit set smtp --rate 5/s");
    assert_view(&cluster, "limit delete smtp", &["smtp - unlimited unlimited\n"]);
    for arguments in ["smtp --rate fast", "smtp 5/s", "--rate 5/s"] {
        assert_eq!(bash(&cluster, &format!("raftq limit set {arguments}")).code, 2, "{arguments}");
    }
}

#[test]
fn delete_limit_of_zero_with_unfinished_job_is_rejected() {
    let cluster = Cluster::of_one();
    piped(&cluster, "limit set db 0");
    piped(&cluster, "submit --limit db -- true");

    let output = bash(&cluster, "raftq limit delete db");
    assert_eq!(output.code, 1);
    assert!(output.stderr.contains("`raftq limit set db MAX`"), "{}", output.stderr);
    assert_view(&cluster, "limit show db", &["db - 0 unlimited full\n"]);

    piped(&cluster, "cancel 1");
    assert_view(&cluster, "limit delete db", &["db - unlimited unlimited\n"]);
}

#[test]
fn show_user_text_on_terminal_prints_no_control_characters() {
    let cluster = Cluster::of_one();
    let command = r"printf '\033[2J\007boom\n' >&2; exit 1";
    cluster.client().post("/v1/jobs", &json!({ "shell": command, "comment": "a\u{1b}[2J\u{7}b" })).ok();
    assert_eq!(bash(&cluster, "raftq wait 1").code, 1);

    for arguments in ["list -o +comment", "show 1", "why 1", "failures", "failures --verbose", "status"] {
        assert!(on_terminal(&cluster, arguments).contains("boom"), "{arguments}");
    }
}

#[test]
fn watch_on_terminal_hides_control_lines() {
    let cluster = Cluster::of_one();
    piped(&cluster, "submit --wait --shell 'echo ::raftq progress 0.5; echo done'");

    let view = on_terminal(&cluster, "watch 1");
    assert!(view.contains("done\n"), "{view}");
    assert!(!view.contains("::raftq"), "{view}");
    assert_eq!(piped(&cluster, "watch 1"), "::raftq progress 0.5\ndone\n");
}
