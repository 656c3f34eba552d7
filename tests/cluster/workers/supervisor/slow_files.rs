//! A file that is slow to open, as on a hung network share, delays only the jobs that use it.

use std::{
    fs::{self, File},
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    process::Command,
};

use nix::{
    libc,
    sys::signal::{SigHandler, Signal, kill, signal},
    unistd::Pid,
};
use raftq_common::clock::boottime::Boottime;
use raftq_worker::{CancelMode, FailureReason, TaskHandle};
use serde_json::{Value, json};

use crate::harness::supervisor::{StandaloneWorker, assert_failed, assert_succeeded, report_of, until_async};

/// The spec fields that refer to a file which is opened when the command starts.
const FILE_FIELDS: [&str; 5] = ["argv", "stdin_file", "stdout_file", "stderr_file", "env_file"];

/// A file with a write lease, which blocks every `open` and `execve` until this value is dropped.
struct SlowFile {
    field: &'static str,
    path: PathBuf,
    file: File,
}

impl SlowFile {
    /// The content is valid as a program, as input and as an environment file.
    fn new(worker: &StandaloneWorker, field: &'static str) -> Self {
        let path = worker.directory.path().join(field);
        // A child process writes the file, because a writable descriptor could leak into a concurrent test's fork.
        let script = r#"echo '#!/bin/sh' > "$0" && echo 'A=$(touch "$0.ran")' >> "$0" && chmod 755 "$0""#;
        assert!(Command::new("sh").args(["-c", script]).arg(&path).status().unwrap().success());
        // SAFETY: no handler is installed. The kernel sends SIGIO to the holder of a lease when another process waits.
        unsafe { signal(Signal::SIGIO, SigHandler::SigIgn) }.unwrap();
        let slow = Self { field, file: File::open(&path).unwrap(), path };
        assert_eq!(slow.set_lease(libc::F_WRLCK), 0, "{}", std::io::Error::last_os_error());
        slow
    }

    fn set_lease(&self, kind: i32) -> i32 {
        // SAFETY: the descriptor is open, and no memory is passed.
        unsafe { libc::fcntl(self.file.as_raw_fd(), libc::F_SETLEASE, kind) }
    }

    /// Waits until another process blocks on the file. The kernel then reports the lease type that the holder must
    /// downgrade to.
    async fn until_blocking(&self) {
        // SAFETY: the descriptor is open, and no memory is passed.
        let lease = || unsafe { libc::fcntl(self.file.as_raw_fd(), libc::F_GETLEASE) };
        until_async("something waits for the file", || lease() != libc::F_WRLCK).await;
    }

    /// Returns a spec that refers to this file in `field`.
    fn command(&self) -> Value {
        match self.field {
            "argv" => json!({"argv": [self.path]}),
            field => json!({"argv": ["true"], field: self.path}),
        }
    }
}

impl Drop for SlowFile {
    fn drop(&mut self) {
        self.set_lease(libc::F_UNLCK);
    }
}

async fn pid_of(handle: &TaskHandle) -> i32 {
    until_async("the process exists", || handle.pid().is_some()).await;
    handle.pid().unwrap()
}

fn is_gone(pid: i32) -> bool {
    !Path::new(&format!("/proc/{pid}")).exists()
}

fn has_run(worker: &StandaloneWorker) -> bool {
    worker.directory.path().join("argv.ran").exists()
}

#[tokio::test]
async fn start_with_slow_file_delays_no_other_job() {
    let worker = StandaloneWorker::new();
    let files = FILE_FIELDS.map(|field| SlowFile::new(&worker, field));
    let bystander = worker.start(json!({"argv": ["sleep", "1000"]}));
    let stuck: Vec<TaskHandle> = files.iter().cycle().take(50).map(|slow| worker.start(slow.command())).collect();
    for handle in &stuck {
        pid_of(handle).await;
    }
    for slow in &files {
        slow.until_blocking().await;
    }

    assert_eq!(worker.shell("echo unaffected").await.stdout.text, "unaffected\n");
    until_async("only the quick job has ended", || worker.runner.running() == stuck.len() + 1).await;

    drop(files);
    for handle in &stuck {
        assert_succeeded(&report_of(handle).await);
    }
    assert!(has_run(&worker));

    bystander.cancel(CancelMode::Kill);
    assert_failed(&report_of(&bystander).await, FailureReason::Killed);
    worker.end().await;
}

#[tokio::test]
async fn cancel_during_stuck_start_kills_without_grace() {
    let worker = StandaloneWorker::with(|options| options.grace_ms = 600_000);

    for field in FILE_FIELDS {
        let slow = SlowFile::new(&worker, field);
        let handle = worker.start(slow.command());
        let pid = pid_of(&handle).await;
        slow.until_blocking().await;
        handle.cancel(CancelMode::Term);
        assert_failed(&report_of(&handle).await, FailureReason::Killed);
        until_async("the child is gone", || is_gone(pid)).await;
    }

    assert!(!has_run(&worker));
    worker.end().await;
}

