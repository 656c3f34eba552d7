//! Failures and retries.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::harness::{Cluster, Process, Session, eventually, scenario};

/// A command's parent is the supervisor, whose parent is the node or worker.
const KILL_THE_WORKER: &str = "kill -9 $(sed -n 's/^PPid:[[:space:]]*//p' /proc/$PPID/status)";

#[test]
fn failure_after_last_retry_suspends_job_until_requeued() {
    scenario(|session| {
        let backoff = json!({"base_ms": 100, "cap_ms": 200});
        let id = session.submit(&session.task_with(1, json!({"retries": 2, "backoff": backoff})));

        for (retries_left, attempt, next_status) in [(2, 1, "delayed"), (1, 2, "delayed"), (0, 3, "buried")] {
            assert_eq!(session.job(id)["retries_left"], retries_left);
            let grant = session.claim_with(json!({"start": true, "wait_ms": 5000})).pop().expect("the job comes back");
            let before_failure = Instant::now();
            session.fail(&grant, "exit_nonzero");

            let job = session.job(id);
            assert_eq!(job["attempts"], attempt);
            // The backoff can expire before the read, after a failover or on a slow machine.
            let can_be_due = session.is_disturbed() || before_failure.elapsed() >= Duration::from_millis(100);
            if !(next_status == "delayed" && can_be_due && job["status"] == "queued") {
                assert_eq!(job["status"], next_status);
            }
        }

        session.verb(id, "retry", json!({}));
        let job = session.job(id);
        assert_eq!(job["status"], "queued");
        assert_eq!(job["attempts"], 3);
        assert_eq!(job["retries_left"], 2);

        let second = session.try_verb(id, "retry", json!({}));
        assert_eq!(
            session.job(id)["version"],
            job["version"],
            "a second retry of a queued job did something: {second:?}"
        );

        session.succeed(&session.take(), json!(null));
    });
}

#[test]
fn release_of_running_job_uses_no_retry() {
    scenario(|session| {
        let id = session.submit(&session.task_with(1, json!({"retries": 2})));
        for _ in 0..10 {
            session.release(&session.claim().expect("it comes back at once"));
        }
        let job = session.job(id);
        assert_eq!(job["status"], "queued");
        assert_eq!(job["retries_left"], 2);
        assert_eq!(job["attempts"], 0);
    });
}

#[test]
fn failure_with_permanent_exit_code_suspends_without_retry() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");

    for (command, code, reason) in [
        ("exit 126", 126, "not_executable"),
        ("exit 127", 127, "not_found"),
        ("exit 128", 128, "invalid_exit"),
        ("true | false | true", 1, "exit_nonzero"),
    ] {
        let retries = if matches!(code, 126 | 127) { 5 } else { 0 };
        let id = session.submit(&json!({"shell": command, "retries": retries}));
        let job = session.wait_status(id, "buried");
        let attempt = last_attempt(&job);
        assert_eq!(attempt["fail_reason"], json!(reason), "{command}: {job}");
        assert_eq!(attempt["exit_code"], json!(code), "{command}: {job}");
        assert_eq!(job["attempts"], 1, "{command}");
    }
}

#[test]
fn start_in_missing_directory_suspends_without_an_attempt() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let missing = cluster.directory().join("missing");
    let id = session.submit(&json!({"argv": ["true"], "cwd": missing, "retries": 5}));
    let job = session.wait_status(id, "buried");
    assert_eq!(job["attempts"], 0);
    assert!(job.to_string().contains("cwd_missing"), "{job}");
}

/// The worker that does not have the program fails jobs immediately, so it would otherwise claim nearly all of them.
#[test]
fn job_with_missing_program_runs_on_another_worker() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "remote");
    let tools = cluster.directory().join("tools");
    fs::create_dir(&tools).expect("a new directory");
    fs::write(tools.join("tool"), "#!/bin/sh\nsleep 0.1\n").unwrap();
    fs::set_permissions(tools.join("tool"), Permissions::from_mode(0o755)).expect("it can be run");

    let arguments = ["worker", "--queue", "remote", "--slots", "2"];
    let _bad = Process::start_with(&cluster, "bad", &[("PATH", "/usr/bin:/bin")], &arguments);
    let path = format!("{}:/usr/bin:/bin", tools.display());
    let _good = Process::start_with(&cluster, "good", &[("PATH", &path)], &arguments);
    eventually("both workers and the pool are known", Duration::from_secs(20), || {
        let known = session.get("/v1/workers").ok();
        (known["workers"].as_array().map(Vec::len) == Some(3)).then_some(())
    });

    let spec = |index: u32| json!({"queue": "remote", "argv": ["tool"], "retries": 0, "rerun_on_loss": index % 2 == 1});
    let jobs = session.submit_each(&(0..60).map(spec).collect::<Vec<_>>());
    let missing_everywhere = session.submit(&json!({"queue": "remote", "argv": ["no-such-tool"], "retries": 5}));

    for id in jobs {
        session.wait_status(id, "success");
    }
    let job = session.wait_status(missing_everywhere, "buried");
    assert_eq!(last_attempt(&job)["fail_reason"], "not_found", "{job}");
}

