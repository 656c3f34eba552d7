//! Tests of how `raftq worker` claims jobs, reports results and shuts down. Lost leases are tested in
//! `leases.rs`, and commands that kill their worker in `failure.rs`.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{BINARY, Call, Cluster, Process, SETTLE, Session, eventually, stays};

fn command(session: &Session, line: &str, more: Value) -> u64 {
    let mut spec = json!({"queue": "remote", "shell": line});
    spec.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    session.submit(&spec)
}

#[test]
fn worker_claims_and_starts_several_jobs_in_one_entry() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let specs = vec![json!({"queue": "remote", "shell": "sleep 300"}); 3];
    let ids = session.submit_each(&specs);
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "3"]);
    let versions: Vec<Value> = ids.iter().map(|id| session.wait_status(*id, "running")["version"].clone()).collect();
    assert!(versions.iter().all(|version| *version == versions[0]), "not in one entry: {versions:?}");
}

#[test]
fn worker_finishes_and_claims_next_job_in_one_entry() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let first = command(&session, "sleep 0.5", json!({}));
    let next = command(&session, "sleep 300", json!({}));

    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    let running = session.wait_status(next, "running");

    let ended = session.job(first);
    assert_eq!(ended["status"], "success");
    assert_eq!(ended["version"], running["version"]);
}

#[test]
fn worker_reports_pid_of_each_command() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let file = cluster.directory().join("pid");
    let long =
        command(&session, &format!("echo $$ > {0}; while test -f {0}; do sleep 0.05; done", file.display()), json!({}));

    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    let running = eventually("the job says which process it is", Duration::from_secs(20), || {
        let pid: u64 = fs::read_to_string(&file).ok()?.trim().parse().ok()?;
        (session.job(long)["ops"][0]["pid"] == pid).then_some(pid)
    });

    let short = command(&session, "echo $$", json!({"keep_output": true}));
    fs::remove_file(&file).expect("it was read");
    let job = session.wait_status(long, "success");
    let attempt = &job["ops"][0]["history"][0];
    assert_eq!(attempt["pid"], json!(running), "{job}");
    assert!(attempt["host"].is_string(), "{job}");

    // The worker claimed this job in the request that finished the previous job. The command exited before the worker
    // reported its PID.
    let job = session.wait_status(short, "success");
    let attempt = &job["ops"][0]["history"][0];
    assert_eq!(attempt["pid"].to_string(), attempt["stdout"].as_str().unwrap_or("").trim(), "{job}");
}

/// The worker reports several jobs in one request, even if one of the reports is rejected.
#[test]
fn worker_batches_reports_despite_one_expired_lease() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let go = cluster.directory().join("go");
    let again = cluster.directory().join("again");
    let line = format!("echo '::raftq log begun'; while ! test -e {}; do sleep 0.05; done", go.display());
    let running: Vec<u64> = (0..3).map(|_| command(&session, &line, json!({"lease_ms": 60_000}))).collect();
    let line = format!("test -e {0} && exit 0; touch {0}; sleep 300", again.display());
    let lost = command(&session, &line, json!({"lease_ms": 4000}));

    let worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "4"]);
    for id in &running {
        eventually("its line is in the log", Duration::from_secs(20), || {
            (log(&session, *id) == ["begun"]).then_some(())
        });
    }
    eventually("the short lease runs too", Duration::from_secs(20), || again.exists().then_some(()));
    session.wait_status(lost, "running");

    // The commands exit while the worker is paused. The job with the short lease is lost, because its lease expires
    // first.
    worker.pause();
    fs::write(&go, "").unwrap();
    session.wait_status(lost, "queued");
    worker.resume();

    let versions = running.iter().map(|id| session.wait_status(*id, "success")["version"].to_string());
    let entries: BTreeSet<String> = versions.collect();
    assert!(entries.len() < running.len(), "each end was told by itself: {entries:?}");
    let job = session.wait_status(lost, "success");
    assert_eq!(job["attempts"], 2, "{job}");
    assert_eq!(job["lost"], 1, "{job}");

    for id in running {
        let job = session.job(id);
        assert_eq!(job["attempts"], 1, "{job}");
        assert_eq!(job["lost"], 0, "{job}");
        assert_eq!(log(&session, id), ["begun"], "told once");
    }
}

