//! Tests of stopping commands after a cancellation, an exceeded limit or an expired run permit, and of cleaning up
//! their child processes.

use std::{
    fs,
    time::{Duration, Instant},
};

use raftq_common::clock::boottime::Boottime;
use raftq_types::ids::LeaseId;
use raftq_worker::{AttemptOutcome, CancelMode, FailureReason, RunPermit, Runner, SupervisorHandle, Task, TaskHandle};
use serde_json::json;

use crate::harness::{
    process_table::{assert_no_process_with, processes_with, unique_marker},
    supervisor::{
        DEADLINE, StandaloneWorker, assert_failed, assert_succeeded, escaping_commands, report_of, supervisor_options,
        task, until_async,
    },
};

/// Each of these processes outlives its shell. The report must wait until the processes have exited.
#[tokio::test]
async fn report_waits_for_entire_process_tree() {
    let worker = StandaloneWorker::new();
    for (name, line, _) in escaping_commands(&unique_marker()) {
        let token = unique_marker();
        let line =
            escaping_commands(&token).into_iter().find(|escape| escape.0 == name).map_or(line, |escape| escape.1);
        let report = worker.shell(&line).await;
        assert_succeeded(&report);
        assert_no_process_with(&token, name);
    }
    worker.end().await;
}

#[tokio::test]
async fn filter_that_outlives_its_shell_writes_all_output() {
    let worker = StandaloneWorker::new();
    // The shell often exits before the filter has redirected its input.
    for _ in 0..10 {
        let report = worker.run(json!({"argv": ["bash", "-c", "echo short > >(cat)"]})).await;
        assert_succeeded(&report);
        assert_eq!(report.stdout.text, "short\n");
    }

    // The background process holds the pipe open until it is killed, so `sort` cannot finish before the shell.
    let line = "trap '' TERM; exec > >(env --default-signal=TERM sort); sleep 1000 & echo b; echo a";
    let report = worker.run(json!({"argv": ["bash", "-c", line]})).await;
    assert_succeeded(&report);
    assert_eq!(report.stdout.text, "a\nb\n");
    worker.end().await;
}

#[tokio::test]
async fn filter_that_is_stopped_fails_its_command() {
    let worker = StandaloneWorker::new();
    let token = unique_marker();
    let line = format!("echo lost > >(sleep {token})");
    let report = worker.run(json!({"argv": ["bash", "-c", line], "timeout_s": 1})).await;
    assert_failed(&report, FailureReason::Time);
    assert_no_process_with(&token, "");
    worker.end().await;
}

/// Daemons change their session and executable while they are orphans. The supervisor must not kill them as strays
/// during that transition.
#[tokio::test]
async fn daemon_lives_as_long_as_its_job() {
    let worker = StandaloneWorker::new();
    let place = tempfile::tempdir().unwrap();
    let ended = |n| place.path().join(format!("{n}")).display().to_string();
    let line = |n| {
        let daemon = format!("(setsid setsid sh -c 'exec sh -c \"sleep 0.5; echo {n}; touch {}\"' &)", ended(n));
        format!("{daemon}; until [ -e {} ]; do sleep 0.1; done", ended(n))
    };

    let handles: Vec<TaskHandle> = (0..40).map(|n: u32| worker.start(json!({"shell": line(n)}))).collect();

    for (n, handle) in handles.iter().enumerate() {
        assert_eq!(report_of(handle).await.stdout.text, format!("{n}\n"));
    }
    worker.end().await;
}

#[tokio::test]
async fn orphans_of_one_job_do_not_delay_another() {
    // The grace period outlasts the test, so a job that waited for another job's orphans would never be reported.
    let worker = StandaloneWorker::with(|options| options.grace_ms = 600_000);
    let token = unique_marker();
    let long = worker.start(json!({"shell": format!("(setsid sleep {token} &); sleep {token}; exit 0")}));
    until_async("the command runs", || processes_with(&token).len() == 3).await;

    for _ in 0..20 {
        assert_succeeded(&worker.shell("sleep 0.01").await);
    }
    assert_eq!(processes_with(&token).len(), 3);

    long.cancel(CancelMode::Kill);
    assert_failed(&report_of(&long).await, FailureReason::Killed);
    assert_no_process_with(&token, "");
    worker.end().await;
}

#[tokio::test]
async fn cancel_sends_sigterm_first() {
    let worker = StandaloneWorker::with(|options| options.grace_ms = 600_000);
    let line = "trap 'echo bye; exit 0' TERM; sleep 1000 & echo ready; wait";
    let handle = worker.start(json!({ "shell": line }));
    until_output(&handle, "ready").await;

    handle.cancel(CancelMode::Term);
    let report = report_of(&handle).await;

    assert_failed(&report, FailureReason::Killed);
    assert_eq!(report.stdout.text, "ready\nbye\n");
    assert_eq!(report.exit_code, Some(0));
    worker.end().await;
}

