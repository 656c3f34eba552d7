//! Tests of the isolation, files and termination of commands that run as another user. The tests need root.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use raftq_worker::{CancelMode, FailureReason, RunAsPolicy};
use serde_json::json;

use crate::harness::{
    process_table::{assert_no_process_with, processes_with, unique_marker},
    skip_unless_root,
    supervisor::{StandaloneWorker, assert_failed, assert_succeeded, report_of, until, until_async},
};

/// A user that exists on every Debian system.
const USER: &str = "daemon";

fn worker_with_other_user() -> StandaloneWorker {
    worker_as(USER)
}

fn worker_as(user: &str) -> StandaloneWorker {
    let worker =
        StandaloneWorker::with(|options| options.users = RunAsPolicy { default: Some(user.into()), others: vec![] });
    fs::set_permissions(worker.directory.path(), Permissions::from_mode(0o711)).unwrap();
    worker
}

/// Creates a file that only root can read.
fn key(directory: &Path) -> String {
    let key = directory.join("key");
    fs::write(&key, "\"secret\"").unwrap();
    fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    key.to_str().unwrap().to_owned()
}

#[tokio::test]
async fn command_as_other_user_has_only_that_users_permissions() {
    if skip_unless_root() {
        return;
    }
    let worker = worker_with_other_user();
    let key = key(worker.directory.path());
    let node = std::process::id();
    let supervisor = worker.supervisor_pid;

    let report = worker.shell("id -un; id -Gn; echo $HOME $USER $LOGNAME; umask; grep -E 'CapEff|NoNewPrivs' /proc/self/status; ls /proc/self/fd | wc -l").await;
    assert_succeeded(&report);
    let words: Vec<&str> = report.stdout.text.split_whitespace().collect();
    assert_eq!(words[..5], ["daemon", "daemon", "/usr/sbin", "daemon", "daemon"], "{words:?}");
    assert_eq!(words[6..10], ["CapEff:", "0000000000000000", "NoNewPrivs:", "1"], "{words:?}");
    // The four descriptors are the standard streams and the directory that `ls` reads.
    assert_eq!(words[10], "4", "{words:?}");

    for path in [&key, &format!("/proc/{node}/environ"), &format!("/proc/{supervisor}/environ")] {
        let report = worker.shell(&format!("cat {path}")).await;
        assert_failed(&report, FailureReason::ExitNonzero);
        assert!(report.stderr.text.contains("Permission denied"), "{path}: {report:?}");
    }
    assert_failed(&worker.shell(&format!("kill -9 {supervisor}")).await, FailureReason::ExitNonzero);

    worker.end().await;
}

#[tokio::test]
async fn command_as_other_user_can_use_job_files() {
    if skip_unless_root() {
        return;
    }

    let worker = worker_with_other_user();
    let mut task = worker.task("exec", json!({"shell": "cat $RAFTQ_CHECKPOINT_FILE $RAFTQ_RESULTS_FILE; echo 2 > $RAFTQ_CHECKPOINT_FILE; echo 7 > $RAFTQ_RESULT_FILE"}));
    task.checkpoint = Some(b"1 ".to_vec());
    task.results = Some("[5]".into());

    let handle = worker.runner.run(task);
    let report = report_of(&handle).await;

    assert_succeeded(&report);
    assert_eq!(report.stdout.text, "1 [5]");
    assert_eq!(report.result.as_deref(), Some("7\n"));
    assert_eq!(handle.take_updates().checkpoint.as_deref(), Some(&b"2\n"[..]));
    worker.end().await;
}

#[tokio::test]
async fn command_as_other_user_cannot_access_foreign_files() {
    if skip_unless_root() {
        return;
    }

    let worker = worker_with_other_user();
    let key = key(worker.directory.path());
    for (line, expected_error) in [
        (format!("ln -s {key} $RAFTQ_RESULT_FILE"), "result file: a link"),
        (format!("ln -s {key} $RAFTQ_JOBS_FILE"), "jobs file: a link"),
        ("mkfifo $RAFTQ_RESULT_FILE".to_owned(), "result file: not a regular file"),
        ("head -c 600000 /dev/zero > $RAFTQ_RESULT_FILE".to_owned(), "result file: over"),
    ] {
        let report = worker.shell(&line).await;
        assert_failed(&report, FailureReason::InvalidExit);
        assert!(report.error.as_ref().is_some_and(|error| error.starts_with(expected_error)), "{line}: {report:?}");
    }

    let stdin = worker.run(json!({"argv": ["cat"], "stdin_file": key})).await;
    assert_failed(&stdin, FailureReason::EnvInvalid);

    let closed = worker.directory.path().join("closed");
    fs::create_dir(&closed).unwrap();
    fs::set_permissions(&closed, Permissions::from_mode(0o700)).unwrap();
    assert_failed(&worker.run(json!({"argv": ["true"], "cwd": closed})).await, FailureReason::CwdMissing);
    let output = worker.run(json!({"argv": ["true"], "stdout_file": closed.join("out")})).await;
    assert_failed(&output, FailureReason::EnvInvalid);
    worker.end().await;
}

