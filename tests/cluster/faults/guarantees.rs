//! Tests that try to violate each of the twelve guarantees in docs/about/guarantees.md.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::harness::{Call, Client, Cluster, Grant, Node, Oracle, Session, eventually};

const SOON: Duration = Duration::from_secs(20);

/// P1: an acknowledged write survives kill -9 of every node.
#[test]
fn promise_01_acknowledged_writes_survive_crash_of_all_nodes() {
    let cluster = Cluster::builder().runtime_threads(4).start();
    let oracle = Oracle::new("q");

    for round in 1..=3 {
        let enough = oracle.acknowledged().len() + 100;
        under_load(&cluster, &oracle, || {
            eventually("writes are acknowledged", SOON * 2, || (oracle.acknowledged().len() >= enough).then_some(()));
            cluster.kill_all();
        });
        cluster.heal();
        oracle.check(&cluster.client());
        assert!(!oracle.acknowledged().is_empty(), "nothing was acknowledged before round {round}: nothing was tested");
    }
}

/// P2: job IDs are unique, increasing and never reused, across failovers and restarts.
#[test]
fn promise_02_ids_increase_across_failovers() {
    let cluster = Cluster::builder().runtime_threads(4).start();
    let session = Session::new(&cluster, "q");

    let mut ids = Vec::new();
    for _ in 0..3 {
        ids.extend(session.submit_each(&vec![session.task(1); 5]));
        session.try_verb(ids[ids.len() - 1], "cancel", json!({})).ok();
        session.client.delete(&format!("/v1/jobs/{}", ids[ids.len() - 1])).ok();
        cluster.kill_leader();
        cluster.heal();
    }
    cluster.kill_all();
    cluster.heal();
    ids.push(session.submit(&session.task(1)));

    assert!(ids.is_sorted_by(|a, b| a < b), "{ids:?}");
}

/// P3: an op has at most one valid lease, lease numbers increase, and a stale lease has no effect.
#[test]
fn promise_03_concurrent_claims_never_share_an_op() {
    const JOBS: usize = 400;
    let cluster = Cluster::builder().runtime_threads(4).start();
    let session = Session::new(&cluster, "q");
    session.submit_each(&vec![session.task(1); JOBS]);

    let grants: Mutex<Vec<Grant>> = Mutex::default();
    thread::scope(|scope| {
        for worker in 0..4 {
            let grants = &grants;
            let cluster = &cluster;
            scope.spawn(move || {
                let session = Session::new(cluster, "q");
                loop {
                    let body =
                        json!({"worker": {"id": format!("w{worker}"), "host": "h", "pid": 1}, "max": 3, "start": true});
                    let claimed = session.claim_with(body);
                    if claimed.is_empty() {
                        return;
                    }
                    grants.lock().expect("no claimer panics while it holds this").extend(claimed);
                }
            });
        }

        cluster.kill_leader();
    });

    let grants = grants.into_inner().expect("all claimers have ended");
    let jobs: BTreeSet<u64> = grants.iter().map(|grant| grant.job).collect();
    let leases: BTreeSet<u64> = grants.iter().map(|grant| grant.lease).collect();
    assert_eq!(grants.len(), JOBS, "each job is granted exactly once");
    assert_eq!(jobs.len(), JOBS, "a job was given twice");
    assert_eq!(leases.len(), JOBS, "a lease was given twice");

    for grant in grants.iter().step_by(20) {
        let stale = Grant { lease: grant.lease + 1_000_000, ..grant.clone() };
        session.assert_lease_error(stale.item("finish", json!({"outcome": "success"})), "stale_lease");
        session.touch(grant);
    }
}

/// P4: once a cancel is acknowledged as canceled, the job never starts.
#[test]
fn promise_04_canceled_jobs_never_start() {
    const JOBS: usize = 100;
    let cluster = Cluster::builder().runtime_threads(4).start();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&vec![session.task(1); JOBS]);

    let started: Mutex<BTreeSet<u64>> = Mutex::default();
    let canceled: Vec<u64> = thread::scope(|scope| {
        scope.spawn(|| {
            let session = Session::new(&cluster, "q");
            while let Some(grant) = session.claim() {
                if session.lease(grant.item("start", json!({})))["ok"] == true {
                    started.lock().expect("only this thread adds").insert(grant.job);
                }
            }
        });

        let canceler = scope.spawn(|| {
            let client = cluster.client();
            let cancel = |id: &&u64| {
                client.post(&format!("/v1/jobs/{id}/cancel"), &json!({})).body["job"]["status"] == "canceled"
            };
            ids.iter().rev().filter(cancel).copied().collect()
        });

        cluster.kill_leader();
        canceler.join().expect("every cancel was answered")
    });

    assert!(!canceled.is_empty(), "nothing was canceled: nothing was tested");
    let started = started.into_inner().expect("the claimer has ended");
    for id in canceled {
        let job = session.job(id);
        assert_eq!(job["status"], "canceled", "{job}");
        assert_eq!(job["attempts"], 0, "{job}");
        assert!(!started.contains(&id), "job {id} was started after its cancel");
    }
}

