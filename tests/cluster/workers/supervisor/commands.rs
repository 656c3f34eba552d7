//! Tests of commands that exit on their own.

use std::fs;

use raftq_worker::{FailureReason, Progress, TaskHandle};
use serde_json::json;

use crate::harness::supervisor::{
    DEADLINE, StandaloneWorker, assert_failed, assert_succeeded, report_of, task, until_measured,
};

#[tokio::test]
async fn exit_codes_map_to_failure_reasons() {
    let worker = StandaloneWorker::new();

    for (line, reason, exit_code) in [
        ("exit 1", FailureReason::ExitNonzero, 1),
        ("exit 255", FailureReason::ExitNonzero, 255),
        ("exit 126", FailureReason::NotExecutable, 126),
        ("exit 127", FailureReason::NotFound, 127),
        ("exit 128", FailureReason::InvalidExit, 128),
        ("no-such-command-here", FailureReason::NotFound, 127),
        ("/etc/passwd", FailureReason::NotExecutable, 126),
    ] {
        let report = worker.shell(line).await;
        assert_failed(&report, reason);
        assert_eq!(report.exit_code, Some(exit_code), "{line}");
        assert!(report.started, "{line}");
    }

    let report = worker.shell("true").await;
    assert_succeeded(&report);
    assert_eq!(report.exit_code, Some(0));

    worker.end().await;
}

/// `pipefail` is available only with bash.
#[tokio::test]
async fn failure_within_a_pipeline_is_a_failure() {
    let worker = StandaloneWorker::new();
    let report = worker.shell("true | false | true").await;
    if report.shell.as_deref().unwrap().contains("pipefail") {
        assert_failed(&report, FailureReason::ExitNonzero);
    }
    worker.end().await;
}

#[tokio::test]
async fn unexpected_signal_fails_with_signal_reason() {
    let worker = StandaloneWorker::new();
    let report = worker.shell("kill -SEGV $$").await;
    assert_failed(&report, FailureReason::Signal);
    assert_eq!(report.exit_code, None);
    assert_eq!(report.error.as_deref(), Some("ended by signal 11"));
    worker.end().await;
}

#[tokio::test]
async fn start_unrunnable_program_reports_shell_exit_code() {
    let worker = StandaloneWorker::new();
    let directory = worker.directory.path();
    fs::write(directory.join("plain"), "#!/bin/sh\n").unwrap();

    for (argv, reason, exit_code) in [
        (json!(["no-such-program-here"]), FailureReason::NotFound, 127),
        (json!(["./no-such-program-here"]), FailureReason::NotFound, 127),
        (json!(["./plain"]), FailureReason::NotExecutable, 126),
        (json!(["plain"]), FailureReason::NotExecutable, 126),
        (json!(["/"]), FailureReason::NotExecutable, 126),
    ] {
        let report = worker.run(json!({"argv": argv, "cwd": directory, "env": {"PATH": "."}})).await;
        assert_failed(&report, reason);
        assert_eq!(report.exit_code, Some(exit_code), "{argv}");
        assert!(report.started, "{argv}");
        assert_eq!(report.pid, None, "{argv}");
        assert!(report.error.is_some());
    }

    worker.end().await;
}

#[tokio::test]
async fn setup_failure_is_not_an_attempt() {
    let worker = StandaloneWorker::new();

    for (args, reason) in [
        (json!({"argv": ["true"], "cwd": "/no/such/directory"}), FailureReason::CwdMissing),
        (json!({"argv": ["true"], "cwd": "/etc/passwd"}), FailureReason::CwdMissing),
        (json!({"argv": ["true"], "stdin_file": "/no/such/file"}), FailureReason::EnvInvalid),
        (json!({"argv": ["true"], "stdin_file": "/dev"}), FailureReason::EnvInvalid),
        (json!({"argv": ["true", "x".repeat(200_000)]}), FailureReason::EnvInvalid),
        (json!({"argv": ["true"], "unknown": 1}), FailureReason::EnvInvalid),
    ] {
        let report = worker.run(args).await;
        assert_failed(&report, reason);
        assert_eq!(report.exit_code, None);
        assert!(!report.started);
    }

    let unknown = report_of(&worker.runner.run(worker.task("print", json!({})))).await;
    assert_failed(&unknown, FailureReason::EnvInvalid);

    worker.end().await;
}

