//! Tests of conflict policies, submit warnings and worker pauses on the command line.

use serde_json::json;

use crate::harness::{Cluster, Session, bash, bash_ok, jobs::listed_statuses};

#[test]
fn submit_with_debounce_replaces_the_waiting_job() {
    let cluster = Cluster::of_one();
    for word in ["first", "second"] {
        assert_eq!(bash_ok(&cluster, &format!("raftq submit --unique index --debounce 1d -- echo {word}")), "1\n");
    }
    assert_eq!(bash_ok(&cluster, "raftq list -o status,command"), "delayed\techo second\n");
}

#[test]
fn submit_with_key_of_failed_job_applies_the_policy() {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "raftq submit --unique nightly --wait -- false").code, 1);

    assert_eq!(bash_ok(&cluster, "raftq submit --unique nightly --on-conflict keep -- true"), "1\n");
    assert_eq!(listed_statuses(&cluster), "buried");

    assert_eq!(bash_ok(&cluster, "raftq submit --unique nightly --delay 8h -- true"), "1\n");
    assert_eq!(listed_statuses(&cluster), "delayed");
}

#[test]
fn submit_changed_script_warns_about_the_waiting_job() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, r"printf 'true\n' > job.sh && touch -d '1 hour ago' job.sh");
    for _ in 0..2 {
        assert_eq!(bash(&cluster, "raftq submit -q idle job.sh").stderr, "");
    }

    // An explicit time keeps the test independent of the file system's clock resolution.
    bash_ok(&cluster, r"printf 'false\n' > job.sh && touch -d '1 minute' job.sh");
    let stderr = bash(&cluster, "raftq submit -q idle job.sh").stderr;
    assert!(stderr.contains("has changed since job 2"), "{stderr}");
}

#[test]
fn submit_script_with_sbatch_options_fails_outside_shell_text() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, r"printf '#!/bin/sh\n#SBATCH --array=1-3\ntrue\n' > job.sh");
    for command in ["submit", "schedule create night --every 1d"] {
        let output = bash(&cluster, &format!("raftq {command} -- job.sh"));
        assert!(output.code == 2 && output.stderr.contains("(--array)"), "{}", output.stderr);
    }
    assert_eq!(bash_ok(&cluster, "raftq submit --shell 'sh job.sh'"), "1\n");
}

#[test]
fn submit_command_that_would_succeed_without_its_work_fails() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, r"printf '#!/bin/bash\nfor s in a b; do\n  fit $s &\ndone\n' > loop.sh");
    bash_ok(&cluster, "echo '[[ -e in ]] && fit; true' > test.sh && echo 'fit $SLURM_ARRAY_TASK_ID' > task.sh");

    for (submit, hint) in [
        ("raftq submit --shell 'fit a & fit b &'", "end with `wait`"),
        ("raftq submit -- bash -c 'fit &'", "end with `wait`"),
        ("raftq submit loop.sh", "end with `wait`"),
        ("raftq submit --commands - <<< 'fit a &'", "end with `wait`"),
        ("raftq submit test.sh", "start it with #!/bin/bash"),
        ("raftq submit --array 1-2 task.sh", "read RAFTQ_INDEX instead"),
    ] {
        let output = bash(&cluster, submit);
        assert_eq!(output.code, 2, "{submit}: {}", output.stderr);
        assert!(output.stderr.contains(hint), "{submit}: {}", output.stderr);
    }

    assert_eq!(bash_ok(&cluster, "raftq submit -q idle -- bash test.sh"), "1\n");
    bash_ok(&cluster, "raftq submit -q idle --array 1-2 --shell 'SLURM_ARRAY_TASK_ID=$RAFTQ_INDEX sh task.sh'");
}

#[test]
fn edit_that_puts_the_start_after_the_deadline_is_rejected() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -q idle --expire 1h -- true && raftq submit -q idle --delay 1m -- true");
    bash_ok(&cluster, "raftq edit 2 --delay 2h");

    for edit in ["1 --delay 2h", "1 --set delay_ms=7200000", "-q idle --expire 1h --delay 2h", "2 --expire 1h"] {
        let output = bash(&cluster, &format!("raftq edit {edit}"));
        assert_ne!(output.code, 0, "{edit}");
        assert!(output.stderr.contains("would expire before it can start"), "{edit}: {}", output.stderr);
    }

    bash_ok(&cluster, "raftq edit 1 --delay 30m && raftq edit 1 --delay 2h --expire 3h");
}

#[test]
fn mistake_signal_or_policy_for_another_command_changes_nothing() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -q idle -- true");
    for (command, hint) in [("signal 1 TERM", "cancel --kill 1"), ("policy --on-failure-run finish", "shell command")] {
        let output = bash(&cluster, &format!("raftq {command}"));
        assert!(output.code == 2 && output.stderr.contains(hint), "{}", output.stderr);
    }
}

#[test]
fn pause_worker_with_wait_lets_only_its_running_job_finish() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.put("/v1/workers/tester", &json!({ "kind": "runner", "ttl_ms": 3_600_000 })).ok();
    let ids = [(); 2].map(|()| session.submit(&session.task(1)));
    let running = session.take();

    assert_eq!(bash(&cluster, "raftq pause --worker tester --wait --timeout 2s").code, 6);
    session.succeed(&running, json!({}));
    bash_ok(&cluster, "raftq pause --worker tester --wait");
    assert!(session.claim_with(json!({})).is_empty());

    bash_ok(&cluster, "raftq resume --worker tester");
    assert_eq!(session.take().job, ids[1]);
}