#[tokio::test]
async fn cancel_kills_after_grace_period() {
    let worker = StandaloneWorker::with(|options| options.grace_ms = 700);
    let deaf = worker.start(json!({"shell": "trap '' TERM; echo ready; sleep 1000; sleep 1000"}));
    until_output(&deaf, "ready").await;

    let started = Instant::now();
    deaf.cancel(CancelMode::Term);

    assert_failed(&report_of(&deaf).await, FailureReason::Killed);
    assert!(started.elapsed() >= Duration::from_millis(700), "{:?}", started.elapsed());
    worker.end().await;
}

#[tokio::test]
async fn cancel_with_kill_skips_remaining_grace_period() {
    let worker = StandaloneWorker::with(|options| options.grace_ms = 600_000);
    let deaf = worker.start(json!({"shell": "trap '' TERM; echo ready; sleep 1000; sleep 1000"}));
    until_output(&deaf, "ready").await;
    deaf.cancel(CancelMode::Term);
    deaf.cancel(CancelMode::Kill);
    assert_failed(&report_of(&deaf).await, FailureReason::Killed);
    worker.end().await;
}

#[tokio::test]
async fn cancel_right_after_run_is_not_lost() {
    let worker = StandaloneWorker::new();
    for _ in 0..20 {
        let handle = worker.start(json!({"argv": ["sleep", "1000"]}));
        handle.cancel(CancelMode::Kill);
        assert_failed(&report_of(&handle).await, FailureReason::Killed);
    }
    worker.end().await;
}

#[tokio::test]
async fn time_limit_terminates_command_and_children() {
    let worker = StandaloneWorker::new();
    let token = unique_marker();

    let report = worker.run(json!({"shell": format!("sleep {token} | sleep {token}"), "timeout_s": 0.3})).await;
    assert_failed(&report, FailureReason::Time);
    assert!(report.wall_ms >= 300, "{report:?}");
    assert_no_process_with(&token, "");

    let quick = worker.run(json!({"argv": ["true"], "timeout_s": 30})).await;
    assert_succeeded(&quick);

    worker.end().await;
}

#[tokio::test]
async fn memory_limit_covers_entire_process_tree() {
    let worker = StandaloneWorker::new();
    // A command must follow `sleep`, because the shell would otherwise exec its last command and free the memory.
    let hold = "x=$(head -c 40000000 /dev/zero | tr '\\0' x); sleep 1000; echo $x";
    let report = worker.run(json!({"shell": format!("({hold}) & ({hold}) & wait"), "max_ram_mb": 60})).await;
    assert_failed(&report, FailureReason::Ram);
    assert!(report.peak_ram_mb > 60, "{report:?}");
    worker.end().await;
}

/// Commands can exceed their memory requests while the machine has enough memory.
#[tokio::test]
async fn memory_pressure_kills_command_furthest_over_its_request() {
    let directory = tempfile::tempdir().unwrap();
    let meminfo = directory.path().join("meminfo");
    let available = |kb: u64| fs::write(&meminfo, format!("MemTotal: 32000000 kB\nMemAvailable: {kb} kB\n")).unwrap();
    available(16_000_000);
    let worker = StandaloneWorker::with(|options| options.meminfo.clone_from(&meminfo));

    let holding = |megabytes: u64, needs_ram_mb: u64| {
        let hold = format!("x=$(head -c {megabytes}000000 /dev/zero | tr '\\0' x); echo ready; sleep 1000; echo $x");
        worker.runner.run(Task { needs_ram_mb, ..worker.task("exec", json!({ "shell": hold })) })
    };
    let within = holding(150, 4_000);
    let small = holding(1, 0);
    let over = holding(100, 10);
    for handle in [&within, &small, &over] {
        until_output(handle, "ready").await;
    }
    assert_succeeded(&worker.shell("sleep 0.6").await);
    assert_eq!(worker.runner.running(), 3, "there is enough for all");

    available(900_000);
    let report = report_of(&over).await;
    assert_failed(&report, FailureReason::Ram);
    assert!(report.peak_ram_mb >= 95, "{report:?}");
    assert!(report.error.as_deref().is_some_and(|text| text.contains("low on memory")), "{report:?}");
    assert_succeeded(&worker.shell("sleep 0.6").await);
    assert_eq!(worker.runner.running(), 2, "the others have what they need, or too little to matter");

    worker.runner.kill_all(Duration::ZERO).await.unwrap();
    worker.end().await;
}