#[tokio::test]
async fn long_output_of_failure_retains_head_and_tail() {
    let worker = StandaloneWorker::new();
    let line = "for n in $(seq 60); do for i in $(seq 130); do printf %s $n; done; echo p; done";

    let report = worker.shell(&format!("{line}; exit 1")).await;
    assert_eq!(report.stdout.text.len(), 2 * 4096 + "\n... omitting 6358 bytes ...\n".len());
    assert!(report.stdout.text.starts_with(&"1".repeat(130)));
    assert!(report.stdout.text.contains("\n... omitting 6358 bytes ...\n"));

    let success = worker.shell(line).await;
    assert_eq!(success.stdout.text.len(), 4096);

    let mut running = worker.task("exec", json!({ "shell": line }));
    running.keep_output = true;
    assert_eq!(report_of(&worker.runner.run(running)).await.stdout.text, report.stdout.text);

    worker.end().await;
}

#[tokio::test]
async fn output_streams_are_captured_separately() {
    let worker = StandaloneWorker::new();
    let report = worker.shell("echo out; echo err >&2; printf '\\377'").await;
    assert_eq!(report.stdout.text, "out\n\u{fffd}");
    assert_eq!(report.stderr.text, "err\n");
    worker.end().await;
}

#[tokio::test]
async fn long_output_without_newline_uses_bounded_memory() {
    let worker = StandaloneWorker::new();

    let report =
        worker.shell("head -c 100000000 /dev/zero | tr '\\0' x; echo; grep VmHWM /proc/$PPID/status; exit 1").await;

    let words: Vec<&str> = report.stdout.text.split_ascii_whitespace().collect();
    let omitted: u64 = words[words.iter().position(|word| *word == "omitting").unwrap() + 1].parse().unwrap();
    assert!((100_000_000 - 8192..100_000_100).contains(&omitted), "{omitted}");

    let supervisor_kib: u64 = words[words.len() - 2].parse().unwrap();
    assert!(supervisor_kib < 64 * 1024, "{supervisor_kib} KiB");
    worker.end().await;
}

#[tokio::test]
async fn command_gets_clean_environment_plus_job_variables() {
    let worker = StandaloneWorker::new();
    let names = worker.run(json!({"argv": ["env"], "env": {"MINE": "1", "RAFTQ_JOB_ID": "forged"}})).await;
    let mut names: Vec<&str> = names.stdout.text.lines().filter_map(|line| Some(line.split_once('=')?.0)).collect();
    // The machine-specific variables depend on where the test runs.
    let machine_specific = ["TMPDIR", "DEVICE", "SLURM", "LSB_", "LSF_", "ZE_"];
    names.retain(|name| !machine_specific.iter().any(|part| name.contains(part)));
    names.sort_unstable();
    let expected = "HOME LANG LOGNAME MINE PATH PWD RAFTQ_ATTEMPT RAFTQ_CHECKPOINT_FILE RAFTQ_CORES RAFTQ_JOBS_FILE \
                    RAFTQ_JOB_ID RAFTQ_LEASE RAFTQ_OP RAFTQ_RESULTS_FILE RAFTQ_RESULT_FILE RAFTQ_SERVER \
                    RAFTQ_SUPERVISOR USER";
    assert_eq!(names.join(" "), expected);

    let line =
        "echo $RAFTQ_SERVER $RAFTQ_JOB_ID $RAFTQ_OP $RAFTQ_ATTEMPT $RAFTQ_LEASE; pwd; cat; ls /proc/self/fd | wc -l";
    let report = worker.run(json!({"shell": line, "cwd": "/usr", "env": {"RAFTQ_JOB_ID": "forged"}})).await;
    // The four descriptors are the standard streams and the directory that `ls` reads.
    assert_eq!(report.stdout.text, "127.0.0.1:7401 17 2 3 2\n/usr\n4\n");
    worker.end().await;
}

