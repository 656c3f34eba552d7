//! Tests of running commands during other failures: a full disk, a stalled leader, or a signal to all processes. The
//! pool and remote workers must behave identically.

use std::{fs, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};

use crate::harness::{BINARY, Cluster, Fault, Process, Session, eventually};

const SOON: Duration = Duration::from_secs(30);

/// Returns a command that runs `first` on its first attempt and exits immediately on later attempts. An attempt is
/// recorded after the `on_term` trap is installed.
fn twice(cluster: &Cluster, name: &str, on_term: &str, first: &str) -> String {
    let runs = cluster.directory().join(name);
    format!("trap {on_term} TERM; test -e {0} && again=exit; echo run >> {0}; $again; {first}", runs.display())
}

/// Waits until each of the [`specs`] is ready for a signal.
fn until_all_run(cluster: &Cluster) {
    let all_run = || ["plain", "trap", "deaf", "once"].iter().all(|name| runs(cluster, name) == 1);
    eventually("all have begun", SOON, || all_run().then_some(()));
}

fn runs(cluster: &Cluster, name: &str) -> usize {
    fs::read_to_string(cluster.directory().join(name)).unwrap_or_default().lines().count()
}

/// Waits until a job's command has started, and returns its process group.
fn group(session: &Session, id: u64) -> Pid {
    eventually("its process is known", SOON, || {
        let pid = session.job(id)["ops"][0]["pid"].as_i64()?;
        let pid = Pid::from_raw(i32::try_from(pid).ok()?);
        // The job initially shows the PID of its worker.
        let is_command =
            fs::read_to_string(format!("/proc/{pid}/environ")).is_ok_and(|text| text.contains("RAFTQ_LEASE"));
        is_command.then_some(pid)
    })
}

fn term(processes: &[Pid]) {
    processes.iter().for_each(|pid| kill(*pid, Signal::SIGTERM).expect("the process runs"));
}

fn pid(process: u32) -> Pid {
    Pid::from_raw(i32::try_from(process).expect("a process id"))
}

/// Returns the supervisor of a command.
fn parent(command: Pid) -> Pid {
    let status = fs::read_to_string(format!("/proc/{command}/status")).expect("the process runs");
    pid(status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok()).expect("it has a parent"))
}

/// Returns jobs that react differently to SIGTERM. A service manager sends that signal to all processes when it stops a
/// service or the machine.
fn specs(cluster: &Cluster, queue: &str) -> [Value; 4] {
    let spec = |line: String| json!({"queue": queue, "shell": line});
    let report_file = cluster.directory().join("told");
    let mut once = spec(twice(cluster, "once", "-", "sleep 300"));
    once["rerun_on_loss"] = json!(false);
    [
        spec(twice(cluster, "plain", "-", "sleep 300; true")),
        spec(twice(cluster, "trap", "'exit 0'", "sleep 300 & wait")),
        // This command ignores the signal and exits normally more than a second later.
        spec(twice(
            cluster,
            "deaf",
            "''",
            &format!("until test -e {}; do sleep 0.05; done; sleep 1.5", report_file.display()),
        )),
        once,
    ]
}

fn check_ends(cluster: &Cluster, session: &Session, ids: &[u64]) {
    for (id, name, expected) in [(ids[0], "plain", 2), (ids[1], "trap", 2), (ids[2], "deaf", 1)] {
        let job = session.wait_status(id, "success");
        assert_eq!(runs(cluster, name), expected, "{name}: {job}");
        assert_eq!(job["lost"], 0, "{name}: {job}");
    }
    let job = session.wait_status(ids[3], "buried");
    assert_eq!(runs(cluster, "once"), 1, "nobody knows how far it came: {job}");
}

#[test]
fn sigterm_to_node_and_commands_reruns_jobs() {
    let cluster = Cluster::builder().pool_size(4).start();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&specs(&cluster, "default"));
    let groups: Vec<Pid> = ids.iter().map(|id| group(&session, *id)).collect();
    until_all_run(&cluster);

    let leader = cluster.leader();
    let node = pid(leader.pid().expect("it runs"));
    let commands: Vec<Pid> = groups.iter().map(|group| Pid::from_raw(-group.as_raw())).collect();

    // Signal the node first, because a busy machine can handle simultaneous signals in any order.
    term(&[node]);
    eventually("the node has heard it", SOON, || leader.log().contains("stopping gracefully").then_some(()));
    term(&[parent(groups[0])]);
    term(&commands);
    fs::write(cluster.directory().join("told"), "").unwrap();

    leader.wait_exit(SOON);
    check_ends(&cluster, &session, &ids);
}

