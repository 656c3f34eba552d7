//! Failures of nodes, disks and majorities.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::{Value, json};

use crate::harness::{Call, Cluster, Node, Oracle, Process, Session, eventually, metrics::metric_or_zero, raftq};

const SOON: Duration = Duration::from_secs(20);

#[test]
fn restart_after_crash_of_all_nodes_preserves_state() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let success = session.submit(&session.task(2));
    session.succeed(&session.take(), json!({"kept": true}));
    session.succeed(&session.take(), json!(null));
    let suspended = session.submit(&session.task(1));
    session.fail(&session.take(), "exit_nonzero");
    let running = session.submit(&session.task(1));
    let grant = session.claim_with(json!({"start": true, "lease_ms": 60_000})).remove(0);
    let reserved = session.submit(&session.task(1));
    let waiting = session.claim().expect("the reserved one");
    let delayed = session.submit(&session.task_with(1, json!({"delay_ms": 3_600_000})));
    let queued = session.submit(&session.task_with(1, json!({"priority": -3, "name": "kept"})));
    let ids = [success, suspended, running, reserved, delayed, queued];

    // The cluster clock stops while there is no leader. The wall-clock times `ready_at`, `until` and `heard_at`
    // therefore shift by the duration of the outage.
    let job = |id: u64| {
        let mut job = session.job(id);
        for op in job["ops"].as_array_mut().unwrap() {
            op.as_object_mut().unwrap().remove("heard_at");
        }
        let ready_at = job.as_object_mut().unwrap().remove("ready_at");
        for reason in job.get_mut("wait_reasons").and_then(Value::as_array_mut).into_iter().flatten() {
            let until = reason.as_object_mut().unwrap().remove("until");
            assert_eq!(until.unwrap_or_default(), ready_at.clone().unwrap_or_default());
        }
        (job, ready_at.and_then(|at| at.as_u64()))
    };
    let before: Vec<_> = ids.iter().map(|id| job(*id)).collect();

    cluster.kill_all();
    cluster.heal();

    for (id, (before, ready_at)) in ids.iter().zip(before) {
        let (after, new_ready_at) = job(*id);
        assert_eq!(after, before);
        assert!(new_ready_at >= ready_at, "no delay is shorter than granted: {new_ready_at:?}, {ready_at:?}");
    }

    session.touch(&grant);
    session.start(&waiting);
    assert_eq!(session.submit(&session.task(1)), queued + 1, "job IDs continue after the restart");
}

#[test]
fn restart_after_graceful_shutdown_preserves_jobs() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&vec![session.task(1); 50]);
    for node in &cluster.nodes {
        let status = node.terminate(SOON);
        assert!(status.success(), "node {} ended with {status}", node.id);
    }
    cluster.heal();
    assert_eq!(session.client.list("queue=q").len(), ids.len());
}

#[test]
fn transfer_leadership_waits_for_jobs_unless_now_is_set() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");

    for now in [&[][..], &["--now"]] {
        // With `--now`, the job must still be running when the transfer starts, however late that is.
        let line = if now.is_empty() { "sleep 2" } else { "sleep 300" };
        let id = session.submit(&json!({"shell": line, "queue": "default"}));
        session.wait_status(id, "running");
        let response = raftq(&cluster, &[&["--json", "cluster", "transfer"], now].concat()).json();
        let interrupted = if now.is_empty() { json!([]) } else { json!([id]) };
        assert_eq!(response["interrupted"], interrupted, "{response}");
        assert_eq!(session.status(id) == "success", now.is_empty());
    }
}

#[test]
fn restart_of_lagging_follower_installs_snapshot_with_equal_hash() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let behind = cluster.followers()[0];
    behind.kill();

    // Submit 100,000 ops in batches of 1,000. Their size exceeds what the log retains after a snapshot.
    let task = json!({"queue": session.queue, "kind": "task", "body": "x".repeat(1000)});
    let submit = Call::post("/v1/jobs", &json!({"jobs": vec![task; 1000]}));
    for _ in 0..100 {
        session.call(submit.clone()).ok();
    }

    // On a busy machine, either node can be the leader by the time the follower returns.
    for node in cluster.nodes.iter().filter(|node| node.id != behind.id) {
        eventually("the node has purged its log", SOON * 2, || {
            drop(cluster.client_of(node).once(&node.api, &Call::post("/v1/cluster/snapshot", &json!({}))));
            (metric_or_zero(&cluster, node, "raftq_log_purged_index") > 0).then_some(())
        });
    }

    behind.start();
    cluster.wait_ready(behind);
    eventually("the follower receives a snapshot", SOON, || behind.log().contains("snapshot received").then_some(()));
    cluster.wait_for_equal_hashes(SOON * 2);
    assert_eq!(cluster.client_of(behind).get("/v1/jobs/100000").ok()["status"], "queued");
}

