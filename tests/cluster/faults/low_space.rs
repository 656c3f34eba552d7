//! Tests of running jobs while a majority of the disks is low on space or full. No lease may expire because the cluster
//! rejected a call, and every result must be accepted once space is available.

use std::{
    fs,
    io::{self, Read},
    time::Duration,
};

use serde_json::{Value, json};

use crate::harness::{Cli, Cluster, Fault, Grant, Process, Session, eventually};

const SOON: Duration = Duration::from_secs(60);
const LOW: Fault = Fault::LowSpace(256 << 20);
const FULL: Fault = Fault::LowSpace(64 << 20);
const LEASE_MS: u64 = 6_000;

/// Fills the disks, and calls `meanwhile` until the leader has noticed.
fn fill(cluster: &Cluster, fault: Fault, space: &str, meanwhile: impl Fn()) {
    cluster.nodes.iter().for_each(|node| node.fail(fault));
    eventually("the leader notices the disks", SOON, || {
        meanwhile();
        (cluster.status(cluster.leader())["space"] == space).then_some(())
    });
}

fn take(session: &Session, lease_ms: u64) -> Grant {
    session.claim_with(json!({"start": true, "lease_ms": lease_ms})).pop().expect("a job is queued")
}

/// Renews the lease of `canary` once, and calls `meanwhile` until it has expired. Any shorter lease that is still held
/// afterward must have been renewed.
fn outlast_lease(session: &Session, canary: &Grant, meanwhile: impl Fn()) {
    session.touch(canary);
    eventually("a lease without renewals expires", SOON, || {
        meanwhile();
        (session.status(canary.job) == "queued").then_some(())
    });
}

fn assert_ran_once(job: &Value) {
    assert_eq!(job["attempts"], 1, "{job}");
    assert_eq!(job["lost"], 0, "{job}");
}

#[test]
fn full_disk_renews_leases_of_rejected_calls_and_accepts_results_later() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    session.submit_each(&vec![session.task(1); 4]);
    session.submit(&json!({"queue": session.queue, "kind": "task", "timeout_s": 3, "grace_s": 600}));
    let canary = take(&session, LEASE_MS + 1_000);
    let [running, small, large, timed] = [(); 4].map(|()| take(&session, LEASE_MS));
    let queued = session.submit(&session.task(1));
    fill(&cluster, FULL, "full", || {
        for grant in [&canary, &running, &small, &large, &timed] {
            session.touch(grant);
        }
    });
    let success = |grant: &Grant, result: Value| grant.item("finish", json!({"outcome": "success", "result": result}));
    let touch = running.item("touch", json!({}));
    let large_finish = success(&large, json!("x".repeat(100_000)));
    let value = timed.item("touch", json!({"log": [{"value": 7}], "log_seq": 1}));

    outlast_lease(&session, &canary, || {
        let finishes = json!([success(&small, json!(1)), value, success(&timed, json!(2))]);
        for items in [json!([touch, large_finish]), finishes] {
            session.post("/v1/leases", &json!({"items": items})).assert_error(507, "no_space");
        }
    });
    assert_eq!([&running, &small, &large].map(|grant| session.status(grant.job)), ["running"; 3]);
    // A lease that has exceeded its time limit would not last until space is available.
    assert_eq!(session.status(timed.job), "success");
    let log = session.get(&format!("/v1/jobs/{}/log", timed.job)).ok();
    assert_eq!(log["log"][0]["text"], "7", "{log}");

    let mixed = json!({"items": [touch, success(&small, json!(1))], "claim": session.claim_body(json!({}))});
    let response = session.post("/v1/leases", &mixed).ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
    assert_eq!(response["results"][1]["ok"], true, "{response}");
    assert_eq!(response["jobs"], json!([]));
    session.verb(queued, "hold", json!({}));

    cluster.nodes.iter().for_each(|node| node.clear_fault(FULL));
    let held_back = json!({"items": [large_finish, success(&timed, json!(2)), success(&running, json!(3))]});
    let response = eventually("there is room again", SOON, || {
        Some(session.post("/v1/leases", &held_back)).filter(|response| response.status == 200)
    });
    assert!(response.body["results"].as_array().unwrap().iter().all(|result| result["ok"] == true));
    [running, small, large, timed].iter().for_each(|grant| assert_ran_once(&session.wait_status(grant.job, "success")));
}

