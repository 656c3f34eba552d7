//! Claims, leases, and requests that wait for either.

use serde_json::json;

use super::*;

const CLAIM: &str = r#"{"worker": {"id": "w1", "host": "h"}, "queues": ["default"], "start": true}"#;

#[tokio::test(flavor = "multi_thread")]
async fn leased_job_completes_lifecycle() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster
        .submit(r#"{"name": "n", "meta": {"k": 1}, "ops": [{"kind": "a", "body": "x"}, {"kind": "b", "args": [1]}]}"#)
        .await;
    let granted = cluster.post(0, "/v1/claim", CLAIM).await.ok();
    let job = &granted["jobs"][0];
    assert_eq!(
        (&job["job"]["id"], &job["job"]["name"], &job["job"]["meta"]),
        (&id.into(), &"n".into(), &json!({ "k": 1 }))
    );
    assert_eq!((&job["op"]["kind"], &job["op"]["body"], &job["op"]["attempts"]), (&"a".into(), &"x".into(), &1.into()));
    let lease = &job["lease"];
    let touch = json!({ "items": [{ "job": id, "lease": lease, "do": "touch", "log": [{ "type": "t", "text": "hello" }], "log_seq": 1, "progress": 0.5 }] });
    let touched = cluster.post(0, "/v1/leases", &touch.to_string()).await.ok();
    assert_eq!((&touched["results"][0]["ok"], &touched["results"][0]["cancel"]), (&true.into(), &"none".into()));
    let finish = json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "success", "result": { "r": 1 } }],
                         "claim": { "worker": { "id": "w1" }, "queues": ["default"] } });
    let finished = cluster.post(0, "/v1/leases", &finish.to_string()).await.ok();
    assert_eq!(finished["results"][0]["ok"], true);
    let next = &finished["jobs"][0];
    assert_eq!(
        (&next["op"]["index"], &next["op"]["args"], &next["job"]["results"]),
        (&1.into(), &json!([1]), &json!([{ "r": 1 }]))
    );
    let log = cluster.get(0, &format!("/v1/jobs/{id}/log?after=0")).await.ok();
    assert_eq!((&log["log"][0]["serial"], &log["log"][0]["text"]), (&1.into(), &"hello".into()));
    let shown = cluster.get(0, &format!("/v1/jobs/{id}")).await.ok();
    assert_eq!(
        (&shown["ops"][0]["result"], &shown["ops"][1]["status"], &shown["worker"]),
        (&json!({ "r": 1 }), &"reserved".into(), &"w1".into())
    );
    cluster.end().await;
}

/// The leader caches specs as they were submitted. A claim must give the edited spec.
#[tokio::test(flavor = "multi_thread")]
async fn claim_returns_edited_job() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"argv": ["first"], "name": "n"}"#).await;
    cluster.send(0, Method::PATCH, &format!("/v1/jobs/{id}"), &[], r#"{"argv": ["second"], "name": "m"}"#).await.ok();
    let granted = cluster.post(0, "/v1/claim", CLAIM).await.ok();
    let job = &granted["jobs"][0];
    assert_eq!((&job["job"]["name"], &job["op"]["args"]), (&"m".into(), &json!({ "argv": ["second"] })));
    cluster.end().await;
}