#[tokio::test]
async fn cancel_fork_bomb_kills_all_processes() {
    let worker = StandaloneWorker::new();
    let token = unique_marker();
    // The number of generations is limited, so that a failure of this test does not overload the machine.
    let born = worker.directory.path().join("born");
    let count = format!("echo >> {}", born.display());
    let bomb = format!("f() {{ {count}; [ $1 -gt 9 ] || {{ f $(($1+1)) & f $(($1+1)) & }}; sleep {token}; }}; f 0");

    let handle = worker.start(json!({ "shell": bomb }));
    // Count forks in a file. On a busy machine, forking could finish before a scan of /proc completes.
    until_async("it breeds", || fs::metadata(&born).is_ok_and(|file| file.len() > 50)).await;

    handle.cancel(CancelMode::Kill);
    assert_failed(&report_of(&handle).await, FailureReason::Killed);
    assert_no_process_with(&token, "");
    worker.end().await;
}

/// All commands run concurrently and are stopped in different ways, which keeps the machine busy.
#[tokio::test]
async fn concurrent_cancels_and_timeouts_leave_no_process() {
    let worker = StandaloneWorker::with(|options| options.grace_ms = 300);
    let token = unique_marker();
    let escapes = escaping_commands(&token);
    let handles: Vec<TaskHandle> = (0..150)
        .map(|n| {
            let stay = if n % 3 == 0 { format!("sleep {token}") } else { format!("sleep 0.{}", n % 7) };
            let line = format!("{}; {stay}", escapes[n % escapes.len()].1.trim_end_matches('&'));
            worker.start(json!({"shell": line, "timeout_s": 0.1 * (1 + n % 20) as f64}))
        })
        .collect();

    for (n, handle) in handles.iter().enumerate() {
        match n % 5 {
            0 => handle.cancel(CancelMode::Kill),
            1 => handle.cancel(CancelMode::Term),
            _ => {}
        }
    }

    for handle in &handles {
        let report = report_of(handle).await;
        let stopped = [
            AttemptOutcome::Success,
            AttemptOutcome::Failure(FailureReason::Killed),
            AttemptOutcome::Failure(FailureReason::Time),
        ];
        assert!(stopped.contains(&report.outcome), "{report:?}");
    }

    assert_no_process_with(&token, "");
    assert_succeeded(&worker.shell("true").await);
    worker.end().await;
}

#[tokio::test]
async fn kill_everything_returns_after_all_processes_exit() {
    let worker = StandaloneWorker::new();
    let tokens: Vec<String> = (0..10).map(|_| unique_marker()).collect();
    let mut handles: Vec<TaskHandle> = tokens
        .iter()
        .map(|token| worker.start(json!({"shell": format!("trap '' TERM; sleep {token}; sleep {token}")})))
        .collect();
    handles.push(worker.runner.run(worker.task("sleep", json!({"seconds": 1000}))));
    until_async("all processes run", || tokens.iter().all(|token| processes_with(token).len() == 2)).await;

    // This command has not reached the supervisor yet when the kill request arrives.
    handles.push(worker.start(json!({"argv": ["sleep", "1000"]})));
    worker.runner.kill_all(Duration::from_millis(200)).await.unwrap();

    assert!(tokens.iter().all(|token| processes_with(token).is_empty()));
    for handle in handles {
        assert_failed(&report_of(&handle).await, FailureReason::Interrupted);
    }

    assert_succeeded(&worker.shell("true").await);
    worker.end().await;
}

/// The supervisor acts without the node.
#[tokio::test]
async fn leadership_permit_expiry_interrupts_commands() {
    let directory = tempfile::tempdir().unwrap();
    let runner = Runner::new(SupervisorHandle::start(supervisor_options(directory.path().into())).unwrap());
    let early = |lease| runner.run(task(lease, "exec", json!({"argv": ["true"]})));
    let stopped = early(10);
    let waits = early(11);
    stopped.interrupt(Duration::ZERO);
    let report = report_of(&stopped).await;
    assert_failed(&report, FailureReason::Interrupted);
    assert!(!report.started);

    let token = unique_marker();
    runner.set_leadership_deadline(Boottime::now().after_ms(60_000));
    assert_succeeded(&report_of(&waits).await);
    let deaf = runner.run(task(2, "exec", json!({"shell": format!("trap '' TERM; sleep {token}; sleep {token}")})));
    until_async("the command runs", || processes_with(&token).len() == 2).await;
    let runs_out = Boottime::now().after_ms(1500);
    runner.set_leadership_deadline(runs_out);
    let sleeping = runner.run(task(3, "sleep", json!({"seconds": 1000})));
    assert_failed(&report_of(&deaf).await, FailureReason::Interrupted);
    assert_no_process_with(&token, "");
    let late_ms = Boottime::now().ms_since(runs_out);
    // SIGKILL follows after the grace period. A busy machine can delay the signal, so there is no upper bound.
    assert!(late_ms >= 200, "{late_ms} ms");
    assert_failed(&report_of(&sleeping).await, FailureReason::Interrupted);

    runner.set_leadership_deadline(Boottime::now().after_ms(60_000));
    assert_succeeded(&report_of(&runner.run(task(4, "exec", json!({"argv": ["true"]})))).await);
    runner.stop().await;
}