#[tokio::test]
async fn command_has_lower_priority_than_node() {
    let worker = StandaloneWorker::new();
    let own = |file: &str| fs::read_to_string(format!("/proc/self/{file}")).unwrap().trim().parse::<i32>().unwrap();

    let report = worker.shell("cat /proc/self/oom_score_adj; nice; cat /proc/self/stat | cut -d' ' -f5").await;

    let numbers: Vec<i32> = report.stdout.text.lines().map(|line| line.parse().unwrap()).collect();
    assert!(numbers[0] > own("oom_score_adj"), "{numbers:?}");
    assert!(numbers[1] >= 0, "{numbers:?}");
    assert_eq!(Some(numbers[2]), report.pid, "its own process group");
    worker.end().await;
}

#[tokio::test]
async fn stdin_file_is_passed_to_command() {
    let worker = StandaloneWorker::new();
    fs::write(worker.directory.path().join("input"), "hello").unwrap();
    let report = worker.run(json!({"argv": ["cat"], "cwd": worker.directory.path(), "stdin_file": "input"})).await;
    assert_eq!(report.stdout.text, "hello");
    worker.end().await;
}

#[tokio::test]
async fn result_and_jobs_files_are_read_only_on_success() {
    let worker = StandaloneWorker::new();
    let line =
        r#"echo '{"a": 1}' > $RAFTQ_RESULT_FILE; printf '{"sleep": 1}\n\n{"sleep": 2}\n' > $RAFTQ_JOBS_FILE; exit "#;

    let report = worker.shell(&format!("{line} 0")).await;
    assert_succeeded(&report);
    assert_eq!(report.result.as_deref(), Some("{\"a\": 1}\n"));
    assert_eq!(report.jobs.len(), 2);

    let report = worker.shell(&format!("{line} 1")).await;
    assert_failed(&report, FailureReason::ExitNonzero);
    assert_eq!(report.result.as_deref(), None);
    assert_eq!(report.jobs.len(), 0);

    let report = worker.shell("echo '{' > $RAFTQ_RESULT_FILE").await;
    assert_failed(&report, FailureReason::InvalidExit);
    assert!(report.error.as_deref().unwrap().starts_with("result file: "));

    assert_failed(&worker.shell("echo nonsense > $RAFTQ_JOBS_FILE").await, FailureReason::InvalidExit);
    assert_failed(&worker.shell("head -c 2000000 /dev/zero > $RAFTQ_JOBS_FILE").await, FailureReason::InvalidExit);
    assert_failed(&worker.shell("mkfifo $RAFTQ_RESULT_FILE").await, FailureReason::InvalidExit);
    worker.end().await;
}

#[tokio::test]
async fn checkpoint_is_passed_in_and_returned() {
    let worker = StandaloneWorker::new();
    let mut task =
        worker.task("exec", json!({"shell": "cat $RAFTQ_CHECKPOINT_FILE; echo next > $RAFTQ_CHECKPOINT_FILE; exit 1"}));
    task.checkpoint = Some(b"before".to_vec());

    let handle = worker.runner.run(task);
    let report = report_of(&handle).await;

    assert_eq!(report.stdout.text, "before");
    assert_eq!(handle.take_updates().checkpoint, Some(b"next\n".to_vec()));
    worker.end().await;
}

#[tokio::test]
async fn directives_and_output_are_available_while_running() {
    let worker = StandaloneWorker::new();
    let line = "echo visible; echo '::raftq log one'; echo '::raftq progress 0.4 half'; echo bad >&2; \
                echo cp > $RAFTQ_CHECKPOINT_FILE; sleep 1000";
    let handle = worker.start(json!({ "shell": line }));

    let mut log = Vec::new();
    let mut progress = None;
    let mut checkpoint = None;
    while checkpoint.is_none() || progress.is_none() {
        tokio::time::timeout(DEADLINE, handle.wait_for_updates()).await.expect("there are updates");
        let updates = handle.take_updates();
        log.extend(updates.log);
        progress = updates.progress.or(progress);
        checkpoint = updates.checkpoint.or(checkpoint);
    }

    assert_eq!(log, vec!["one".to_owned()]);
    assert_eq!(checkpoint, Some(b"cp\n".to_vec()));
    assert_eq!(progress, Some(Progress { fraction: 0.4, text: "half".into() }));

    let tail = handle.tail().await.unwrap();
    assert!(tail.stdout.text.starts_with("visible\n"), "{tail:?}");
    assert_eq!(tail.stderr.text, "bad\n");

    handle.cancel(raftq_worker::CancelMode::Kill);
    report_of(&handle).await;
    assert_eq!(handle.take_updates().checkpoint, None, "it was told before");
    assert_eq!(handle.tail().await, None);
    worker.end().await;
}