/// Returns the text of each line in a job's log.
fn log(session: &Session, id: u64) -> Vec<String> {
    let log = session.get(&format!("/v1/jobs/{id}/log")).ok();
    let lines = log["log"].as_array().unwrap_or_else(|| panic!("no log: {log}"));
    lines.iter().map(|line| line["text"].as_str().unwrap_or_default().to_owned()).collect()
}

#[test]
fn failover_loses_no_job_of_remote_worker() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let runs = cluster.directory().join("runs");
    let go = cluster.directory().join("go");
    let line = format!("echo $$ >> {}; while ! test -e {}; do sleep 0.05; done", runs.display(), go.display());
    let id = command(&session, &line, json!({}));

    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--lease", "4s"]);
    let lines = || fs::read_to_string(&runs).unwrap_or_default().lines().count();
    eventually("the command runs", Duration::from_secs(20), || (lines() == 1).then_some(()));

    cluster.kill_leader();
    // A later lease of the same length expires, so the worker must have renewed its own with the new leader.
    let barrier = session.submit(&session.task(1));
    assert_eq!(session.claim_with(json!({"start": true, "lease_ms": 4_000})).len(), 1);
    session.wait_status(barrier, "queued");
    assert_eq!(session.status(id), "running");

    fs::write(&go, "").unwrap();
    let job = session.wait_status(id, "success");
    assert_eq!(job["attempts"], 1, "{job}");
    assert_eq!(job["lost"], 0, "{job}");
    assert_eq!(lines(), 1, "{job}");
}

#[test]
fn worker_at_max_time_releases_unfinished_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let long = command(&session, "sleep 300", json!({"retries": 2, "rerun_on_loss": true}));
    let too_long = command(&session, "true", json!({"needs": {"time_s": 3600}}));
    let short = command(&session, "true", json!({"needs": {"time_s": 1}}));

    let arguments = ["worker", "--queue", "remote", "--slots", "3", "--max-time", "9s"];
    let (code, _) = Process::output(&cluster, &arguments);
    assert_eq!(code, Some(0));
    assert_eq!(session.status(short), "success");

    let job = session.job(long);
    assert_eq!(job["status"], "queued", "{job}");
    assert_eq!(job["lost"], 1, "no worker lives longer, so the attempt is lost: {job}");
    assert_eq!(job["retries_left"], 2, "a lost attempt uses no retry: {job}");
    assert!(job.to_string().contains("interrupted"), "{job}");

    let job = session.job(too_long);
    assert_eq!(job["status"], "queued", "it would not have ended in time");
    assert_eq!(job["attempts"], 0, "it would not have ended in time");
}

#[test]
fn worker_never_exceeds_its_resources() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let needs = |needs: Value| command(&session, "sleep 300", json!({"needs": needs}));
    let first = needs(json!({"cores": 0.6}));
    let second = needs(json!({"cores": 0.6}));
    let large = needs(json!({"ram_mb": 1001}));
    let small = needs(json!({"cores": 0.4}));

    let arguments = ["worker", "--queue", "remote", "--slots", "4", "--cores", "1", "--ram", "1000M"];
    let _worker = Process::start(&cluster, "worker", &arguments);
    session.wait_status(first, "running");
    session.wait_status(small, "running");
    // Claims take jobs in order, so the claim of the last job has skipped these two.
    assert_eq!(session.status(second), "queued");
    assert_eq!(session.status(large), "queued");

    session.verb(first, "cancel", json!({"kill": true}));
    session.wait_status(second, "running");
    assert_eq!(session.status(large), "queued");
}

#[test]
fn worker_with_exit_when_idle_runs_all_jobs_first() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let ids: Vec<u64> = (0..5).map(|_| command(&session, "sleep 0.2", json!({}))).collect();

    let (code, _) = Process::output(&cluster, &["worker", "--queue", "remote", "--slots", "2", "--exit-when-idle"]);

    assert_eq!(code, Some(0));
    assert!(ids.iter().all(|id| session.status(*id) == "success"));

    let left = session.get("/v1/workers").ok();
    let names = left["workers"].as_array().unwrap().iter().map(|worker| worker["kind"].clone());
    assert_eq!(names.filter(|kind| kind == "runner").count(), 0, "it has left the registry: {left}");
}