/// This happens when a second voter joins a single-node cluster.
#[tokio::test]
async fn deadline_after_unlimited_permit_interrupts_commands() {
    let worker = StandaloneWorker::new();
    let unlimited = worker.runner.set_leadership_deadline(Boottime::NEVER);
    let handle = worker.start(json!({"argv": ["sleep", "1000"]}));
    until_async("the command runs", || handle.pid().is_some()).await;
    until_async("there is no limit", || worker.runner.confirmed_deadline() == unlimited).await;

    let limit = worker.runner.set_leadership_deadline(Boottime::now().after_ms(100));
    until_async("the limit is confirmed", || worker.runner.confirmed_deadline() == limit).await;

    assert_failed(&report_of(&handle).await, FailureReason::Interrupted);
    worker.end().await;
}

/// If only the supervisor stalls, commands keep running as long as the node renewed their permit during the stall.
#[tokio::test]
async fn permit_renewed_during_supervisor_stall_keeps_commands_running() {
    let directory = tempfile::tempdir().unwrap();
    let supervisor = SupervisorHandle::start(supervisor_options(directory.path().into())).unwrap();
    let pid = nix::unistd::Pid::from_raw(supervisor.pid() as i32);
    let runner = Runner::new(supervisor);
    let deadline = Boottime::now().after_ms(3000);
    runner.set_leadership_deadline(deadline);

    // The commands write output, so the supervisor has other events to handle besides the socket when it resumes.
    let line = "trap '' TERM; while :; do echo; read -t 0.05 < <(:) ; done";
    let handles: Vec<TaskHandle> =
        (1..=10).map(|lease| runner.run(task(lease, "exec", json!({ "shell": line })))).collect();
    until_async("all processes run", || handles.iter().all(|handle| handle.pid().is_some())).await;

    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGSTOP).unwrap();
    runner.set_leadership_deadline(Boottime::now().after_ms(600_000));
    until_async("the first proof has run out", || Boottime::now() > deadline.after_ms(100)).await;
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGCONT).unwrap();

    assert!(handles[0].tail().await.is_some());
    assert_eq!(runner.running(), handles.len());
    runner.kill_all(Duration::ZERO).await.unwrap();
    runner.stop().await;
}

#[tokio::test]
async fn lease_expiry_interrupts_only_its_command() {
    let worker = StandaloneWorker::new();
    let leased = |lease, ms| {
        let mut task = task(lease, "exec", json!({"argv": ["sleep", "1000"]}));
        task.permit = RunPermit::Lease(Boottime::now().after_ms(ms));
        worker.runner.run(task)
    };
    let left = leased(1001, 400);
    let extended = leased(1002, 400);

    worker.runner.extend_lease(LeaseId(1002), Boottime::now().after_ms(60_000));

    assert_failed(&report_of(&left).await, FailureReason::Interrupted);
    until_async("the other runs", || extended.pid().is_some()).await;
    assert_eq!(worker.runner.running(), 1);

    extended.cancel(CancelMode::Term);
    assert_failed(&report_of(&extended).await, FailureReason::Killed);
    worker.end().await;
}

async fn until_output(handle: &TaskHandle, text: &str) {
    let give_up = Instant::now() + DEADLINE;
    while !handle.tail().await.is_some_and(|tail| tail.stdout.text.contains(text)) {
        assert!(Instant::now() < give_up, "no {text} in time");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The command's background process sends the stop signal when the supervisor terminates that process. The signal
/// therefore arrives after the command's exit and before its report, as it can in a node's graceful shutdown.
#[tokio::test]
async fn stop_signal_between_exit_and_report_keeps_success() {
    let worker = StandaloneWorker::new();
    let supervisor = worker.supervisor_pid;
    let line = format!(
        "(trap 'kill -TERM {supervisor}; sleep 0.05; exit' TERM; : > ready; while :; do sleep 0.01; done) & \
         until [ -e ready ]; do sleep 0.01; done"
    );
    assert_succeeded(&worker.run(json!({"argv": ["sh", "-c", line], "cwd": worker.directory.path()})).await);
    worker.end().await;
}