#[tokio::test]
async fn start_failure_as_other_user_reports_the_cause() {
    if skip_unless_root() {
        return;
    }
    let worker = worker_with_other_user();
    let missing = worker.run(json!({"argv": ["no-such-program"]})).await;
    assert_failed(&missing, FailureReason::NotFound);
    assert_eq!(missing.exit_code, Some(127), "{missing:?}");
    let script = worker.directory.path().join("script");
    fs::write(&script, "echo $1 from sh\n").unwrap();
    fs::set_permissions(&script, Permissions::from_mode(0o644)).unwrap();
    assert_failed(&worker.run(json!({"argv": [script]})).await, FailureReason::NotExecutable);
    fs::set_permissions(&script, Permissions::from_mode(0o755)).unwrap();
    let report = worker.run(json!({"argv": [script, "hello"]})).await;
    assert_eq!(report.stdout.text, "hello from sh\n", "{report:?}");

    let link = worker.directory.path().join("way");
    symlink("/", &link).unwrap();
    let report = worker.run(json!({"shell": "pwd", "cwd": link})).await;
    assert_eq!(report.stdout.text.trim(), link.to_str().unwrap(), "{report:?}");
    worker.end().await;

    let worker = worker_as("nobody-of-this-name");
    let report = worker.shell("id").await;
    assert_failed(&report, FailureReason::StartFailed);
    assert!(report.error.as_ref().is_some_and(|error| error.contains("no user nobody-of-this-name")), "{report:?}");
    worker.end().await;

    let worker = worker_with_other_user();
    fs::set_permissions(worker.directory.path(), Permissions::from_mode(0o700)).unwrap();
    let report = worker.shell("id").await;
    assert_failed(&report, FailureReason::StartFailed);
    assert!(
        report.error.as_ref().is_some_and(|error| error.contains("as user daemon: scratch directory")),
        "{report:?}"
    );
    worker.end().await;
}

/// Returns a command whose children leave their process group and session and clear their environment.
fn tree(token: &str) -> String {
    format!(
        "(setsid env -i sleep {token} &) ; env -i setsid sleep {token} & trap '' TERM; sleep {token}; sleep {token}"
    )
}

#[tokio::test]
async fn cancel_as_other_user_kills_entire_process_tree() {
    if skip_unless_root() {
        return;
    }
    let worker = worker_with_other_user();
    let token = unique_marker();
    let handle = worker.start(json!({"shell": tree(&token)}));
    until_async("all processes run", || processes_with(&token).len() >= 4).await;
    handle.cancel(CancelMode::Term);
    assert_failed(&report_of(&handle).await, FailureReason::Killed);
    assert_no_process_with(&token, "canceled");

    // Background processes are terminated when their command exits.
    let report = worker.shell(&format!("(setsid env -i sleep {token} &) ; sleep 0.2")).await;
    assert_succeeded(&report);
    assert_no_process_with(&token, "left behind");
    worker.end().await;
}

#[tokio::test]
async fn supervisor_crash_kills_process_tree_of_other_user() {
    if skip_unless_root() {
        return;
    }

    let worker = worker_with_other_user();
    let token = unique_marker();
    let handle = worker.start(json!({"shell": tree(&token)}));
    until_async("all processes run", || processes_with(&token).len() >= 4).await;

    kill(Pid::from_raw(i32::try_from(worker.supervisor_pid).unwrap()), Signal::SIGKILL).unwrap();

    assert_failed(&report_of(&handle).await, FailureReason::LostContact);
    until("no process is left", || processes_with(&token).is_empty());
    worker.end().await;
}