/// P5: once drain is acknowledged, no later submission is accepted until undrain, on any node, through any failover.
#[test]
fn promise_05_drain_persists_across_failovers() {
    let cluster = Cluster::builder().runtime_threads(4).start();
    let client = cluster.client();
    client.put("/v1/drain", &json!({"drained": true})).ok();

    let assert_drained = || {
        for node in cluster.nodes.iter().filter(|node| node.is_running()) {
            cluster.client_of(node).post("/v1/jobs", &json!({"queue": "q", "body": "x"})).assert_error(503, "drained");
        }
    };
    assert_drained();

    for _ in 0..2 {
        cluster.kill_leader();
        assert_drained();
        cluster.heal();
        assert_drained();
    }

    client.put("/v1/drain", &json!({"drained": false})).ok();
    client.post("/v1/jobs", &json!({"queue": "q", "ops": [{"kind": "task"}]})).ok();
}

/// P6: reads are linearizable on every node, and local reads report their log index.
#[test]
fn promise_06_read_on_any_node_returns_acknowledged_writes() {
    let cluster = Cluster::builder().runtime_threads(4).start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));

    for priority in 1..=60 {
        session.verb(id, "priority", json!({"priority": priority}));
        for node in cluster.nodes.iter().filter(|node| node.is_running()) {
            let read_priority = cluster.client_of(node).get(&format!("/v1/jobs/{id}")).ok()["priority"].clone();
            assert_eq!(read_priority, priority, "node {} read the past", node.id);
        }
        if priority == 30 {
            cluster.kill_leader();
        }
    }

    let local = Call::get(&format!("/v1/jobs/{id}")).header("raftq-consistency", "local");
    assert!(session.client.call(local).index.is_some_and(|index| index.contains('.')));
}

/// P7: a write that is retried with the same idempotency key is applied once and returns the original response, even
/// after a failover.
#[test]
fn promise_07_retry_with_same_key_is_applied_once() {
    let cluster = Cluster::builder().runtime_threads(4).start();
    let session = Session::new(&cluster, "q");
    let submit = Call::post("/v1/jobs", &session.task(1)).header("idempotency-key", "mine/0");
    let refused = Call::post("/v1/jobs", &json!({"queue": "q", "ops": []})).header("idempotency-key", "mine/1");

    let first = session.client.call(submit.clone()).ok();
    let refusal = session.client.call(refused.clone()).body;
    for node in &cluster.nodes {
        assert_eq!(cluster.client_of(node).call(submit.clone()).ok(), first);
    }

    cluster.kill_leader();
    assert_eq!(session.client.call(submit).ok(), first);
    assert_eq!(session.client.call(refused).body, refusal);

    let other = Call::post("/v1/jobs", &session.task(2)).header("idempotency-key", "mine/0");
    session.client.call(other).assert_error(409, "conflict");
    assert_eq!(session.client.list("queue=q").len(), 1);
}

/// P8: finished jobs stay readable, archived or not.
#[test]
fn promise_08_finished_jobs_stay_readable() {
    let cluster = Cluster::builder().runtime_threads(4).start();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&vec![session.task(1); 4]);
    ids.iter().for_each(|id| session.succeed(&session.take(), json!({"of": id})));
    ids[..2].iter().for_each(|id| drop(session.verb(*id, "archive", json!({}))));

    let read = || ids.iter().map(|id| session.job(*id)).collect::<Vec<_>>();
    let before = read();
    cluster.kill_leader();
    assert_eq!(read(), before);

    cluster.kill_all();
    cluster.heal();
    assert_eq!(read(), before);
    for (id, job) in ids.iter().zip(before) {
        assert_eq!(job["ops"][0]["result"]["of"], *id);
    }
}

/// P9: replicas at the same index have the same state.
#[test]
fn promise_09_replicas_agree() {
    let cluster = Cluster::builder().runtime_threads(4).start();
    let oracle = Oracle::new("q");

    under_load(&cluster, &oracle, || {
        cluster.kill_leader();
        cluster.heal();
    });
    let session = Session::new(&cluster, "others");
    session.submit_each(&vec![session.task(1); 20]);
    (0..20).for_each(|_| session.succeed(&session.take(), json!(null)));

    cluster.wait_for_equal_hashes(SOON);
}