#[test]
fn full_disk_costs_remote_worker_no_job() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    let directory = cluster.directory();
    let command = |line: &str| {
        let shell = format!("cd {}; echo >> started; {line}", directory.display());
        session.submit(&json!({"queue": "remote", "shell": shell, "lease_ms": LEASE_MS, "rerun_on_loss": false}))
    };
    let until_full = "until test -e full; do sleep 0.05; done";
    let submits_child = format!(r#"{until_full}; echo '{{"queue": "children", "sleep": 0}}' > $RAFTQ_JOBS_FILE"#);
    let jobs = [
        command(&submits_child),
        command(&submits_child),
        command(until_full),
        command("until test -e room; do echo '::raftq log working'; sleep 0.2; done"),
    ];

    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "4"]);
    let started = || fs::read_to_string(directory.join("started")).map_or(0, |text| text.lines().count());
    eventually("the commands run", SOON, || (started() == jobs.len()).then_some(()));

    session.submit(&session.task(1));
    let canary = take(&session, LEASE_MS + 2_000);
    fill(&cluster, FULL, "full", || drop(session.touch(&canary)));

    fs::write(directory.join("full"), "").unwrap();
    outlast_lease(&session, &canary, || ());
    assert_eq!(session.client.list("queue=children").len(), 0);

    cluster.kill_leader();
    cluster.nodes.iter().for_each(|node| node.clear_fault(FULL));
    fs::write(directory.join("room"), "").unwrap();
    jobs.into_iter().for_each(|id| assert_ran_once(&session.wait_status(id, "success")));
    assert_eq!(started(), jobs.len());
    assert_eq!(session.client.list("queue=children").len(), 2);
}

#[test]
fn low_disk_rejects_child_jobs_and_lets_other_work_finish() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    let go = cluster.directory().join("go");
    let done = cluster.directory().join("done");
    let child = r#"echo '{"queue": "children", "sleep": 0}' > $RAFTQ_JOBS_FILE"#;
    let shell = format!("until test -e {}; do sleep 0.05; done; {child}; touch {}", go.display(), done.display());
    let parent = session.submit(&json!({"shell": shell}));
    let later = session.submit_each(&vec![json!({"shell": "true", "delay_ms": 3_600_000}); 3]);
    session.submit(&session.task(1));
    let workflow = session.claim_with(json!({"start": true, "step_outcomes": true})).pop().expect("a job is queued");
    fill(&cluster, LOW, "low", || ());

    let record = |step: Value| json!({"items": [workflow.item("record", json!({"steps": [step]}))]});
    let children = record(json!({"name": "fan-out", "type": "children", "jobs": [session.task(1)]}));
    session.post("/v1/leases", &children).assert_error(507, "no_space");
    let response = session.post("/v1/leases", &record(json!({"name": "small", "type": "run", "result": 1}))).ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");

    fs::write(&go, "").unwrap();
    eventually("the parent's command exits", SOON, || done.exists().then_some(()));
    for id in later {
        session.verb(id, "retry", json!({}));
        session.wait_status(id, "success");
    }
    assert_eq!(session.status(parent), "running");

    cluster.nodes.iter().for_each(|node| node.clear_fault(LOW));
    assert_ran_once(&session.wait_status(parent, "success"));
    assert_eq!(session.post("/v1/leases", &children).ok()["results"][0]["ok"], true);
}

#[test]
fn backup_that_pins_deleted_jobs_fails_with_the_cause_and_leaves_no_file() {
    let mut cluster = Cluster::builder().nodes(1).configure();
    cluster.enable_faults();
    cluster.start_all();
    cluster.settle();
    let session = Session::new(&cluster, "q");
    let large = json!({"queue": session.queue, "kind": "task", "args": "x".repeat(900_000)});
    // This is more than the node, the sockets and the client buffer.
    let jobs: Vec<String> = (0..32).map(|_| session.submit(&large).to_string()).collect();
    let raftq = |line: &str| Cli::in_shell("sh", line).current_dir(cluster.directory()).client_of(&cluster).run();
    assert_eq!(raftq("raftq cluster snapshot && mkfifo backup.partial").code, 0);
    fill(&cluster, LOW, "low", || ());

    let failed = std::thread::scope(|scope| {
        let backup = scope.spawn(|| raftq("raftq cluster backup --out backup"));
        // The pipe acts as a disk that accepts one byte, and then stalls.
        let mut disk = fs::File::open(cluster.directory().join("backup.partial")).unwrap();
        disk.read_exact(&mut [0]).unwrap();

        let jobs = jobs.join(" ");
        let deleted = raftq(&format!("raftq cancel {jobs} && raftq delete {jobs}"));
        assert_eq!(deleted.code, 0, "{deleted:?}");
        eventually("the node ends the backup", SOON, || {
            cluster.node(1).log().contains("aborting a backup").then_some(())
        });
        io::copy(&mut disk, &mut io::sink()).unwrap();
        backup.join().unwrap()
    });

    assert_ne!(failed.code, 0);
    assert!(failed.stderr.contains("cannot complete the backup: the node's disk is low on space"), "{failed:?}");
    assert_eq!(raftq("ls backup*").stdout, "");
    let repeated = raftq("raftq cluster backup --out backup");
    assert_eq!(repeated.code, 0, "{repeated:?}");
}