#[test]
fn worker_with_idle_time_waits_for_more_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let arguments = ["worker", "--queue", "remote", "--slots", "1", "--exit-when-idle", "--idle-time", "3s"];
    let worker = Process::start(&cluster, "worker", &arguments);

    for _ in 0..2 {
        let id = command(&session, "true", json!({}));
        session.wait_status(id, "success");
        stays("it waits", Duration::from_secs(1), || session.job(id)["attempts"] == 1);
    }

    assert_eq!(worker.ended(Duration::from_secs(20)), Some(0));
}

/// The deadline for a worker to exit without a leader. The regular shutdown timeout of 25 s is longer, so the worker
/// must detect that the cluster is unavailable.
const END_UNSERVED: Duration = Duration::from_secs(20);

/// Kills all nodes except one, and waits until the survivor reports that there is no leader.
fn leave_a_minority(cluster: &Cluster) {
    let alone = cluster.followers()[0].id;
    cluster.nodes.iter().filter(|node| node.id != alone).for_each(|node| node.kill());
    let call = Call::get("/v1/queues").header("raftq-timeout-ms", "200");
    eventually("nobody leads", Duration::from_secs(20), || {
        let response = cluster.client_of(cluster.node(alone)).attempt(&call).ok()?;
        (response.code() == "no_leader").then_some(())
    });
}

#[test]
fn stop_idle_worker_without_leader_exits_cleanly() {
    let cluster = Cluster::start();
    let arguments = ["worker", "--queue", "remote", "--slots", "1"];
    let workers = ["term", "interrupt"].map(|name| Process::start(&cluster, name, &arguments));
    let client = cluster.client();
    eventually("both are there", Duration::from_secs(20), || {
        let workers = client.get("/v1/workers").ok();
        (workers["workers"].as_array()?.iter().filter(|worker| worker["kind"] == "runner").count() == 2).then_some(())
    });

    leave_a_minority(&cluster);
    workers[0].terminate();
    workers[1].interrupt();

    for worker in workers {
        assert_eq!(worker.ended(END_UNSERVED), Some(0), "it held nothing");
    }
}

#[test]
fn stop_worker_without_leader_kills_commands_and_reports_lost_results() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let file = cluster.directory().join("pid");
    let id = command(&session, &format!("echo $$ > {}; exec sleep 300", file.display()), json!({"lease_ms": 60_000}));
    let worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    session.wait_status(id, "running");
    let pid = eventually("the command runs", Duration::from_secs(20), || {
        fs::read_to_string(&file).ok()?.trim().parse::<u32>().ok()
    });

    leave_a_minority(&cluster);
    assert_eq!(worker.end_with(Signal::SIGINT, END_UNSERVED), Some(6), "the cluster was not told");
    assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists(), "its command goes with it");
    let worker_log = fs::read_to_string(cluster.directory().join("worker.log")).unwrap();
    assert!(worker_log.contains("cannot report the results of some jobs"), "{worker_log}");

    cluster.heal();
    assert_eq!(session.job(id)["lost"], json!(0), "the lease goes on until it lapses");
}

#[test]
fn second_signal_to_worker_kills_commands() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    // The command ignores SIGTERM, so only SIGKILL stops it.
    let deaf = "trap '' TERM; echo '::raftq log deaf'; while true; do sleep 1; done";
    let id = command(&session, deaf, json!({"lease_ms": 60_000}));
    let worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    eventually("it ignores the signal", Duration::from_secs(20), || (log(&session, id) == ["deaf"]).then_some(()));

    worker.interrupt();
    let worker_log = || fs::read_to_string(cluster.directory().join("worker.log")).unwrap();
    eventually("it has heard", Duration::from_secs(20), || worker_log().contains("again to kill them").then_some(()));

    assert_eq!(worker.end_with(Signal::SIGINT, Duration::from_secs(20)), Some(0), "{}", worker_log());
    assert!(worker_log().contains("killing running jobs"), "{}", worker_log());

    session.wait_status(id, "queued");
    assert_eq!(session.job(id)["lost"], json!(0), "it was given back");
}

