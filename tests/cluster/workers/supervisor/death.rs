//! Tests that no command outlives a killed or stopped node or supervisor.

use super::*;
use crate::harness::{Tier, skip};
use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

const STAND_IN_LINE: &str = "RAFTQ_TEST_STAND_IN";

/// Simulates a node in a separate process, which the tests below start. The process runs one command and renews its
/// permit until it is killed or stopped.
#[tokio::test]
#[ignore = "not a test: started by the tests of this file"]
async fn stand_in() {
    let Ok(line) = std::env::var(STAND_IN_LINE) else { return };
    let directory = tempfile::tempdir().unwrap();
    let runner = Runner::new(SupervisorHandle::start(options(directory.path().into())).unwrap());
    let alive = || _ = runner.set_leadership_deadline(Boottime::now().after_ms(2000));
    alive();
    let handle = runner.run(task(1, "exec", json!({ "shell": line })));
    until_async("it runs", || handle.pid().is_some()).await;
    println!("running");
    loop {
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(50)) => alive(),
            report = handle.wait() => {
                println!("ended {:?}", report.outcome);
                std::future::pending::<()>().await;
            }
        }
    }
}

struct StandIn {
    process: Child,
    output: BufReader<std::process::ChildStdout>,
}

impl StandIn {
    fn start(line: &str) -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "workers::supervisor::death::stand_in", "--ignored", "--nocapture", "--test-threads=1"])
            .env(STAND_IN_LINE, line)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let mut stand_in = Self { process, output };
        stand_in.line_with("running");
        stand_in
    }

    fn line_with(&mut self, text: &str) -> String {
        let mut line = String::new();
        while !line.contains(text) {
            line.clear();
            assert!(self.output.read_line(&mut line).unwrap() > 0, "the stand-in has ended");
        }
        line
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.process.id() as i32), signal).unwrap();
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Returns a shell command that starts all [`escapes`] and then waits, and the number of processes with the token.
fn all_escapes(token: &str) -> (String, usize) {
    let escapes = escapes(token);
    let line: String = escapes.iter().map(|(_, line, _)| format!("{line}\n")).collect();
    (format!("{line} sleep {token}"), escapes.iter().map(|(_, _, count)| count).sum::<usize>())
}

#[test]
fn killed_node_leaves_no_process() {
    let token = unique();
    let (line, count) = all_escapes(&token);
    let stand_in = StandIn::start(&line);
    until("all run", || living(&token).len() >= count);
    let supervisor = supervisor_of(stand_in.process.id());
    drop(stand_in);
    until("none is left", || living(&token).is_empty());
    until("the supervisor has ended", || !living("__supervisor").contains(&supervisor));
}

/// The supervisor must act, because the stopped node cannot.
#[test]
fn stopped_node_leaves_no_process() {
    let token = unique();
    let (line, count) = all_escapes(&token);
    let mut stand_in = StandIn::start(&line);
    until("all run", || living(&token).len() >= count);
    stand_in.signal(Signal::SIGSTOP);
    until("none is left", || living(&token).is_empty());
    stand_in.signal(Signal::SIGCONT);
    assert!(stand_in.line_with("ended").contains("Interrupted"));
}

/// Later commands still run, and a lost command is distinguished from a canceled
/// command.
#[tokio::test]
async fn killed_supervisor_loses_its_commands_and_is_replaced() {
    let bench = Bench::new();
    let token = unique();
    let bystander = bench.start(json!({"shell": format!("(setsid sleep {token} &) ; sleep {token} | sleep {token}")}));
    until_async("it runs", || living(&token).len() >= 3).await;
    let killer = bench.start(json!({"shell": "kill -9 $PPID; sleep 1000"}));
    for handle in [bystander, killer] {
        let report = report_of(&handle).await;
        failed(&report, FailureReason::LostContact);
        assert!(report.started);
    }
    none_lives(&token, "");
    let give_up = Instant::now() + DEADLINE;
    while bench.shell("true").await.outcome != AttemptOutcome::Success {
        assert!(Instant::now() < give_up, "no new supervisor");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    bench.end().await;
}

/// Processes that are fully detached from their parent remain in the supervisor's cgroup. The test needs Linux 5.14 or
/// later, and root or a delegated cgroup.
#[tokio::test]
async fn killed_supervisor_leaves_no_detached_process() {
    let bench = Bench::new();
    let token = unique();
    let handle = bench.start(json!({"shell": format!("env -i /usr/bin/setsid sleep {token} & sleep {token}")}));
    until_async("it runs", || living(&token).len() >= 2).await;
    let cgroup = fs::read_to_string(format!("/proc/{}/cgroup", bench.supervisor)).unwrap();
    if !cgroup.contains("/raftq-") {
        return skip(Tier::Release, "it cannot create a cgroup");
    }
    kill(Pid::from_raw(bench.supervisor as i32), Signal::SIGKILL).unwrap();
    failed(&report_of(&handle).await, FailureReason::LostContact);
    none_lives(&token, "");
    bench.end().await;
}

/// The test shortens the timeout, which is ten seconds on a node.
#[tokio::test]
async fn supervisor_that_hangs_is_replaced() {
    let bench = Bench::with(|options| options.unanswered_max = 6);
    let token = unique();
    let handle = bench.start(json!({"shell": format!("kill -STOP $PPID; sleep {token} | sleep {token}")}));
    failed(&report_of(&handle).await, FailureReason::LostContact);
    none_lives(&token, "");
    bench.end().await;
}

#[tokio::test]
async fn supervisor_ignores_service_wide_signals() {
    let bench = Bench::new();
    let report = bench.shell("kill -TERM $PPID; kill -INT $PPID; kill -HUP $PPID; sleep 0.1; echo alive").await;
    succeeded(&report);
    succeeded(&bench.shell("true").await);
    bench.end().await;
}

fn supervisor_of(node: u32) -> i32 {
    let is_child = |pid: &i32| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit(") ").next().and_then(|rest| rest.split(' ').nth(1)) == Some(&node.to_string())
    };
    living("__supervisor").into_iter().find(is_child).expect("the stand-in has a supervisor")
}
