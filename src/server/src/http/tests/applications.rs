//! What an application states: its deploys, the summaries of its failures, and the retention of its queues. Also the
//! list of members that its clients follow.

use serde_json::json;

use super::*;

fn schedule(every_ms: u64) -> Value {
    json!({ "every_ms": every_ms, "spec": { "kind": "x", "reason": "periodic", "environment": { "A": "b" } } })
}

/// Returns each change as `NAME ACTION`.
async fn deploy(cluster: &TestCluster, body: &Value) -> Vec<String> {
    let response = cluster.put(0, "/v1/applications/shop", &body.to_string()).await.ok();
    let describe =
        |change: &Value| format!("{} {}", change["name"].as_str().unwrap(), change["action"].as_str().unwrap());
    response["changes"].as_array().expect("a list").iter().map(describe).collect()
}

/// Runs one job of this kind with this report.
async fn finish(cluster: &TestCluster, kind: &str, mut report: Value) -> u64 {
    let id = cluster.submit(&json!({ "kind": kind, "retries": 0 }).to_string()).await;
    let claim = json!({ "worker": { "id": "w" }, "ids": [id], "start": true });
    report["lease"] = cluster.post(0, "/v1/claim", &claim.to_string()).await.ok()["jobs"][0]["lease"].clone();
    report["job"] = id.into();
    report["do"] = "finish".into();
    let response = cluster.post(0, "/v1/leases", &json!({ "items": [report] }).to_string()).await.ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_replaces_the_declared_set_and_old_workers_cannot_undo_it() {
    let cluster = TestCluster::formed(1).await;
    cluster.put(0, "/v1/schedules/digest", &schedule(60_000).to_string()).await.ok();
    cluster.put(0, "/v1/limits/smtp", r#"{"max": 3}"#).await.ok();
    let first = json!({
        "schedules": { "digest": schedule(60_000), "sweep": schedule(60_000) },
        "limits": { "smtp": "50/s", "db": [4, "9/m"] },
    });
    assert_eq!(deploy(&cluster, &first).await, ["digest unchanged", "sweep create", "db create", "smtp update"]);
    assert_eq!(cluster.get(0, "/v1/schedules").await.ok()["schedules"][0]["application"], "shop");

    let mut second = json!({ "schedules": { "digest": schedule(5_000) }, "limits": { "db": "4" } });
    assert_eq!(deploy(&cluster, &second).await, ["digest update", "sweep obsolete", "db update", "smtp obsolete"]);
    second["prune"] = true.into();
    for dry_run in [true, false] {
        second["dry_run"] = dry_run.into();
        assert_eq!(
            deploy(&cluster, &second).await,
            ["digest unchanged", "sweep remove", "db unchanged", "smtp remove"]
        );
    }
    let expected = json!([
        { "name": "db", "max": 4, "running": 0, "application": "shop" },
        { "name": "smtp", "max": 3, "running": 0 },
    ]);
    assert_eq!(cluster.get(0, "/v1/limits").await.ok()["limits"], expected, "the operator's limit remains");

    let mut at_startup = schedule(60_000);
    at_startup["unless_deployed"] = true.into();
    for name in ["digest", "sweep"] {
        let rejected = cluster.put(0, &format!("/v1/schedules/{name}"), &at_startup.to_string()).await;
        assert_eq!(rejected.json()["error"]["details"]["cause"], "deployed", "{}", rejected.text);
    }
    let digest = cluster.get(0, "/v1/schedules/digest").await.ok();
    assert_eq!((&digest["every_ms"], &digest["application"]), (&5_000.into(), &"shop".into()));

    let foreign = json!({ "schedules": { "backup": schedule(60_000) }, "limits": { "db": 1 } });
    let rejected = cluster.put(0, "/v1/applications/blog", &foreign.to_string()).await;
    assert_eq!(rejected.json()["error"]["details"]["cause"], "owned_by_application", "{}", rejected.text);
    assert_eq!(cluster.get(0, "/v1/schedules/backup").await.code(), "not_found");
    cluster.send(0, Method::DELETE, "/v1/schedules/digest", &[], "").await.ok();
    assert_eq!(cluster.put(0, "/v1/schedules/digest", &at_startup.to_string()).await.ok()["application"], Value::Null);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_declarations_and_settings_are_rejected_by_field() {
    let cluster = TestCluster::formed(1).await;
    let bad_cron = json!({ "cron": "61 * * * *", "spec": { "kind": "x" } });
    for (path, body, field) in [
        ("applications/a", json!({ "schedules": { "s": bad_cron } }), "schedules.s.cron"),
        ("applications/a", json!({ "schedules": { "s": schedule(1) } }), "schedules.s.every_ms"),
        ("applications/a", json!({ "limits": { "l": "fast" } }), "limits.l"),
        ("applications/a", json!({ "limits": { "l": [1, 2] } }), "limits.l"),
        ("applications/a", json!({ "limits": { "": 1 } }), "limits"),
        ("workers/w", json!({ "kinds": ["x"] }), "kinds"),
        ("workers/w", json!({ "queues": ["a b"] }), "queues"),
        ("queues/q", json!({ "delete_after_ms": "soon" }), "delete_after_ms"),
        ("queues/q", json!({ "paused": true, "failed_jobs_max": 1_u64 << 40 }), "failed_jobs_max"),
        ("queues/*", json!({ "failed_jobs_max": 1 }), "queue"),
    ] {
        let rejected = cluster.put(0, &format!("/v1/{path}"), &body.to_string()).await;
        assert_eq!(rejected.json()["error"]["details"]["field"], field, "{body}: {}", rejected.text);
    }
    cluster.put(0, "/v1/queues/q", r#"{"delete_after_ms": "never", "finish_failed_after_ms": 5}"#).await.ok();
    let changed =
        cluster.put(0, "/v1/queues/q", r#"{"failed_jobs_max": 9, "finish_failed_after_ms": null}"#).await.ok();
    let expected = json!({ "delete_after_ms": "never", "finish_failed_after_ms": null, "failed_jobs_max": 9 });
    assert_eq!((&changed["retention"], &changed["paused"]), (&expected, &false.into()));
    assert_eq!(cluster.get(0, "/v1/queues").await.ok()["queues"][0]["retention"], expected);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn summary_names_the_failure_in_lists_searches_and_the_warning_of_its_function() {
    let cluster = TestCluster::formed(1).await;
    let failure = |table: &str| {
        let summary = format!("\u{1b}[31mOperationalError:\n  no such table {table}");
        json!({ "outcome": "failure", "fail_reason": "exception", "error": "Traceback\nSee the manual", "summary": summary })
    };
    let mut last = 0;
    // The most common error is not the most common among the newest ones.
    for table in ["users"; 6].into_iter().chain(["carts"; 4]) {
        last = finish(&cluster, "python:shop:digest", failure(table)).await;
        for _ in 0..2 {
            finish(&cluster, "python:shop:send", json!({ "outcome": "success" })).await;
        }
    }
    let line = "OperationalError: no such table carts";
    let job = cluster.get(0, &format!("/v1/jobs/{last}")).await.ok();
    assert_eq!(job["ops"][0]["history"][0]["summary"], line);
    let found = cluster.get(0, "/v1/jobs?words=table+carts&fields=id,error_line").await.ok();
    assert_eq!((found["jobs"].as_array().unwrap().len(), &found["jobs"][0]["error_line"]), (4, &line.into()));
    let groups = cluster.get(0, "/v1/failures").await.ok()["groups"].clone();
    assert_eq!((&groups[0]["count"], &groups[1]["error_line"]), (&6.into(), &line.into()));

    let text = "In queue default, 10 of the last 10 attempts of shop:digest failed. The most common error is: \
                OperationalError: no such table users";
    let expected = json!([{
        "level": "warning", "code": "attempts_failing", "text": text, "queue": "default", "kinds": ["python:shop:digest"],
    }]);
    let has_warning = async || {
        let health = cluster.get(0, "/v1/health").await.ok();
        let problems = health["problems"].as_array().expect("a list").iter();
        problems.filter(|problem| problem["code"] == "attempts_failing").cloned().collect::<Value>() == expected
    };
    cluster.until("the function is reported", has_warning).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_header_follows_the_membership() {
    let cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let mut addresses: Vec<&str> = cluster.nodes.iter().map(|node| node.api.as_str()).collect();
    assert_eq!(cluster.get(leader, "/v1/jobs/7").await.header("raftq-members"), addresses.join(","));
    let follower = cluster.follower();
    let path = format!("/v1/cluster/members/{}", follower + 1);
    addresses.remove(follower);
    let is_removed = async || {
        cluster.send(leader, Method::DELETE, &path, &[], "").await;
        cluster.get(leader, "/healthz").await.header("raftq-members") == addresses.join(",")
    };
    cluster.until("the header omits the removed member", is_removed).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_header_requires_a_token_on_each_request() {
    let cluster = SecuredCluster::start(1).await;
    let worker = cluster.token("worker", &["work"], &[]).await;
    let permitted = cluster.request(&worker, Method::GET, "/v1/auth", "").await;
    assert_eq!(permitted.header("raftq-members"), cluster.nodes[0].api);
    let denied = cluster.request(&worker, Method::GET, "/v1/tokens", "").await;
    assert!(!denied.headers.contains_key("raftq-members"));
    for path in ["/v1/jobs", "/healthz", "/unknown"] {
        assert!(!cluster.get(0, path).await.headers.contains_key("raftq-members"), "{path}");
    }
    cluster.end().await;
}
