//! Submission, job IDs and ordering.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Duration,
};

use serde_json::{Value, json};

use crate::harness::{
    Call, Client, Cluster, Process, SETTLE, Session, eventually, metrics::metric_or_zero, scenario, scenarios,
};

#[test]
fn submit_without_ops_is_invalid_and_uses_no_id() {
    scenario(|session| {
        let before = session.submit(&session.task(1));
        let refused = session.submit_all(&[json!({"queue": session.queue, "ops": []})]);
        assert_error(&refused[0], "invalid", "ops");
        assert_eq!(session.submit(&session.task(1)), before + 1);
    });
}

#[test]
fn submit_with_and_without_failover_preserves_keys_and_order() {
    scenarios(&[
        ("empty-batch", submit_empty_batch_returns_empty_results),
        ("unique", submit_with_taken_unique_key_returns_existing_job),
        ("order", claim_orders_by_priority_then_submission),
        ("release-order", claim_after_release_preserves_submission_order),
    ]);
}

fn submit_empty_batch_returns_empty_results(session: &Session) {
    assert_eq!(session.submit_all(&[]), Vec::<Value>::new());
}

#[test]
fn submit_with_invalid_job_rejects_batch_only_if_atomic() {
    scenario(|session| {
        let batch = [session.task(1), session.task_with(1, json!({"lease_ms": 1})), session.task(1)];
        let results = session.submit_all(&batch);
        let first = results[0]["id"].as_u64().expect("the first is accepted");
        assert_error(&results[1], "invalid", "lease_ms");
        assert_eq!(results[2]["id"], first + 1);

        let refused = session.post("/v1/jobs", &json!({"jobs": batch, "atomic": true})).ok();
        assert_error(&refused["results"][0], "aborted", "");
        assert_error(&refused["results"][1], "invalid", "lease_ms");
        assert_error(&refused["results"][2], "aborted", "");
        assert_eq!(session.submit(&session.task(1)), first + 2, "an atomic batch that was refused used up ids");
    });
}

#[test]
fn submit_during_failover_loses_and_duplicates_nothing() {
    const CLIENTS: usize = 10;
    const JOBS: usize = 20;
    let cluster = Cluster::start();
    let submitted = AtomicUsize::new(0);

    let submit = |client: usize| -> Vec<u64> {
        let http = cluster.client();
        let submit_one = |job: usize| {
            let name = format!("{client}-{job}");
            let spec = json!({"queue": "q", "name": name, "ops": [{"kind": "task"}]});
            let id = submit_one_of(&http, &spec);
            if submitted.fetch_add(1, Ordering::Relaxed) == CLIENTS * JOBS / 3 {
                cluster.leader().kill();
            }
            id
        };
        (0..JOBS).map(submit_one).collect()
    };

    let ids: Vec<Vec<u64>> = thread::scope(|scope| {
        let threads: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || submit(client))).collect();
        threads.into_iter().map(|thread| thread.join().expect("every submission was answered")).collect()
    });

    for of_client in &ids {
        assert!(of_client.is_sorted_by(|a, b| a < b), "ids do not rise for one client: {of_client:?}");
    }
    let acknowledged: BTreeSet<u64> = ids.into_iter().flatten().collect();
    assert_eq!(acknowledged.len(), CLIENTS * JOBS, "an id was given twice");
    let listed = cluster.client().list("queue=q");
    let names: BTreeSet<&str> = listed.iter().filter_map(|job| job["name"].as_str()).collect();
    let listed: Vec<u64> = listed.iter().filter_map(|job| job["id"].as_u64()).collect();
    assert_eq!(names.len(), listed.len(), "a submission repeated under its key made two jobs");
    assert_eq!(acknowledged, listed.into_iter().collect());
}

fn submit_with_taken_unique_key_returns_existing_job(session: &Session) {
    let key = |n: usize| session.task_with(1, json!({"unique": format!("{}-{n}", session.queue)}));
    let specs: Vec<Value> = (0..10).map(key).collect();
    let ids = session.submit_each(&specs);
    let again = session.submit_all(&specs);
    for (result, id) in again.iter().zip(&ids) {
        assert_eq!(result["existed"], true);
        assert_eq!(result["id"], json!(id));
    }
    assert_eq!(session.client.list(&format!("queue={}", session.queue)).len(), 10);
}

