//! Tests that no command outlives a killed or stopped node or supervisor.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use raftq_common::clock::boottime::Boottime;
use raftq_worker::{AttemptOutcome, FailureReason, Runner, SupervisorHandle};
use serde_json::json;

use crate::harness::{
    Tier,
    process_table::{assert_no_process_with, processes_with, unique_marker},
    skip,
    supervisor::{
        DEADLINE, StandaloneWorker, assert_failed, assert_succeeded, escaping_commands, report_of, supervisor_options,
        task, until, until_async,
    },
};

/// The environment variable that passes the shell command to [`simulated_node`].
const COMMAND_VARIABLE: &str = "RAFTQ_TEST_STAND_IN";

/// Simulates a node in a separate process, which the tests below start. The process runs one command and renews its
/// permit until it is killed or stopped.
#[tokio::test]
#[ignore = "not a test: started by the tests of this file"]
async fn simulated_node() {
    let Ok(line) = std::env::var(COMMAND_VARIABLE) else { return };
    let directory = tempfile::tempdir().unwrap();
    let runner = Runner::new(SupervisorHandle::start(supervisor_options(directory.path().into())).unwrap());
    let renew_permit = || _ = runner.set_leadership_deadline(Boottime::now().after_ms(2000));
    renew_permit();

    let handle = runner.run(task(1, "exec", json!({ "shell": line })));
    until_async("the command runs", || handle.pid().is_some()).await;
    println!("running");

    loop {
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(50)) => renew_permit(),
            report = handle.wait() => {
                println!("ended {:?}", report.outcome);
                std::future::pending::<()>().await;
            }
        }
    }
}

/// A copy of this test binary that runs [`simulated_node`]. Dropping it kills the process.
struct NodeProcess {
    process: Child,
    output: BufReader<std::process::ChildStdout>,
}

impl NodeProcess {
    fn start(line: &str) -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "workers::supervisor::death::simulated_node",
                "--ignored",
                "--nocapture",
                "--test-threads=1",
            ])
            .env(COMMAND_VARIABLE, line)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let mut node = Self { process, output };
        node.wait_for_line("running");
        node
    }

    fn wait_for_line(&mut self, text: &str) -> String {
        let mut line = String::new();
        while !line.contains(text) {
            line.clear();
            assert!(self.output.read_line(&mut line).unwrap() > 0, "the node has ended");
        }
        line
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.process.id() as i32), signal).unwrap();
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Returns a shell command that starts all [`escaping_commands`] and then waits, and the number of processes
/// with the token.
fn all_escapes(token: &str) -> (String, usize) {
    let escapes = escaping_commands(token);
    let line: String = escapes.iter().map(|(_, line, _)| format!("{line}\n")).collect();
    (format!("{line} sleep {token}"), escapes.iter().map(|(_, _, count)| count).sum::<usize>())
}

#[test]
fn killed_node_leaves_no_process() {
    let token = unique_marker();
    let (line, count) = all_escapes(&token);
    let node = NodeProcess::start(&line);
    until("all processes run", || processes_with(&token).len() >= count);
    let supervisor = supervisor_of(node.process.id());

    drop(node);

    until("no process is left", || processes_with(&token).is_empty());
    until("the supervisor has ended", || !processes_with("__supervisor").contains(&supervisor));
}

/// The supervisor must act, because the stopped node cannot.
#[test]
fn stopped_node_leaves_no_process() {
    let token = unique_marker();
    let (line, count) = all_escapes(&token);
    let mut node = NodeProcess::start(&line);
    until("all processes run", || processes_with(&token).len() >= count);

    node.signal(Signal::SIGSTOP);
    until("no process is left", || processes_with(&token).is_empty());

    node.signal(Signal::SIGCONT);
    assert!(node.wait_for_line("ended").contains("Interrupted"));
}

/// Later commands still run, and a lost command is distinguished from a canceled command.
#[tokio::test]
async fn killed_supervisor_loses_its_commands_and_is_replaced() {
    let worker = StandaloneWorker::new();
    let token = unique_marker();
    let bystander = worker.start(json!({"shell": format!("(setsid sleep {token} &) ; sleep {token} | sleep {token}")}));
    until_async("the command runs", || processes_with(&token).len() >= 3).await;

    let killer = worker.start(json!({"shell": "kill -9 $PPID; sleep 1000"}));
    for handle in [bystander, killer] {
        let report = report_of(&handle).await;
        assert_failed(&report, FailureReason::LostContact);
        assert!(report.started);
    }
    assert_no_process_with(&token, "");

    let deadline = Instant::now() + DEADLINE;
    while worker.shell("true").await.outcome != AttemptOutcome::Success {
        assert!(Instant::now() < deadline, "no new supervisor");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    worker.end().await;
}

/// Processes that are fully detached from their parent remain in the supervisor's cgroup. The test needs Linux 5.14 or
/// later, and root or a delegated cgroup.
#[tokio::test]
async fn killed_supervisor_leaves_no_detached_process() {
    let worker = StandaloneWorker::new();
    let token = unique_marker();
    let handle = worker.start(json!({"shell": format!("env -i /usr/bin/setsid sleep {token} & sleep {token}")}));
    until_async("the command runs", || processes_with(&token).len() >= 2).await;

    let cgroup = fs::read_to_string(format!("/proc/{}/cgroup", worker.supervisor_pid)).unwrap();
    if !cgroup.contains("/raftq-") {
        return skip(Tier::Release, "it cannot create a cgroup");
    }

    kill(Pid::from_raw(worker.supervisor_pid as i32), Signal::SIGKILL).unwrap();

    assert_failed(&report_of(&handle).await, FailureReason::LostContact);
    assert_no_process_with(&token, "");
    worker.end().await;
}

/// The test shortens the timeout, which is ten seconds on a node.
#[tokio::test]
async fn supervisor_that_hangs_is_replaced() {
    let worker = StandaloneWorker::with(|options| options.unanswered_max = 6);
    let token = unique_marker();
    let handle = worker.start(json!({"shell": format!("kill -STOP $PPID; sleep {token} | sleep {token}")}));
    assert_failed(&report_of(&handle).await, FailureReason::LostContact);
    assert_no_process_with(&token, "");
    worker.end().await;
}

#[tokio::test]
async fn supervisor_ignores_service_wide_signals() {
    let worker = StandaloneWorker::new();
    let report = worker.shell("kill -TERM $PPID; kill -INT $PPID; kill -HUP $PPID; sleep 0.1; echo alive").await;
    assert_succeeded(&report);
    assert_succeeded(&worker.shell("true").await);
    worker.end().await;
}

fn supervisor_of(node: u32) -> i32 {
    let is_child = |pid: &i32| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit(") ").next().and_then(|rest| rest.split(' ').nth(1)) == Some(&node.to_string())
    };
    processes_with("__supervisor").into_iter().find(is_child).expect("the node has a supervisor")
}