/// P10: leases and delays never expire early, even after a failover or a stall.
#[test]
fn promise_10_leases_and_delays_never_expire_early() {
    const GRANTED: Duration = Duration::from_secs(4);
    let cluster = Cluster::builder().runtime_threads(4).start();
    let session = Session::new(&cluster, "q");
    let held_id = session.submit(&session.task(1));
    let began = Instant::now();
    let grant = session.claim_with(json!({"start": true, "lease_ms": GRANTED.as_millis() as u64})).remove(0);
    let delayed = session.submit(&session.task_with(1, json!({"delay_ms": GRANTED.as_millis() as u64})));
    assert_eq!(grant.job, held_id);

    // The stall and the failover both happen before the lease and the delay expire.
    cluster.nodes.iter().for_each(Node::pause);
    thread::sleep(Duration::from_millis(800));
    cluster.nodes.iter().for_each(Node::resume);
    cluster.leader().kill();
    let mut fired = BTreeMap::new();
    while fired.len() < 2 {
        assert!(began.elapsed() < SOON * 2, "{fired:?}");
        for grant in session.claim_with(json!({"wait_ms": 500})) {
            fired.insert(grant.job, began.elapsed());
        }
    }
    for id in [held_id, delayed] {
        assert!(fired[&id] >= GRANTED, "job {id} came after {:?} and not {GRANTED:?}", fired[&id]);
    }
}

/// P11: a minority rejects requests with a typed error when their deadline expires.
#[test]
fn promise_11_request_to_minority_fails_with_typed_error() {
    let cluster = Cluster::builder().runtime_threads(4).start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));

    let isolated = cluster.leader();
    cluster.nodes.iter().filter(|node| node.id != isolated.id).for_each(Node::pause);
    let calls = [
        Call::post("/v1/jobs", &session.task(1)),
        Call::post("/v1/claim", &session.claim_body(json!({"wait_ms": 60_000}))),
        Call::post(&format!("/v1/jobs/{id}/cancel"), &json!({})),
        Call::put("/v1/drain", &json!({"drained": true})),
        Call::post("/v1/cluster/transfer", &json!({"now": true})),
        Call::get(&format!("/v1/jobs/{id}")),
        Call::get("/v1/jobs?queue=q"),
    ];

    for (index, call) in calls.into_iter().enumerate() {
        // The leader detects that it has lost the majority during the first request.
        let timeout = if index == 0 { "1500" } else { "500" };
        // The client waits only as long as the server's default timeout, so a response shows that the header applies.
        let call = session.client.keyed(call).header("raftq-timeout-ms", timeout).within(Duration::from_secs(10));
        let response = session.client.once(&isolated.api, &call).unwrap_or_else(|error| panic!("{call:?}: {error:?}"));

        let is_typed = ["no_leader", "outcome_unknown", "timeout"].contains(&response.code());
        assert!(is_typed, "{call:?}: {} {}", response.status, response.text);
        assert!(response.text.len() < 300, "the error reveals internal details: {}", response.text);
    }

    cluster.nodes.iter().filter(|node| node.id != isolated.id).for_each(Node::resume);
    cluster.settle();
}

/// P12: the next leader reruns the jobs of a crashed leader.
#[test]
fn promise_12_jobs_of_crashed_leader_are_rerun() {
    let cluster = Cluster::builder().pool_size(4).start();
    let session = Session::new(&cluster, "q");
    let runs = cluster.directory().join("runs");
    let script = format!("echo $RAFTQ_JOB_ID >> {}; [ $RAFTQ_ATTEMPT -gt 1 ] || sleep 300", runs.display());
    // The leases outlast the test, so only the leader change can requeue the jobs.
    let ids = session.submit_each(&vec![json!({"shell": script, "rerun_on_loss": true, "lease_ms": 3_600_000}); 4]);
    for id in &ids {
        session.wait_status(*id, "running");
    }

    let dead = cluster.kill_leader();
    let client = cluster.client_without(dead);
    for id in ids {
        let job = session.wait_status(id, "success");
        assert_eq!(job["attempts"], 2, "{job}");
        assert_eq!(job["lost"], 1, "{job}");
    }
    assert_eq!(client.list("queue=default&status=running"), Vec::<Value>::new());
}

/// Runs `disturb` while four clients submit jobs without retries.
fn under_load(cluster: &Cluster, oracle: &Oracle, disturb: impl FnOnce()) {
    let stop = AtomicBool::new(false);
    let submit = |client: Client| {
        while !stop.load(Ordering::Relaxed) {
            oracle.submit(&client);
        }
    };
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| submit(cluster.client()));
        }
        // Stops the threads even if `disturb` panics. Otherwise the scope would wait for them forever.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(disturb));
        stop.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}