#[test]
fn restart_of_wiped_node_never_votes_and_needs_new_id() {
    // The initial member with the lowest ID would bootstrap a new cluster if it mistook an empty disk for a first
    // start.
    const WIPED: u64 = 1;
    const FRESH: u64 = 4;
    let mut cluster = Cluster::start();
    let session = Session::new(&cluster, "others");
    let oracle = Oracle::new("q");
    let acknowledged: Vec<u64> = (0..20).filter_map(|_| oracle.submit(&session.client)).collect();
    assert!(!acknowledged.is_empty());
    let wiped = cluster.node(WIPED);
    wiped.kill();
    wiped.wipe();
    wiped.start();
    eventually("the refusal names the command that helps", SOON, || {
        wiped.log().contains("cluster replace").then_some(())
    });

    // The wiped node cannot vote. With another node down there is no majority, although two processes are running.
    let down = cluster.leader().id;
    assert_ne!(down, WIPED, "a wiped node leads");
    cluster.node(down).kill();
    for node in cluster.nodes.iter().filter(|node| node.id != down) {
        let call = session.client.keyed(Call::post("/v1/jobs", &session.task(1)).header("raftq-timeout-ms", "2000"));
        let response = session.client.once(&node.api, &call);
        assert!(response.as_ref().map_or(true, |response| response.status >= 300), "a wiped node voted: {response:?}");
    }
    cluster.node(down).start();
    cluster.wait_ready(cluster.node(down));
    oracle.check(&session.client);

    wiped.kill();
    drop(session);
    cluster.configure_replacement(FRESH, WIPED);
    let fresh = cluster.node(FRESH);
    fresh.start();
    let healthy = || Some(cluster.client().once(&fresh.api, &Call::get("/healthz")).ok()?.status).filter(|s| *s == 200);
    eventually("the fresh node can be reached", SOON, healthy);
    let member = json!({"id": FRESH, "api": fresh.api, "peer": fresh.peer, "replaces": WIPED});
    cluster.client().call(Call::post("/v1/cluster/members", &member).within(SOON)).ok();
    cluster.wait_ready(fresh);
    cluster.node(down).kill();
    let session = Session::new(&cluster, "others");
    session.submit(&session.task(1));
    oracle.check(&session.client);
}

#[test]
fn promote_lagging_learner_waits_for_catch_up() {
    const FRESH: u64 = 4;
    let mut cluster = Cluster::start();
    let old = cluster.followers()[0].id;
    cluster.node(old).kill();
    cluster.configure_replacement(FRESH, old);

    let fresh = cluster.node(FRESH);
    fresh.start();
    let add = ["cluster", "add", "4", "--api", &fresh.api, "--peer", &fresh.peer];
    eventually("it is added", SOON, || (Process::stderr(&cluster, &add).0 == Some(0)).then_some(()));

    fresh.kill();
    let (code, stderr) = Process::stderr(&cluster, &["--timeout", "2", "cluster", "promote", "4"]);
    assert_eq!(code, Some(6), "{stderr}");
    assert!(stderr.contains("run the command again"), "{stderr}");

    let promotion = Process::start(&cluster, "promote", &["cluster", "promote", "4"]);
    let log = cluster.directory().join("promote.log");
    let is_catching_up = || fs::read_to_string(&log).is_ok_and(|text| text.contains("catching up"));
    eventually("it says what it waits for", SOON, || is_catching_up().then_some(()));

    fresh.start();
    assert_eq!(promotion.ended(SOON), Some(0));
}

#[test]
fn start_with_one_store_missing_fails() {
    for store in ["log", "state"] {
        let cluster = Cluster::start();
        let wipe = |data_dir: &Path| fs::remove_dir_all(data_dir.join(store)).expect("the store is there");
        let node = cluster.corrupt_follower(wipe);
        assert!(node.log().contains("cluster replace"), "it does not say what to do");
    }
}

#[test]
fn request_to_minority_is_rejected_unless_local_read() {
    alone_refuses(|cluster| cluster.leader().id);
    alone_refuses(|cluster| cluster.followers()[0].id);
}

fn alone_refuses(survivor: impl Fn(&Cluster) -> u64) {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    eventually("all nodes have it", SOON, || {
        let has = |node: &Node| {
            cluster.client_of(node).once(&node.api, &local(id)).is_ok_and(|response| response.status == 200)
        };
        cluster.nodes.iter().all(has).then_some(())
    });
    let alone = cluster.node(survivor(&cluster));
    cluster.nodes.iter().filter(|node| node.id != alone.id).for_each(Node::kill);

    let client = cluster.client_of(alone);
    for (call, codes) in [
        (Call::post("/v1/jobs", &session.task(1)), ["no_leader", "outcome_unknown"]),
        (Call::get(&format!("/v1/jobs/{id}")), ["no_leader", "timeout"]),
    ] {
        // The client waits only as long as the server's default timeout, so a response shows that the header applies.
        let call = client.keyed(call).header("raftq-timeout-ms", "1500").within(Duration::from_secs(10));
        // A follower redirects requests to the crashed leader until it detects the failure.
        let response = eventually("an answer of its own", SOON, || {
            let response = client.once(&alone.api, &call).expect("a minority answers");
            (response.status != 307).then_some(response)
        });
        assert!(codes.contains(&response.code()), "{} {}", response.status, response.text);
    }
    let response = client.once(&alone.api, &local(id)).expect("a local read");
    assert_eq!(response.body["id"], id);
    assert!(response.index.is_some(), "a local read says at which index it was taken");
}

#[test]
fn rolling_restart_under_load_fails_no_request() {
    let cluster = Cluster::start();
    let oracle = Oracle::new("q");
    let stop = AtomicBool::new(false);
    let session = Session::new(&cluster, "q");
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let client = cluster.client();
                while !stop.load(Ordering::Relaxed) {
                    oracle.submit(&client);
                }
            });
        }

        let long = session.submit(&json!({"sleep": 3}));
        for node in &cluster.nodes {
            assert!(node.terminate(SOON).success());
            node.start();
            cluster.settle();
        }

        let job = session.wait_status(long, "success");
        assert_eq!(job["lost"], 0, "a long job was not waited for");
        assert_eq!(job["attempts"], 1, "a long job was not waited for");
        stop.store(true, Ordering::Relaxed);
    });

    oracle.check(&session.client);
    cluster.wait_for_equal_hashes(SOON);
}

fn local(id: u64) -> Call {
    Call::get(&format!("/v1/jobs/{id}")).header("raftq-consistency", "local")
}