#[test]
fn wait_for_unserved_job_prints_reason_once() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&json!({"queue": "unserved", "shell": "true"}));
    let commands = ["wait", "watch"];
    let waiting = commands.map(|command| Process::start(&cluster, command, &[command, &id.to_string()]));

    let logged = |command: &str| {
        let worker_log = fs::read_to_string(cluster.directory().join(format!("{command}.log"))).unwrap();
        worker_log.matches(&format!("job {id} is waiting: ")).count()
    };
    eventually("both say why", Duration::from_secs(30), || {
        commands.iter().all(|command| logged(command) > 0).then_some(())
    });

    let served = Process::output(&cluster, &["worker", "--queue", "unserved", "--slots", "1", "--exit-when-idle"]);
    assert_eq!(served.0, Some(0));
    for (command, process) in commands.into_iter().zip(waiting) {
        assert_eq!(process.ended(Duration::from_secs(20)), Some(0), "{command}: the job has succeeded");
        assert_eq!(logged(command), 1, "{command}");
    }
}

/// A batch system sends a single signal when its own time limit expires. The worker must not treat that signal as a
/// second signal just because it is already stopping.
#[test]
fn first_signal_to_stopping_worker_preserves_grace_period() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let directory = cluster.directory().to_owned();
    let signal_file = directory.join("asked");
    let checkpoint_file = directory.join("kept");
    let script = format!(
        "trap 'touch {0}; sleep 1; touch {1}; exit 0' TERM; while true; do sleep 0.05; done",
        signal_file.display(),
        checkpoint_file.display()
    );

    let id = command(&session, &script, json!({"lease_ms": 60_000}));
    let arguments = ["worker", "--queue", "remote", "--slots", "1", "--max-time", "9s"];
    let worker = Process::start(&cluster, "worker", &arguments);
    session.wait_status(id, "running");
    eventually("its command is asked to end", Duration::from_secs(20), || signal_file.exists().then_some(()));

    worker.end_with(Signal::SIGTERM, Duration::from_secs(20));
    assert!(checkpoint_file.exists(), "it had its time to keep what it had done");
}

#[test]
fn hang_up_worker_releases_its_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let id = command(&session, "touch started; sleep 300", json!({"cwd": cluster.directory()}));
    // The test runner might ignore SIGHUP, and the worker would inherit that.
    let worker = start_with_hangup_action(&cluster, "DEFAULT");
    // The status `running` does not show that the worker has received the response to its claim.
    eventually("the command runs", SETTLE, || cluster.directory().join("started").exists().then_some(()));

    worker.hang_up();

    assert_eq!(worker.end_with(Signal::SIGHUP, SETTLE), Some(0));
    let job = session.job(id);
    assert_eq!(job["status"], "queued", "{job}");
    assert_eq!(job["lost"], 0, "{job}");
}

#[test]
fn hang_up_worker_that_ignores_the_signal_keeps_running() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let worker = start_with_hangup_action(&cluster, "IGNORE");
    for _ in 0..3 {
        session.wait_status(command(&session, "true", json!({})), "success");
        worker.hang_up();
    }
}

/// Starts a worker that inherits this action for SIGHUP.
fn start_with_hangup_action(cluster: &Cluster, action: &str) -> Process {
    let script = format!("$SIG{{HUP}} = '{action}'; exec @ARGV");
    let arguments = ["-e", &script, BINARY, "worker", "--queue", "remote", "--grace", "0s"];
    Process::start_version(Path::new("perl"), cluster, "worker", &arguments)
}

#[test]
fn worker_with_cores_defaults_to_one_slot_per_core() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    for (cores, expected) in [("0.5", 1), ("70", 70)] {
        let name = format!("cores-{cores}");
        let _worker = Process::start(&cluster, &name, &["worker", "--name", &name, "--cores", cores]);
        let slots = eventually("the worker registers", SETTLE, || {
            let response = session.get("/v1/workers").ok();
            response["workers"].as_array()?.iter().find(|worker| worker["id"] == name)?["slots"].as_u64()
        });
        assert_eq!(slots, expected, "--cores {cores}");
    }
}

#[test]
fn kill_command_with_signal_reports_typed_facts() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote"]);
    for queue in ["remote", "default"] {
        let id = command(&session, "kill -USR1 $$", json!({"queue": queue, "retries": 0}));
        let attempt = eventually("the attempt fails", SETTLE, || {
            Some(session.job(id)["ops"][0]["history"][0].clone()).filter(|attempt| attempt["fail_reason"] == "signal")
        });
        assert_eq!(attempt["signal"], json!(Signal::SIGUSR1 as i32));
        assert_eq!(attempt["process_started"], true);
    }
}
