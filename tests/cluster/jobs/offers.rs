//! Claims that wait on the leader: what they cost, and how they end.

use std::{thread, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Call, Client, Cluster, Grant, SETTLE, Session, eventually, metrics::metric_or_zero};

/// Longer than any test, so that only a grant or a withdrawal ends the wait.
const WAIT_MS: u64 = 60_000;

/// Sends a waiting claim, runs `meanwhile` once the leader holds the claim, and returns the claim's response.
fn offer(session: &Session, more: Value, meanwhile: impl FnOnce()) -> Value {
    let mut body = session.claim_body(more);
    body["wait_ms"] = WAIT_MS.into();
    let cluster = session.cluster;
    let servers = session.cluster.servers();
    thread::scope(|scope| {
        let call = Call::post("/v1/claim", &body).within(Duration::from_millis(2 * WAIT_MS));
        let claim = scope.spawn(move || Client::new(servers).call(call).ok());
        let is_held = || (metric_or_zero(cluster, cluster.leader(), "raftq_waiting_claims") == 1).then_some(());
        eventually("the leader holds the offer", SETTLE, is_held);
        meanwhile();
        eventually("the claim returns", SETTLE, || claim.is_finished().then_some(()));
        claim.join().expect("the claim succeeds")
    })
}

fn logged_requests(cluster: &Cluster) -> usize {
    metric_or_zero(cluster, cluster.leader(), "raftq_entry_requests_sum")
}

#[test]
fn empty_claims_stay_out_of_the_log() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    session.submit(&session.task_with(1, json!({"needs": {"ram_mb": 100}})));
    let before = logged_requests(&cluster);
    for wait_ms in [0, 1].repeat(25) {
        assert!(session.claim_with(json!({"wait_ms": wait_ms, "free": {"ram_mb": 10}})).is_empty());
    }
    // The leader's own tasks log a few requests.
    assert!(logged_requests(&cluster) - before < 25);
    assert!(session.claim().is_some());
}

#[test]
fn offer_starts_only_rerunnable_jobs_and_only_on_request() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");

    for (rerun_on_loss, start_rerunnable, status) in
        [(true, true, "running"), (false, true, "reserved"), (true, false, "reserved")]
    {
        let response = offer(&session, json!({"start_rerunnable": start_rerunnable}), || {
            session.submit(&session.task_with(1, json!({"rerun_on_loss": rerun_on_loss})));
        });
        let grant = Grant::read(&response["jobs"][0]);
        assert_eq!(session.status(grant.job), status);
        assert_eq!(grant.raw["started"] == true, status == "running");
        assert!(response["waited_ms"].is_u64(), "{response}");
    }
}

#[test]
fn offer_shares_the_entry_of_the_submission() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    // A submission can arrive while the leader is still checking the new offer, which then needs its own entry.
    eventually("a job is granted in the entry that creates it", SETTLE, || {
        let mut position = None;
        let response = offer(&session, json!({}), || position = session.post("/v1/jobs", &session.task(1)).index);
        let granted_at = session.job(Grant::read(&response["jobs"][0]).job)["version"].clone();
        position?.ends_with(&format!(".{granted_at}")).then_some(())
    });
}

#[test]
fn offer_ends_when_its_worker_withdraws_it_or_frees_resources() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let withdraw =
        |worker: &str| session.client.delete(&format!("/v1/workers/{worker}/offers")).ok()["withdrawn"].clone();
    let response = offer(&session, json!({}), || assert_eq!([withdraw("other"), withdraw("tester")], [0, 1]));
    assert_eq!(response["jobs"], json!([]));

    let ids = session.submit_each(&vec![session.task_with(1, json!({"needs": {"ram_mb": 6_000}})); 2]);
    let first = session.take();
    let response = offer(&session, json!({"free": {"ram_mb": 2_000}}), || session.succeed(&first, json!(null)));
    assert_eq!(response["jobs"], json!([]));
    assert_eq!(session.status(ids[1]), "queued");
}

#[test]
fn retried_claim_receives_its_grant_from_the_next_leader() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));
    let body = session.claim_body(json!({"wait_ms": 5_000, "start_rerunnable": true}));
    let call = || Call::post("/v1/claim", &body).header("idempotency-key", "claims/1");
    let first = session.client.call(call()).ok();

    cluster.kill_leader();
    // The new leader then knows that no job is ready, so only the key can make it propose the claim.
    assert!(session.claim().is_none());
    let retried = session.client.call(call()).ok();

    assert_eq!(retried["jobs"], first["jobs"]);
    assert_eq!(retried["waited_ms"], 0);
}

/// Starts the first of two jobs that share the only slot of the limit group `db`.
fn hold_limit_group(bulk: &Session) -> Grant {
    bulk.submit_each(&vec![bulk.task_with(1, json!({"limits": ["db:1"]})); 2]);
    bulk.take()
}

/// Finishes a job and claims the next job in the same request. Returns the granted jobs.
fn finish_and_claim(session: &Session, grant: &Grant) -> Value {
    let items = [grant.item("finish", json!({"outcome": "success"}))];
    session.post("/v1/leases", &json!({"items": items, "claim": session.claim_body(json!({}))})).ok()["jobs"].clone()
}

#[test]
fn finish_with_claim_leaves_limit_slot_to_offer_for_urgent_job() {
    let cluster = Cluster::of_one();
    let bulk = Session::new(&cluster, "bulk");
    let urgent = Session::new(&cluster, "urgent");
    let grant = hold_limit_group(&bulk);
    let job = urgent.submit(&urgent.task_with(1, json!({"limits": ["db:1"], "priority": -1})));

    let worker = json!({"worker": {"id": "other", "host": "localhost", "pid": 2}});
    let response = offer(&urgent, worker, || assert_eq!(finish_and_claim(&bulk, &grant), json!([])));

    assert_eq!(Grant::read(&response["jobs"][0]).job, job);
}

#[test]
fn finish_with_claim_leaves_limit_slot_to_pool_for_urgent_job() {
    let cluster = Cluster::of_one();
    let bulk = Session::new(&cluster, "bulk");
    let grant = hold_limit_group(&bulk);
    let await_success =
        |job| eventually("the pool runs the job", SETTLE, || (bulk.status(job) == "success").then_some(()));

    let urgent = bulk.submit(&json!({"argv": ["true"], "limits": ["db:1"], "priority": -1}));
    // The pool has made its offer once it has run a later job.
    await_success(bulk.submit(&json!({"argv": ["true"]})));

    assert_eq!(finish_and_claim(&bulk, &grant), json!([]));
    await_success(urgent);
}