#[test]
fn submit_concurrently_with_unique_keys_creates_each_job_once() {
    let cluster = Cluster::start();
    let specs: Vec<Value> =
        (0..500).map(|n| json!({"queue": "q", "unique": format!("key-{n}"), "ops": [{"kind": "task"}]})).collect();
    let submit = |client: Client| {
        let response = client.post("/v1/jobs", &json!({"jobs": specs})).ok();
        response["results"].as_array().unwrap().iter().filter(|result| result["existed"] == true).count()
    };

    let existed: Vec<usize> = thread::scope(|scope| {
        let start = |client| scope.spawn(|| submit(client));
        let threads: Vec<_> = cluster.nodes.iter().map(|node| start(cluster.client_of(node))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });

    assert_eq!(existed.iter().sum::<usize>(), 1000);
    assert_eq!(cluster.client().list("queue=q").len(), 500);
}

fn claim_orders_by_priority_then_submission(session: &Session) {
    let priority = |n: i64| match n {
        4 => -7,
        7 => -4,
        n => -n,
    };
    let spec = |n: i64| session.task_with(1, json!({"name": format!("c{n}"), "priority": priority(n)}));
    session.submit_each(&(0..10).map(spec).collect::<Vec<_>>());
    let claimed: Vec<String> = (0..10)
        .map(|_| session.claim().expect("ten jobs").raw["job"]["name"].as_str().expect("the name is a string").into())
        .collect();
    assert_eq!(claimed, ["c9", "c8", "c4", "c6", "c5", "c7", "c3", "c2", "c1", "c0"]);
    assert!(session.claim_with(json!({"wait_ms": 50})).is_empty());
}

fn claim_after_release_preserves_submission_order(session: &Session) {
    let ids = session.submit_each(&vec![session.task(1); 1000]);
    let mut claimed = Vec::new();
    while claimed.len() < ids.len() {
        let grants = session.claim_with(json!({"max": 100}));
        assert!(!grants.is_empty(), "only {} of {} could be claimed", claimed.len(), ids.len());
        claimed.extend(grants);
    }
    assert_eq!(claimed.iter().map(|grant| grant.job).collect::<Vec<_>>(), ids);
    session.release(&claimed[0]);
    assert_eq!(session.claim().expect("the released one").job, ids[0]);
}

#[test]
fn submit_with_waiting_claim_wakes_it() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let follower = cluster.followers()[0];
    for node in [cluster.leader(), follower] {
        // The wait outlasts the polling deadline, so only the submission can wake the claim.
        let claim = Call::post("/v1/claim", &session.claim_body(json!({"wait_ms": 60_000})));
        let claim = claim.within(Duration::from_secs(70));
        thread::scope(|scope| {
            let client = cluster.client_of(node);
            let waiting = scope.spawn(move || client.call(claim).ok());
            let is_waiting = || metric_or_zero(&cluster, cluster.leader(), "raftq_waiting_claims") == 1;
            eventually("the claim waits", SETTLE, || is_waiting().then_some(()));

            let id = session.submit(&session.task(1));
            eventually("the submission wakes the claim", SETTLE, || waiting.is_finished().then_some(()));
            let response = waiting.join().expect("the claim was answered");
            assert_eq!(response["jobs"][0]["job"]["id"], id);
            assert!(session.claim().is_none(), "somebody else could claim it too");
        });
    }
}

fn submit_one_of(client: &Client, spec: &Value) -> u64 {
    let response = client.post("/v1/jobs", spec).ok();
    response["results"][0]["id"].as_u64().unwrap_or_else(|| panic!("refused: {response}"))
}

/// Checks the error code for one spec in a batch, and that the error mentions `field`.
#[track_caller]
fn assert_error(result: &Value, code: &str, field: &str) {
    assert_eq!(result["ok"], false, "{result}");
    assert_eq!(result["error"]["code"], json!(code), "{result}");
    assert!(result["error"].to_string().contains(field), "{result} does not name {field}");
}

#[test]
fn why_for_delayed_job_prints_due_time() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let at_ms = 1_900_000_000_000u64;
    let [later, delayed] = [json!({"run_at_ms": at_ms}), json!({"delay_ms": 3_600_000})]
        .map(|when| session.submit(&session.task_with(1, when)));

    let job = session.job(delayed);
    let due = job["ready_at"].as_u64().unwrap_or_else(|| panic!("no time: {job}"));
    let received = job["received_at"].as_u64().unwrap();
    assert!((received + 3_590_000..received + 3_610_000).contains(&due), "{job}");
    assert_eq!(session.get(&format!("/v1/jobs/{later}/why")).ok()["ready_at"], at_ms);

    let why = Process::output_with(&cluster, &[("TZ", "UTC")], &["why", &later.to_string()]).1;
    assert_eq!(why, "scheduled: waiting for the start time; due 2030-03-17 17:46:40\n");
}
