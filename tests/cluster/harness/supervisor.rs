//! Runs commands through the worker library and a real supervisor process, without a cluster.
#![allow(clippy::unwrap_used, reason = "helpers of tests, as the tests themselves")]

use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use raftq_common::clock::boottime::Boottime;
use raftq_types::ids::{JobId, LeaseId};
use raftq_worker::{
    AttemptOutcome, AttemptReport, ClusterAccess, FailureReason, RunPermit, Runner, SupervisorHandle,
    SupervisorOptions, Task, TaskHandle,
};
use serde_json::{Value, json};

use super::cli::BINARY;

pub const DEADLINE: Duration = Duration::from_secs(20);

/// A runner and its supervisor process, without a cluster. The run permit outlasts any test.
pub struct StandaloneWorker {
    pub runner: Runner,
    pub supervisor_pid: u32,
    pub directory: tempfile::TempDir,
    next_lease: AtomicU64,
}

impl StandaloneWorker {
    pub fn new() -> Self {
        Self::with(|_| ())
    }

    pub fn with(change: impl FnOnce(&mut SupervisorOptions)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut options = supervisor_options(directory.path().join("scratch"));
        change(&mut options);

        let supervisor = SupervisorHandle::start(options).unwrap();
        let supervisor_pid = supervisor.pid();
        let runner = Runner::new(supervisor);
        runner.set_leadership_deadline(Boottime::now().after_ms(600_000));
        Self { runner, supervisor_pid, directory, next_lease: AtomicU64::new(1) }
    }

    pub fn task(&self, kind: &str, args: Value) -> Task {
        task(self.next_lease.fetch_add(1, Ordering::Relaxed), kind, args)
    }

    pub fn start(&self, args: Value) -> TaskHandle {
        self.runner.run(self.task("exec", args))
    }

    pub async fn run(&self, args: Value) -> Arc<AttemptReport> {
        report_of(&self.start(args)).await
    }

    pub async fn shell(&self, line: &str) -> Arc<AttemptReport> {
        self.run(json!({ "shell": line })).await
    }

    /// Stops the runner and checks that the scratch directory is empty.
    pub async fn end(self) {
        tokio::time::timeout(DEADLINE, self.runner.stop()).await.expect("the runner stops");
        let left: Vec<_> = fs::read_dir(self.directory.path().join("scratch")).unwrap().collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

pub fn supervisor_options(scratch: PathBuf) -> SupervisorOptions {
    SupervisorOptions { program: BINARY.into(), grace_ms: 500, loss_grace_ms: 200, ..SupervisorOptions::new(scratch) }
}

pub fn task(lease: u64, kind: &str, args: Value) -> Task {
    Task {
        job: JobId(17),
        op: 2,
        attempt: 3,
        lease: LeaseId(lease),
        kind: kind.into(),
        args: args.to_string(),
        environment: None,
        cluster: ClusterAccess { servers: "127.0.0.1:7401".into(), ca: None },
        needs_credential: false,
        checkpoint: None,
        results: None,
        keep_output: false,
        replaces_stdout: false,
        declared_outputs: Vec::new(),
        needs_ram_mb: 0,
        scheduled_at: None,
        grace_ms: None,
        permit: RunPermit::Leadership,
    }
}

pub async fn report_of(handle: &TaskHandle) -> Arc<AttemptReport> {
    tokio::time::timeout(DEADLINE, handle.wait()).await.expect("the task ends")
}

pub fn assert_failed(report: &Arc<AttemptReport>, reason: FailureReason) {
    assert_eq!(report.outcome, AttemptOutcome::Failure(reason), "{report:?}");
}

pub fn assert_succeeded(report: &Arc<AttemptReport>) {
    assert_eq!(report.outcome, AttemptOutcome::Success, "{report:?}");
}

pub fn until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline, "not in time: {description}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub async fn until_async(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline, "not in time: {description}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until the supervisor has measured at least `ram_mb` for the command.
pub async fn until_measured(handle: &TaskHandle, ram_mb: u64) {
    let deadline = Instant::now() + DEADLINE;
    while handle.tail().await.is_none_or(|tail| tail.ram_mb < ram_mb) {
        assert!(Instant::now() < deadline, "{ram_mb} MB were not measured in time");
        if let Ok(report) = tokio::time::timeout(Duration::from_millis(5), handle.wait()).await {
            panic!("it has ended before {ram_mb} MB were measured: {report:?}");
        }
    }
}

/// Returns the ways in which child processes can outlive a command, as `(name, line, count)`. Each line exits
/// immediately and leaves `count` processes with the token.
pub fn escaping_commands(token: &str) -> Vec<(&'static str, String, usize)> {
    vec![
        ("background", format!("sleep {token} &"), 1),
        ("pipeline", format!("sleep {token} | grep {token} &"), 2),
        ("session", format!("setsid sleep {token} &"), 1),
        ("daemon", format!("(setsid sh -c 'sleep {token} & sleep {token}' &)"), 3),
        ("no environment", format!("env -i /usr/bin/setsid sleep {token} &"), 1),
        ("deaf", format!("sh -c 'trap \"\" TERM HUP INT; while :; do sleep 1; done; : {token}' &"), 1),
        ("stopped", format!("sh -c 'kill -STOP $$; : {token}' &"), 1),
    ]
}