#[tokio::test]
async fn resource_usage_covers_entire_process_tree() {
    let worker = StandaloneWorker::new();
    let burn = "i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done";

    let report = worker.shell(&format!("(bash -c '{burn}') & ({burn}) & wait")).await;
    assert!(report.cpu_ms >= 50, "{report:?}");
    assert!(report.wall_ms >= 30, "{report:?}");

    let end = worker.directory.path().join("end");
    let hold =
        format!("x=$(head -c 30000000 /dev/zero | tr '\\0' x); until test -e {}; do sleep 0.05; done", end.display());
    let handle = worker.start(json!({"shell": format!("({hold}) & ({hold}) & wait")}));
    until_measured(&handle, 45).await;
    fs::write(&end, "").unwrap();
    let report = report_of(&handle).await;
    assert!((45..1000).contains(&report.peak_ram_mb), "{report:?}");

    worker.end().await;
}

/// Detects a busy loop on an event that the supervisor does not handle, such as EOF on a closed pipe.
#[tokio::test]
async fn silent_command_causes_no_busy_loop() {
    let worker = StandaloneWorker::new();
    let ticks = || {
        let stat = fs::read_to_string(format!("/proc/{}/stat", worker.supervisor_pid)).unwrap();
        let fields: Vec<u64> =
            stat.rsplit(") ").next().unwrap().split(' ').map(|field| field.parse().unwrap_or(0)).collect();
        fields[11] + fields[12]
    };
    let silent = worker.start(json!({"shell": "exec >&- 2>&-; sleep 1000"}));

    let before = ticks();
    assert_succeeded(&worker.shell("sleep 1").await);
    let used = ticks() - before;

    assert!(used < 30, "{used} hundredths of a second");

    silent.cancel(raftq_worker::CancelMode::Kill);
    report_of(&silent).await;
    worker.end().await;
}

#[tokio::test]
async fn concurrent_commands_get_their_own_reports() {
    let worker = StandaloneWorker::new();
    let handles: Vec<TaskHandle> =
        (0..100).map(|n| worker.start(json!({"shell": format!("sleep 0.2; echo {n}; exit {}", n % 2)}))).collect();
    for (n, handle) in handles.iter().enumerate() {
        let report = report_of(handle).await;
        assert_eq!(report.stdout.text, format!("{n}\n"));
        assert_eq!(report.exit_code, Some(n as i32 % 2));
    }
    assert_eq!(worker.runner.running(), 0);
    worker.end().await;
}

#[tokio::test]
async fn sleep_op_waits_without_a_process() {
    let worker = StandaloneWorker::new();

    let report = report_of(&worker.runner.run(worker.task("sleep", json!({"seconds": 0.2})))).await;

    assert_succeeded(&report);
    assert!(report.wall_ms >= 200, "{report:?}");
    assert_eq!(report.pid, None);
    worker.end().await;
}

#[tokio::test]
async fn run_with_duplicate_lease_is_rejected() {
    let worker = StandaloneWorker::new();
    let first = worker.runner.run(task(5, "sleep", json!({"seconds": 1000})));
    let second = worker.runner.run(task(5, "exec", json!({"argv": ["true"]})));
    assert_failed(&report_of(&second).await, FailureReason::StartFailed);
    first.cancel(raftq_worker::CancelMode::Term);
    assert_failed(&report_of(&first).await, FailureReason::Killed);
    worker.end().await;
}
