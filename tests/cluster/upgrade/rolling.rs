//! A rolling upgrade under load. Both versions run in one cluster, and the members' state hashes must match after each
//! step. The test fails if a change to `apply` is not gated by a feature level.

use std::{
    sync::{
        RwLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde_json::{Value, json};

use crate::harness::{
    Call, Cluster, LATEST_RELEASE, Process, SETTLE, Session, bash_ok, eventually, raftq_ok,
    upgrade::{released_cluster, restart_with},
};

/// The number of workload rounds between hash comparisons, which is enough to cover every way of finishing a lease.
const ROUNDS: u64 = 8;
/// The default lease duration. If a claim response is lost in a failover, the job stays claimed for this long.
const LEASE: Duration = Duration::from_secs(60);

#[test]
fn rolling_upgrade_from_latest_release_keeps_replicas_identical() {
    let Some((cluster, released)) = released_cluster(LATEST_RELEASE) else { return };
    let stop = AtomicBool::new(false);
    let rounds = AtomicU64::new(0);
    // Taking the write lock pauses the load, so that all members reach the same log index.
    let pause = RwLock::new(());

    let _workers = [
        Process::start_version(&released, &cluster, "old-worker", &["worker", "--queue", "run,old", "--slots", "2"]),
        Process::start(&cluster, "new-worker", &["worker", "--queue", "run", "--slots", "2"]),
    ];

    thread::scope(|scope| {
        // Stop the load if an assertion fails, because the scope would otherwise block forever.
        let _stops = StopOnDrop(&stop);
        for thread in 0..2 {
            let cluster = &cluster;
            let stop = &stop;
            let rounds = &rounds;
            let pause = &pause;
            scope.spawn(move || {
                let session = Session::new(cluster, "load");
                while !stop.load(Ordering::Relaxed) {
                    // The lock is poisoned if a comparison has failed.
                    let Ok(_unpaused) = pause.read() else { return };
                    let round = rounds.fetch_add(1, Ordering::Relaxed);
                    send_every_request(&session, &format!("{thread}-{round}"));
                }
            });
        }

        let replicas_agree = || {
            let enough = rounds.load(Ordering::Relaxed) + ROUNDS;
            eventually("the load makes progress", SETTLE, || (rounds.load(Ordering::Relaxed) >= enough).then_some(()));
            // Only the released worker serves this queue.
            raftq_ok(&cluster, &["submit", "--queue", "old", "--wait", "--", "true"]);

            let _paused = pause.write().expect("no comparison has failed");
            cluster.wait_for_equal_hashes(SETTLE);
        };
        replicas_agree();

        let last = cluster.leader().id;
        let others = cluster.nodes.iter().filter(|node| node.id != last);
        for node in others.chain([cluster.node(last)]) {
            restart_with(&cluster, node, None);
            replicas_agree();
        }

        let newest = |node| {
            let status = cluster.status(node);
            status["feature_level"] == status["feature_level_known"]
        };
        eventually("the newest feature level is active", SETTLE, || cluster.nodes.iter().all(newest).then_some(()));
        replicas_agree();
    });

    assert!(rounds.load(Ordering::Relaxed) > 20, "there was no load");
    assert_all_jobs_finish(&cluster);
    let (code, stdout) = Process::output(&cluster, &["cluster", "verify"]);
    assert_eq!(code, Some(0), "{stdout}");
}

/// A job runs the new CLI as soon as its machine has the package, which is before any node restarts.
#[test]
fn run_cli_against_nodes_of_latest_release_succeeds() {
    let Some((cluster, _)) = released_cluster(LATEST_RELEASE) else { return };
    let session = Session::new(&cluster, "q");
    let spec = session.task_with(1, json!({"retries": 0, "params": {"size": "small"}}));
    session.submit_each(&[spec.clone(), spec]);
    session.succeed(&session.take(), json!({"loss": 0.5}));
    let failure = json!({"outcome": "failure", "fail_reason": "error", "error": "bad"});
    session.lease_ok(session.take().item("finish", failure));

    let read = |line: &str| serde_json::from_str::<Value>(&bash_ok(&cluster, line)).unwrap();
    assert_eq!(read("raftq result 1"), json!({"loss": 0.5}));
    assert_eq!(read("raftq results -q q --state succeeded")["result"], json!({"loss": 0.5}));
    let export = bash_ok(&cluster, "raftq list -q q --format csv -o id,params,result,error");
    assert_eq!(export, "id,size,loss,error\n1,small,0.5,\n2,small,,bad\n");

    let submit = || bash_ok(&cluster, "echo true | raftq submit -q q --tenant acme --once --commands -");
    assert_eq!([submit(), submit()], ["3\n", "3\n"]);
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends the common kinds of request, including values near their limits. The hashes differ if this
/// version responds differently to any request before the upgrade completes.
fn send_every_request(session: &Session, name: &str) {
    let wall_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as u64;
    let ids = session.submit_each(&[
        session.task_with(2, json!({"name": name, "groups": ["a", "b"], "retries": 1, "backoff": {"base_ms": 1}})),
        session.task_with(1, json!({"run_at_ms": wall_ms - 5, "priority": -1})),
        session.task_with(1, json!({"run_at_ms": wall_ms + 200})),
        session.task_with(1, json!({"delay_ms": 100, "unique": name, "meta": {"n": 1}})),
        session.task_with(1, json!({"depends": [[-4, ["success", "error", "canceled"]]]})),
        json!({"queue": "run", "shell": "echo ::raftq log one; echo '::raftq progress 0.5 half'; echo '{}' > $RAFTQ_RESULT_FILE"}),
        json!({"queue": "run", "shell": "echo '{\"sleep\": 0}' > $RAFTQ_JOBS_FILE; kill -15 $$", "on_failure": "error"}),
    ]);

    // Two threads share the queue, so the other thread may have finished these jobs. Rejections are therefore
    // acceptable.
    let call = |path: &str, body: Value| session.call(Call::post(path, &body)).body;
    for grant in session.claim_with(json!({"max": 3, "start": true})) {
        let long = "x".repeat(4096);
        let touch = json!({"log": [{"type": "message", "text": long}], "log_seq": 1, "progress": {"fraction": 0.5},
                           "checkpoint": "half"});
        call("/v1/leases", json!({"items": [grant.item("touch", touch)]}));
        let finish = match grant.job % 4 {
            0 => json!({"outcome": "success", "result": [1], "jobs": [session.task(1), {"nonsense": 1}]}),
            1 => json!({"outcome": "failure", "fail_reason": "start_failed", "retryable": true}),
            2 => json!({"outcome": "failure", "fail_reason": "lost_contact", "error": long}),
            _ => json!({"outcome": "success", "jobs": []}),
        };
        call("/v1/leases", json!({"items": [grant.item("finish", finish)]}));
    }

    call(&format!("/v1/jobs/{}/cancel", ids[2]), json!({"reason": "as the test wants it"}));
    call(&format!("/v1/jobs/{}/hold", ids[4]), json!({"reason": "for a moment"}));
    call(&format!("/v1/jobs/{}/unhold", ids[4]), json!({}));
    call(&format!("/v1/jobs/{}/archive", ids[2]), json!({}));

    session.put("/v1/schedules/often", &json!({"every_ms": 1_000, "spec": session.task(1)}));
    session.put("/v1/schedules/cron", &json!({"cron": "* * * * *", "spec": session.task(1), "overlap": "skip"}));
}

/// Asserts that all remaining jobs can be finished after the load stops.
fn assert_all_jobs_finish(cluster: &Cluster) {
    let session = Session::new(cluster, "load");
    session.client.delete("/v1/schedules/often");
    session.client.delete("/v1/schedules/cron");
    eventually("all jobs of the load have finished", LEASE + SETTLE, || {
        // Skip the 30-second retry backoff.
        Process::output(cluster, &["retry", "--queue", "load", "--state", "scheduled,retrying"]);
        let claimed = session.claim_with(json!({"max": 500, "start": true}));
        let items: Vec<Value> =
            claimed.iter().map(|grant| grant.item("finish", json!({"outcome": "success"}))).collect();
        if !items.is_empty() {
            session.post("/v1/leases", &json!({"items": items})).ok();
        }
        let left = session.client.list("queue=load&status=queued,delayed,running,reserved,blocked&fields=id,status");
        left.is_empty().then_some(())
    });
}