#[tokio::test]
async fn time_limit_during_stuck_start_reports_the_cause() {
    let worker = StandaloneWorker::new();
    let slow = SlowFile::new(&worker, "argv");
    // The supervisor's memory, which the child still shares, must not count toward the RAM limit.
    let report = worker.run(json!({"argv": [slow.path], "timeout_s": 0.5, "max_ram_mb": 1})).await;
    assert_failed(&report, FailureReason::Time);
    assert!(report.error.as_deref().unwrap().starts_with("stopped while starting"), "{report:?}");
    worker.end().await;
}

#[tokio::test]
async fn deadline_during_stuck_start_prevents_the_command() {
    let worker = StandaloneWorker::with(|options| options.loss_grace_ms = 600_000);
    let slow = SlowFile::new(&worker, "argv");
    let handle = worker.start(slow.command());
    let pid = pid_of(&handle).await;
    slow.until_blocking().await;

    worker.runner.set_leadership_deadline(Boottime::now());

    assert_failed(&report_of(&handle).await, FailureReason::Interrupted);
    until_async("the child is gone", || is_gone(pid)).await;
    drop(slow);
    assert!(!has_run(&worker));
    worker.end().await;
}

/// If the child kept the supervisor's socket open, the node would only notice through its pings.
#[tokio::test]
async fn supervisor_death_during_stuck_start_leaves_no_process() {
    let worker = StandaloneWorker::with(|options| options.unanswered_max = u32::MAX);
    let slow = SlowFile::new(&worker, "argv");
    let handle = worker.start(slow.command());
    let pid = pid_of(&handle).await;
    slow.until_blocking().await;

    kill(Pid::from_raw(worker.supervisor_pid as i32), Signal::SIGKILL).unwrap();

    assert_failed(&report_of(&handle).await, FailureReason::LostContact);
    assert!(is_gone(pid));
    worker.end().await;
}

/// After SIGCONT, `epoll_wait` fails with EINTR, so the supervisor checks its deadlines before it sees any event.
#[tokio::test]
async fn exit_during_supervisor_stall_is_not_a_timeout() {
    const LIMIT_S: u64 = 2;
    let worker = StandaloneWorker::new();
    let supervisor = Pid::from_raw(worker.supervisor_pid as i32);
    let go = worker.directory.path().join("go");
    let wait = r#"until [ -e "$0" ]; do sleep 0.01; done"#;
    let handle = worker.start(json!({"argv": ["sh", "-c", wait, go], "timeout_s": LIMIT_S}));
    let pid = pid_of(&handle).await;
    let past_limit = Boottime::now().after_ms(LIMIT_S * 1000 + 10);
    let is_in_state = |pid: i32, state: &str| fs::read_to_string(format!("/proc/{pid}/stat")).unwrap().contains(state);

    kill(supervisor, Signal::SIGSTOP).unwrap();
    until_async("the supervisor has stopped", || is_in_state(supervisor.as_raw(), ") T ")).await;
    fs::write(&go, "").unwrap();
    until_async("the command has exited", || is_in_state(pid, ") Z ")).await;
    until_async("the time limit has passed", || Boottime::now() > past_limit).await;
    kill(supervisor, Signal::SIGCONT).unwrap();

    assert_succeeded(&report_of(&handle).await);
    worker.end().await;
}

#[test]
fn slow_result_files_use_no_shared_blocking_thread() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let worker = StandaloneWorker::new();
        let slow = SlowFile::new(&worker, "argv");
        let link = |variable: &str| format!("ln -s {} ${variable}", slow.path.display());

        let result = worker.start(json!({"shell": link("RAFTQ_RESULT_FILE")}));
        slow.until_blocking().await;
        let checkpoint =
            worker.start(json!({"shell": link("RAFTQ_CHECKPOINT_FILE") + "; sleep 1000", "timeout_s": 1.5}));

        assert_eq!(worker.shell("echo 7 > $RAFTQ_RESULT_FILE").await.result.as_deref(), Some("7\n"));

        result.cancel(CancelMode::Term);
        assert_failed(&report_of(&result).await, FailureReason::Killed);
        assert_failed(&report_of(&checkpoint).await, FailureReason::Time);
        worker.end().await;
    });
}

#[tokio::test]
async fn redirect_to_own_stream_is_captured() {
    let worker = StandaloneWorker::new();
    let report = worker.run(json!({"shell": "echo merged >&2", "stderr_file": "/dev/stdout"})).await;
    assert_eq!(report.stdout.text, "merged\n", "{report:?}");
    worker.end().await;
}