/// A first lease has no checkpoint to look for. A job that was released before it started may have one.
#[tokio::test(flavor = "multi_thread")]
async fn claim_returns_checkpoint_from_earlier_lease() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let reserve = r#"{"worker": {"id": "w"}, "queues": ["default"]}"#;
    let granted = cluster.post(0, "/v1/claim", reserve).await.ok();
    assert_eq!(granted["jobs"][0]["job"]["checkpoint"], json!(null));
    let lease = &granted["jobs"][0]["lease"];
    let items = json!([{ "job": id, "lease": lease, "do": "touch", "checkpoint": { "at": 5 } },
                       { "job": id, "lease": lease, "do": "release" }]);
    cluster.post(0, "/v1/leases", &json!({ "items": items }).to_string()).await.ok();
    let again = cluster.post(0, "/v1/claim", reserve).await.ok();
    assert_eq!(again["jobs"][0]["job"]["checkpoint"], json!({ "at": 5 }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn call_with_forged_lease_changes_nothing() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let calls = async |lease: u64| {
        let items: Vec<_> = [
            json!({ "do": "start" }),
            json!({ "do": "touch" }),
            json!({ "do": "finish", "outcome": "success" }),
            json!({ "do": "release" }),
            json!({ "do": "bury" }),
        ]
        .into_iter()
        .map(|mut item| {
            item["job"] = id.into();
            item["lease"] = lease.into();
            item
        })
        .collect();
        let answer = cluster.post(0, "/v1/leases", &json!({ "items": items }).to_string()).await.ok();
        answer["results"].as_array().expect("results").iter().map(|result| result["error"].clone()).collect::<Vec<_>>()
    };
    for error in calls(4711).await {
        assert_eq!(error["code"], "not_claimed");
    }
    let lease = cluster.post(0, "/v1/claim", CLAIM).await.ok()["jobs"][0]["lease"].clone();
    for error in calls(4711).await {
        assert_eq!((&error["code"], &error["details"]["owner"]), (&"stale_lease".into(), &"w1".into()));
    }
    let finish = json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "success" }] }).to_string();
    for _ in 0..2 {
        assert_eq!(cluster.post(0, "/v1/leases", &finish).await.ok()["results"][0]["ok"], true);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn submit_with_several_waiting_claims_wakes_only_the_oldest() {
    let cluster = TestCluster::formed(1).await;
    let wait =
        |worker: &str| json!({ "worker": { "id": worker }, "queues": ["default"], "wait_ms": 60_000 }).to_string();
    let (first, second) = (wait("first"), wait("second"));
    let claims = async {
        let first = cluster.post(0, "/v1/claim", &first);
        let second = async {
            in_line(&cluster, 1).await;
            cluster.post(0, "/v1/claim", &second).await
        };
        let submit = async {
            in_line(&cluster, 2).await;
            cluster.submit(r#"{"kind": "x"}"#).await
        };
        tokio::join!(first, second, async {
            let submitted = submit.await;
            in_line(&cluster, 1).await;
            let second = cluster.submit(r#"{"kind": "x"}"#).await;
            (submitted, second)
        })
    };
    let (first, second, (id, later)) = tokio::time::timeout(TEST_TIMEOUT, claims).await.expect("nobody waits in vain");
    assert_eq!(first.ok()["jobs"][0]["job"]["id"], id);
    assert_eq!(second.ok()["jobs"][0]["job"]["id"], later);
    cluster.end().await;
}

/// A client that lost its connection retries the claim with the same idempotency key while the first claim may still be
/// waiting.
#[tokio::test(flavor = "multi_thread")]
async fn promise_07_claim_retried_during_wait_gets_same_response() {
    let cluster = TestCluster::formed(1).await;
    let claim = async || {
        let wait = r#"{"worker": {"id": "w"}, "queues": ["default"], "wait_ms": 60000}"#;
        cluster.send(0, Method::POST, "/v1/claim", &[("idempotency-key", "k/1")], wait).await.ok()
    };
    let submit = async {
        in_line(&cluster, 2).await;
        cluster.submit(r#"{"kind": "x"}"#).await
    };
    let all = async { tokio::join!(claim(), claim(), submit) };
    let (first, second, id) = tokio::time::timeout(TEST_TIMEOUT, all).await.expect("neither waits in vain");
    assert_eq!((&first["jobs"][0]["job"]["id"], &first["jobs"]), (&id.into(), &second["jobs"]));
    cluster.end().await;
}

/// Enough waiting claims to notice a cost that grows with their square, and few enough to run the test each time.
const MANY: usize = 2_000;

#[tokio::test(flavor = "multi_thread")]
async fn many_waiters_are_cheap_and_all_are_notified() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x", "queue": "aside"}"#).await;
    let version = cluster.get(0, &format!("/v1/jobs/{id}")).await.ok()["version"].clone();
    let client: Client<HttpConnector, Full<Bytes>> =
        Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let uri =
        format!("http://{}/v1/jobs/{id}/wait?since={version}&fields=status&timeout_ms=60000", cluster.nodes[0].api);
    let wait = async || {
        let request = Request::get(&uri).body(Full::new(Bytes::new())).expect("a request");
        client.request(request).await.expect("answers").into_body().collect().await.expect("a body").to_bytes()
    };
    let waits = futures::future::join_all((0..MANY).map(|_| wait()));
    let (answers, ()) = tokio::join!(waits, async {
        let line = format!("raftq_waiting_for_jobs {MANY}\n");
        cluster.until("all wait", async || cluster.get(0, "/metrics").await.text.contains(&line)).await;
        for _ in 0..20 {
            cluster.submit(r#"{"kind": "x"}"#).await;
        }
        cluster.post(0, &format!("/v1/jobs/{id}/cancel"), "").await.ok();
    });
    assert!(answers.iter().all(|answer| answer.starts_with(br#"{"job":{"status":"canceled"}"#)));
    assert_eq!(cluster.get(0, "/metrics").await.text.matches("raftq_waiting_for_jobs 0\n").count(), 1);
    cluster.end().await;
}

/// Waits until `count` claims wait.
pub(super) async fn in_line(cluster: &TestCluster, count: usize) {
    let line = format!("raftq_waiting_claims {count}\n");
    cluster.until("claims in line", async || cluster.get(0, "/metrics").await.text.contains(&line)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_claim_times_out_with_empty_response() {
    let cluster = TestCluster::formed(1).await;
    let began = Instant::now();
    let claim = r#"{"worker": {"id": "w"}, "queues": ["default"], "wait_ms": 50}"#;
    assert_eq!(cluster.post(0, "/v1/claim", claim).await.ok()["jobs"], json!([]));
    assert!(began.elapsed() >= Duration::from_millis(50));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_claim_with_key_gets_one_response() {
    let cluster = TestCluster::formed(1).await;
    let claim = r#"{"worker": {"id": "w"}, "queues": ["default"], "wait_ms": 10000}"#;
    let key = [("idempotency-key", "w/1")];
    let (first, id) = tokio::join!(cluster.send(0, Method::POST, "/v1/claim", &key, claim), async {
        in_line(&cluster, 1).await;
        cluster.submit(r#"{"kind": "x"}"#).await
    });
    assert_eq!(first.ok()["jobs"][0]["job"]["id"], id);
    cluster.submit(r#"{"kind": "x"}"#).await;
    let again = cluster.send(0, Method::POST, "/v1/claim", &key, claim).await.ok();
    assert_eq!(again["jobs"][0]["lease"], first.ok()["jobs"][0]["lease"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_for_job_returns_on_change_or_timeout() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let version = cluster.get(0, &format!("/v1/jobs/{id}")).await.ok()["version"].clone();
    let path =
        |timeout: u64| format!("/v1/jobs/{id}/wait?since={version}&log_serial=0&fields=id,status&timeout_ms={timeout}");
    let began = Instant::now();
    assert_eq!(cluster.get(0, &path(100)).await.ok(), json!({ "unchanged": true }));
    assert!(began.elapsed() >= Duration::from_millis(100));
    assert_eq!(cluster.get(0, &path(0)).await.ok(), json!({ "unchanged": true }));
    let waiting = async {
        cluster
            .until("a waiter", async || cluster.get(0, "/metrics").await.text.contains("raftq_waiting_for_jobs 1\n"))
            .await;
        cluster.post(0, &format!("/v1/jobs/{id}/cancel"), "").await.ok()
    };
    let long = path(30_000);
    let (news, _) = tokio::join!(cluster.get(0, &long), waiting);
    assert_eq!(news.ok()["job"], json!({ "id": id, "status": "canceled" }));
    assert_eq!(cluster.get(0, &path(30_000)).await.ok()["job"]["status"], "canceled");
    assert_eq!(cluster.get(0, "/v1/jobs/99/wait").await.code(), "not_found");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_of_a_remote_worker_is_shown_while_it_runs() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let lease = cluster.post(0, "/v1/claim", CLAIM).await.ok()["jobs"][0]["lease"].clone();
    let touch = |output: Value| {
        json!({ "items": [{ "job": id, "lease": lease, "do": "touch", "output": output }] }).to_string()
    };
    cluster.post(0, "/v1/leases", &touch(json!("half"))).await.ok();
    let path = format!("/v1/jobs/{id}/output");
    let live = cluster.get(0, &path).await.ok();
    assert_eq!((&live["stdout"], &live["complete"], &live["attempt"]), (&"half".into(), &false.into(), &1.into()));
    cluster.post(0, "/v1/leases", &touch(json!({ "stdout": "half and", "stderr": "e" }))).await.ok();
    assert_eq!(cluster.get(0, &path).await.ok()["stderr"], "e");
    let finish =
        json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "success", "stdout": "all" }] });
    cluster.post(0, "/v1/leases", &finish.to_string()).await.ok();
    let done = cluster.get(0, &path).await.ok();
    assert_eq!((&done["stdout"], &done["complete"]), (&"all".into(), &true.into()));
    assert_eq!((&done["stdout_bytes"], &done["stderr_bytes"]), (&3.into(), &0.into()));
    cluster.end().await;
}

/// A touch also carries the total number of bytes written. The tail of the output remains readable after the command
/// has finished.
#[tokio::test(flavor = "multi_thread")]
async fn output_omitted_from_report_is_still_shown() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let lease = cluster.post(0, "/v1/claim", CLAIM).await.ok()["jobs"][0]["lease"].clone();
    let (tail, end) = ("y\n".repeat(8000), "y\n".repeat(2048));
    let items = json!([
        { "job": id, "lease": lease, "do": "touch", "output": { "stdout": tail, "stderr": "" } },
        { "job": id, "lease": lease, "do": "finish", "outcome": "success",
          "stdout": format!("... omitting 95904 bytes ...\n{end}") },
    ]);
    let totals = [("raftq-output-bytes", format!("{lease}:100000:0"))];
    let totals = totals.each_ref().map(|(name, value)| (*name, value.as_str()));
    let body = json!({ "items": items }).to_string();
    cluster.send(0, Method::POST, "/v1/leases", &totals, &body).await.ok();
    let path = format!("/v1/jobs/{id}/output");
    for (path, text) in [
        (path.clone(), format!("... omitting 95904 bytes ...\n{end}")),
        (format!("{path}?all=true"), format!("... omitting 84000 bytes ...\n{tail}")),
    ] {
        let output = cluster.get(0, &path).await.ok();
        assert_eq!((&output["stdout"], &output["stdout_bytes"]), (&text.into(), &100_000.into()), "{path}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attempt_without_output_returns_empty() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x", "retries": 1}"#).await;
    let lease = cluster.post(0, "/v1/claim", CLAIM).await.ok()["jobs"][0]["lease"].clone();
    let finish = json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "failure", "delay_ms": 0,
                                     "fail_reason": "mine", "stdout": "old" }] });
    cluster.post(0, "/v1/leases", &finish.to_string()).await.ok();
    let output = async || cluster.get(0, &format!("/v1/jobs/{id}/output")).await.ok();
    assert_eq!(output().await["stdout"], "old");
    let claimed = cluster.post(0, "/v1/claim", CLAIM).await.ok()["jobs"][0].clone();
    assert_eq!(claimed["job"]["id"], id);
    let empty = json!({ "op": 0, "attempt": 2, "lease": claimed["lease"], "complete": false, "stdout": "", "stderr": "",
                        "exit_code": null });
    assert_eq!(output().await, empty);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn environment_is_inlined_when_store_is_full_at_level_14() {
    let cluster = TestCluster::formed_at(1, raftq_raft::FeatureLevel(14)).await;
    let job =
        |build: u32| json!({ "queue": "hold", "shell": "true", "environment": { "BUILD_ID": build.to_string() } });
    let jobs: Vec<_> = (0..1000).map(job).collect();
    cluster.post(0, "/v1/jobs", &json!({ "jobs": jobs }).to_string()).await.ok();
    cluster.post(0, "/v1/jobs", &job(1000).to_string()).await.ok();
    let last = cluster.get(0, "/v1/jobs/1001").await.ok();
    assert_eq!(last["ops"][0]["args"], json!({ "shell": "true", "env": { "BUILD_ID": "1000" } }));
    let schedule = json!({ "every_ms": 3_600_000, "spec": job(1001) });
    let schedule = cluster.put(0, "/v1/schedules/nightly", &schedule.to_string()).await.ok();
    assert_eq!(schedule["spec"]["ops"][0]["env"], json!({ "BUILD_ID": "1001" }), "{schedule}");
    let other = json!({ "kind": "mail", "environment": { "BUILD_ID": "1002" } });
    assert_eq!(cluster.post(0, "/v1/jobs", &other.to_string()).await.code(), "busy");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn environment_is_stored_once_and_sent_to_worker() {
    let cluster = TestCluster::formed(1).await;
    let batch =
        json!({ "environment": { "A": "1" }, "jobs": [{ "kind": "x" }, { "kind": "x", "environment": { "B": "2" } }] });
    cluster.post(0, "/v1/jobs", &batch.to_string()).await.ok();
    let lone = cluster.post(0, "/v1/jobs", r#"{"kind": "x", "environment": {"A": 1}}"#).await;
    assert_eq!(lone.json()["error"]["details"]["field"], "environment.A", "{}", lone.text);
    let claim = r#"{"worker": {"id": "w"}, "queues": ["default"], "max": 5}"#;
    let jobs = cluster.post(0, "/v1/claim", claim).await.ok();
    assert_eq!(
        (&jobs["jobs"][0]["job"]["environment"], &jobs["jobs"][1]["job"]["environment"]),
        (&json!({ "A": "1" }), &json!({ "B": "2" }))
    );
    cluster.end().await;
}

/// Attempts that never had a lease are in the list too. It is a ring buffer of the last ten.
#[tokio::test(flavor = "multi_thread")]
async fn attempts_are_in_chronological_order() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x", "needs": {"cores": 1}, "retries": 20}"#).await;
    for _ in 0..12 {
        let lease = cluster.post(0, "/v1/claim", CLAIM).await.ok()["jobs"][0]["lease"].clone();
        let finish = json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "failure", "delay_ms": 0,
                                         "fail_reason": "mine", "stdout": lease.to_string() }] });
        cluster.post(0, "/v1/leases", &finish.to_string()).await.ok();
    }
    cluster.put(0, "/v1/workers/small", r#"{"ttl_ms": 60000, "resources": {"cores": 0.5}}"#).await.ok();
    cluster.put(0, "/v1/policy", r#"{"bury_impossible": true}"#).await.ok();
    cluster.post(0, &format!("/v1/jobs/{id}/bury"), "").await.ok();
    cluster.post(0, &format!("/v1/jobs/{id}/kick"), "").await.ok();

    let job = cluster.get(0, &format!("/v1/jobs/{id}")).await.ok();
    let history = job["ops"][0]["history"].as_array().expect("a list");
    let numbers: Vec<u64> = history.iter().map(|attempt| attempt["attempt"].as_u64().expect("a number")).collect();
    assert_eq!(numbers, [4, 5, 6, 7, 8, 9, 10, 11, 12, 0], "{job}");
    assert_eq!(job["fail_reason"], "resources_impossible");
    let output = cluster.get(0, &format!("/v1/jobs/{id}/output")).await.ok();
    assert_eq!((&output["attempt"], &output["stdout"]), (&12.into(), &"12".into()), "the last that has any");
    cluster.end().await;
}

/// A worker packs jobs by these resource values, so they must be the learned or raised values, not the requested
/// values.
#[tokio::test(flavor = "multi_thread")]
async fn granted_job_has_effective_resource_requests() {
    let cluster = TestCluster::formed(1).await;
    let spec = r#"{"kind": "x", "resource_group": "g", "needs": {"ram_mb": 5000, "cores": 0.5}}"#;
    let teacher = cluster.submit(spec).await;
    let first = cluster.post(0, "/v1/claim", CLAIM).await.ok();
    assert_eq!(first["jobs"][0]["job"]["needs"]["ram_mb"], 5000);
    let finish = json!({ "items": [{ "job": teacher, "lease": first["jobs"][0]["lease"], "do": "finish", "outcome": "success",
                                     "peak_ram_mb": 130, "wall_ms": 1 }] });
    cluster.post(0, "/v1/leases", &finish.to_string()).await.ok();
    let id = cluster.submit(spec).await;
    let counts = json!({ "cores": 0.5, "ram_mb": 200, "disk_mb": 0, "time_s": 1 });
    let shown = cluster.get(0, &format!("/v1/jobs/{id}?fields=needs,effective_needs")).await.ok();
    assert_eq!((&shown["needs"]["ram_mb"], &shown["effective_needs"]), (&5000.into(), &counts), "{shown}");
    let free = r#"{"worker": {"id": "w1"}, "queues": ["default"], "start": true, "free": {"ram_mb": 200}}"#;
    assert_eq!(cluster.post(0, "/v1/claim", free).await.ok()["jobs"][0]["job"]["needs"], counts);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_resource_group_restores_requested_resources() {
    let cluster = TestCluster::formed(1).await;
    let spec = r#"{"kind": "x", "resource_group": "a/b", "needs": {"ram_mb": 5000}}"#;
    let id = cluster.submit(spec).await;
    let lease = cluster.post(0, "/v1/claim", CLAIM).await.ok()["jobs"][0]["lease"].clone();
    let finish =
        json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "success", "peak_ram_mb": 130 }] });
    cluster.post(0, "/v1/leases", &finish.to_string()).await.ok();
    assert_eq!(cluster.get(0, "/v1/stats").await.ok()["learned"]["a/b"]["ram_mb"], 200);
    let id = cluster.submit(spec).await;
    let forgotten = cluster.send(0, Method::DELETE, "/v1/stats/groups/a%2Fb", &[], "").await.ok();
    assert_eq!(forgotten, json!({ "name": "a/b", "forgotten": true }));
    assert_eq!(cluster.get(0, "/v1/stats").await.ok()["learned"], json!({}));
    let shown = cluster.get(0, &format!("/v1/jobs/{id}?fields=effective_needs")).await.ok();
    assert_eq!(shown["effective_needs"]["ram_mb"], 5000);
    let twice = cluster.send(0, Method::DELETE, "/v1/stats/groups/a%2Fb", &[], "").await;
    assert_eq!((twice.status.as_u16(), twice.code().as_str()), (404, "not_found"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_by_ids_returns_documented_results_in_order() {
    let cluster = TestCluster::formed(1).await;
    let (free, held) = (cluster.submit(r#"{"kind": "x"}"#).await, cluster.submit(r#"{"kind": "x"}"#).await);
    let claim = async |ids: [u64; 3]| {
        let body = json!({ "worker": { "id": "w" }, "ids": ids }).to_string();
        cluster.post(0, "/v1/claim", &body).await.ok()["jobs"].as_array().expect("jobs").clone()
    };
    claim([held, held, held]).await;
    let jobs = claim([held, free, 99]).await;
    let error_codes: Vec<_> = jobs.iter().map(|job| (&job["job"]["id"], &job["error"]["code"])).collect();
    let expected = [(held.into(), "claimed".into()), (free.into(), Value::Null), (99.into(), "not_found".into())];
    assert_eq!(error_codes, expected.iter().map(|(id, code)| (id, code)).collect::<Vec<_>>());
    let fields = json!({ "name": null, "groups": [], "meta": null, "checkpoint": null, "results": [] });
    for (field, value) in fields.as_object().expect("an object") {
        assert_eq!(jobs[1]["job"].get(field), Some(value), "{field}");
    }
    cluster.end().await;
}