#[test]
fn sigterm_to_worker_and_commands_reruns_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let mut specs = specs(&cluster, "remote");
    // A worker does not wait for commands that were signaled too, and ignores their exit codes however long they take.
    specs[1]["shell"] = json!(twice(&cluster, "trap", "'trap \"\" TERM; sleep 1.5; exit 0'", "sleep 300 & wait"));
    specs[2]["shell"] = json!(twice(&cluster, "deaf", "-", "true"));
    let ids = session.submit_each(&specs);

    let arguments = ["worker", "--queue", "remote", "--slots", "4", "--grace", "1h"];
    let worker = Process::start(&cluster, "worker", &arguments);
    let groups: Vec<Pid> = [0, 1, 3].iter().map(|at| Pid::from_raw(-group(&session, ids[*at]).as_raw())).collect();
    until_all_run(&cluster);
    session.wait_status(ids[2], "success");

    let supervisor = parent(group(&session, ids[0]));

    // Signal the worker first, as in the previous test. The worker also stops its commands, so some may have exited.
    worker.terminate();
    let log = cluster.directory().join("worker.log");
    let is_stopping = || fs::read_to_string(&log).unwrap_or_default().contains("running jobs").then_some(());
    eventually("the worker handles the signal", SOON, is_stopping);
    term(&[supervisor]);
    groups.iter().for_each(|group| _ = kill(*group, Signal::SIGTERM));
    assert_eq!(worker.ended(SOON), Some(0));

    let _next = Process::start(&cluster, "next", &arguments);
    check_ends(&cluster, &session, &ids);
}

#[test]
fn stalls_of_a_busy_leader_fail_no_job() {
    let cluster = Cluster::builder().pool_size(8).start();
    let session = Session::new(&cluster, "q");
    let specs = vec![json!({"argv": ["sleep", "0.02"]}); 500];
    let ids = session.submit_each(&specs);

    for _ in 0..5 {
        let leader = cluster.leader();
        leader.pause();
        std::thread::sleep(Duration::from_millis(300));
        leader.resume();
        std::thread::sleep(Duration::from_millis(300));
    }

    let count = |status: &str| {
        let response = session.get(&format!("/v1/jobs?status={status}&limit=1")).ok();
        response["jobs"].as_array().unwrap().len()
    };
    eventually("all have ended", SOON * 4, || {
        assert_eq!(count("buried"), 0, "{}", session.get("/v1/jobs?status=buried&limit=1&fields=id,ops").ok());
        (count("queued,reserved,running,delayed") == 0).then_some(())
    });
    assert_eq!(session.status(ids[ids.len() - 1]), "success");
}

/// A full cluster accepts an outcome that shares a request with the renewal of another job, so the worker has only one.
#[test]
fn worker_keeps_rejected_outcome_until_cluster_has_space() {
    const FULL: Fault = Fault::LowSpace(64 << 20);
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    let go = cluster.directory().join("go");
    let line = format!("until test -e {}; do sleep 0.05; done", go.display());
    let id = session.submit(&json!({"queue": "remote", "shell": line}));
    let worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    session.wait_status(id, "running");

    cluster.nodes.iter().for_each(|node| node.fail(FULL));
    let is_full = || cluster.status(cluster.leader())["space"] == "full";
    eventually("the watermark is noticed", SOON, || is_full().then_some(()));
    fs::write(&go, "").unwrap();
    let log = || fs::read_to_string(cluster.directory().join("worker.log")).unwrap_or_default();
    eventually("the outcome is rejected", SOON, || log().contains("too little disk space").then_some(()));
    assert_eq!(session.status(id), "running");

    cluster.nodes.iter().for_each(|node| node.clear_fault(FULL));
    let job = session.wait_status(id, "success");
    assert_eq!(job["attempts"], 1, "{job}");
    assert_eq!(job["lost"], 0, "{job}");
    assert_eq!(worker.end_with(Signal::SIGTERM, SOON), Some(0), "the worker is still running");
}