#[test]
fn worker_loss_beyond_limit_suspends_job() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let crashing = session.submit(&session.task_with(1, json!({"lost_limit": 3, "retries": 7})));
    let bystander = session.submit(&session.task(1));

    for lost in 0..4 {
        let grant =
            session.claim_with(json!({"start": true, "lease_ms": 100, "wait_ms": 5000})).pop().expect("it comes back");
        assert_eq!(grant.job, crashing);
        assert_eq!(session.job(crashing)["attempts"], json!(lost + 1));
        eventually("the loss is noticed", Duration::from_secs(10), || {
            (session.job(crashing)["lost"] == lost + 1).then_some(())
        });
    }

    let job = session.job(crashing);
    assert_eq!(job["status"], "buried");
    assert_eq!(job["attempts"], 4);
    assert_eq!(job["retries_left"], 7);
    assert!(job.to_string().contains("lost_contact"), "{job}");
    assert_eq!(session.take().job, bystander, "other jobs are unharmed");
}

#[test]
fn command_that_kills_leader_is_suspended_and_others_finish() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let runs = cluster.directory().join("runs");
    // The other job runs concurrently, and must not be lost on every attempt.
    let script = format!("echo run >> {}; sleep 1; {KILL_THE_WORKER}; sleep 300", runs.display());
    let crashing = session.submit(&json!({"shell": script, "lost_limit": 3}));
    let harmless = session.submit(&json!({"shell": "echo done", "priority": 1, "keep_output": true}));

    let job = eventually("the crashing job is buried", Duration::from_secs(90), || {
        for node in cluster.nodes.iter().filter(|node| node.exited().is_some()) {
            node.wait_exit(Duration::ZERO);
            node.start();
        }
        let job = session.job(crashing);
        (job["status"] == "buried").then_some(job)
    });

    assert_eq!(job["lost"], 4, "{job}");
    assert_eq!(job["attempts"], 4, "{job}");
    assert!(job.to_string().contains("lost_contact"), "{job}");
    assert_eq!(fs::read_to_string(runs).expect("it ran").lines().count(), 4);
    session.wait_status(harmless, "success");
}

#[test]
fn command_that_kills_its_remote_worker_each_time_is_suspended() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "remote");
    let crashing =
        session.submit(&json!({"queue": "remote", "shell": format!("{KILL_THE_WORKER}; sleep 300"), "lost_limit": 3}));
    let bystander = session.submit(&json!({"queue": "remote", "shell": "true", "priority": 1}));

    for lost in 1..=4 {
        let arguments = ["worker", "--queue", "remote", "--slots", "1", "--lease", "1s"];
        let _worker = Process::start(&cluster, &format!("worker{lost}"), &arguments);
        eventually("the loss is noticed", Duration::from_secs(20), || {
            (session.job(crashing)["lost"] == lost).then_some(())
        });
    }

    let job = session.wait_status(crashing, "buried");
    assert_eq!(job["attempts"], 4);
    assert!(job.to_string().contains("lost_contact"), "{job}");

    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    session.wait_status(bystander, "success");
}

#[test]
fn finish_with_long_output_keeps_head_and_tail() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let script = "for n in $(seq 60); do for i in $(seq 130); do printf %s $n; done; echo p; done; exit 1";

    let id = session.submit(&json!({"shell": script}));
    let job = session.wait_status(id, "buried");

    let whole: String = (1..=60).map(|n| n.to_string().repeat(130) + "p\n").collect();
    assert_eq!(whole.len(), 14_550);
    let expected = format!("{}\n... omitting 6358 bytes ...\n{}", &whole[..4096], &whole[whole.len() - 4096..]);
    assert_eq!(last_attempt(&job)["stdout"], expected);
}

#[test]
fn job_without_rerun_starts_once_despite_leader_crash() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let starts = cluster.directory().join("starts");
    for (on_failure, ends) in [("bury", "buried"), ("error", "error")] {
        fs::write(&starts, "").unwrap();
        let script = format!("echo started >> {}; sleep 300", starts.display());
        let spec = json!({"shell": script, "rerun_on_loss": false, "retries": 3, "on_failure": on_failure});
        let id = session.submit(&spec);
        eventually("the command runs", Duration::from_secs(10), || {
            (!fs::read_to_string(&starts).unwrap().is_empty()).then_some(())
        });

        cluster.kill_leader();
        let job = session.wait_status(id, ends);
        assert!(job.to_string().contains("lost_contact"), "{job}");
        assert_eq!(fs::read_to_string(&starts).unwrap(), "started\n");
        cluster.heal();
    }
}

/// Returns the latest attempt of the first op.
#[track_caller]
fn last_attempt(job: &Value) -> Value {
    let attempts = job["ops"][0]["history"].as_array().unwrap_or_else(|| panic!("no attempts in {job}"));
    attempts.last().unwrap_or_else(|| panic!("no attempt in {job}")).clone()
}

/// The command exits immediately after it writes the checkpoint and the progress.
#[test]
fn checkpoint_and_progress_just_before_exit_are_stored() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let line =
        "cat $RAFTQ_CHECKPOINT_FILE && exit; echo '::raftq progress 0.4 half'; echo 7 > $RAFTQ_CHECKPOINT_FILE; exit 1";
    let backoff = json!({"base_ms": 100, "cap_ms": 100});

    let id = session.submit(&json!({"shell": line, "retries": 1, "backoff": backoff}));
    let job = session.wait_status(id, "success");

    assert_eq!(last_attempt(&job)["stdout"], "7\n", "{job}");
    assert_eq!(job["progress"], json!({"fraction": 0.4, "text": "half"}));
}