#[test]
fn commands_reach_cluster_after_configured_node_crashes() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let given = cluster.followers()[0];
    let _worker = Process::start(&cluster, "worker", &["--server", &given.api, "worker", "--queue", "remote"]);
    let own = |line: &str| session.submit(&json!({"queue": "remote", "shell": line, "keep_output": true}));
    let before = own("true");
    session.wait_status(before, "success");

    eventually("the worker knows the members", SOON, || {
        let job = session.wait_status(own("echo $RAFTQ_SERVER"), "success");
        let known = job["ops"][0]["history"][0]["stdout"].to_string();
        cluster.nodes.iter().all(|node| known.contains(&node.api)).then_some(())
    });

    given.kill();
    let id = own(&format!("{BINARY} show $RAFTQ_JOB_ID"));
    let job = session.wait_status(id, "success");
    assert_eq!(&job["attempts"], &json!(1), "{job}");
}

#[test]
fn forget_worker_with_force_requeues_its_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let specs = [json!({}), json!({}), json!({"rerun_on_loss": false})].map(|more| session.task_with(1, more));
    let ids = session.submit_each(&specs);
    let grants = session.claim_with(json!({"max": 3, "lease_ms": 3_600_000}));
    session.start(&grants[1]);
    session.start(&grants[2]);
    let forget = |more: &[&str]| Process::output(&cluster, &[&["worker", "evict", "tester", "--json"], more].concat());
    session.put("/v1/workers/tester", &json!({"kind": "runner", "ttl_ms": 3_600_000})).ok();
    assert_eq!(forget(&[]).0, Some(1), "it may live");
    assert_eq!(session.status(ids[1]), "running");
    session.client.delete("/v1/workers/tester").ok();
    assert_eq!(session.status(ids[1]), "running", "the call alone takes nothing");

    session.put("/v1/workers/tester", &json!({"kind": "runner", "ttl_ms": 3_600_000})).ok();
    let (code, printed) = forget(&["--force"]);
    let printed: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(code, Some(0));
    assert_eq!(printed, json!({"id": "tester", "removed": true, "lost": ids}));
    let statuses: Vec<String> = ids.iter().map(|id| session.status(*id)).collect();
    assert_eq!(statuses, ["queued", "queued", "buried"]);
    assert_eq!(session.job(ids[0])["lost"], 0);
    assert_eq!(session.job(ids[1])["lost"], 1);
    assert_eq!(forget(&[]).0, Some(1), "there is none any more");

    // Registration is optional. This unregistered worker claims a job and renews its lease.
    let grants = session.take();
    session.touch(&grants);
    assert_eq!(forget(&[]).0, Some(1));
    assert_eq!(session.status(grants.job), "running");
    assert_eq!(forget(&["--force"]).0, Some(0));
    assert_eq!(session.status(grants.job), "queued");
}

/// This happens when nodes share an environment file, or when a worker's unit file is copied.
#[test]
fn shared_scratch_directory_isolates_files_of_each_process() {
    let cluster = Cluster::builder().configure();
    let directory = cluster.directory().display().to_string();
    let scratch = format!("{directory}/scratch");
    cluster.nodes.iter().for_each(|node| node.set_shell_prelude(&format!("export RAFTQ_SCRATCH_DIR='{scratch}'")));
    cluster.start_all();
    cluster.settle();

    let worker = |queue: &str| {
        let arguments = ["worker", "-q", queue, "--slots", "1", "--scratch-dir", &scratch];
        Process::start(&cluster, &format!("worker-{queue}"), &arguments)
    };
    let _one = worker("a");
    let session = Session::new(&cluster, "a");
    // One job runs on the worker and the other in the leader's pool. Each writes its result and waits for the file
    // `go`.
    let jobs = ["a", "default"].map(|queue| {
        let write = format!("echo '{{\"of\": \"{queue}\"}}' > $RAFTQ_RESULT_FILE; touch wrote-{queue}");
        let script = format!("cd '{directory}'; {write}; until test -f go; do sleep 0.05; done");
        (queue, session.submit(&json!({"queue": queue, "shell": script})))
    });
    let wrote = |queue: &str| cluster.directory().join(format!("wrote-{queue}")).exists();
    eventually("both have written", SOON, || jobs.iter().all(|(queue, _)| wrote(queue)).then_some(()));

    // Other processes start and stop with the same scratch directory while the jobs wait.
    let _other = worker("b");
    let silent = session.submit(&json!({"queue": "b", "shell": "true"}));
    assert_eq!(session.wait_status(silent, "success")["ops"][0]["result"], Value::Null);
    let follower = cluster.followers()[0];
    assert!(follower.terminate(SOON).success());
    follower.start();
    cluster.wait_ready(follower);

    fs::write(cluster.directory().join("go"), "").unwrap();
    for (queue, id) in jobs {
        assert_eq!(session.wait_status(id, "success")["ops"][0]["result"], json!({ "of": queue }));
    }
}
