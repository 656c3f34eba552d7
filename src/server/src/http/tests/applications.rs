//! What an application states: its deploys, the summaries of its failures, and the retention of its queues. Also the
//! list of members that its clients follow.

use super::*;

fn schedule(every_ms: u64) -> Value {
    json!({ "every_ms": every_ms, "spec": { "kind": "x", "reason": "periodic", "environment": { "A": "b" } } })
}

/// Deploys the application `shop`, and returns each change as `NAME ACTION`.
async fn deploy(cluster: &TestCluster, declaration: &Value) -> Vec<String> {
    let response = cluster.put_json("/v1/applications/shop", declaration).await.ok();
    let changes = response["changes"].items();
    changes.iter().map(|change| format!("{} {}", change["name"].text(), change["action"].text())).collect()
}

/// Runs one job of this kind with this report, and returns the job's ID.
async fn submit_and_run(cluster: &TestCluster, kind: &str, report: Value) -> u64 {
    let id = cluster.submit(&json!({ "kind": kind, "retries": 0 }).to_string()).await;
    cluster.run(id, report).await;
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_replaces_the_declared_set_and_old_workers_cannot_undo_it() {
    let cluster = TestCluster::formed(1).await;
    cluster.put_json("/v1/schedules/digest", &schedule(60_000)).await.ok();
    cluster.put(0, "/v1/limits/smtp", r#"{"max": 3}"#).await.ok();

    // The first deploy adopts what exists, and creates the rest.
    let first = json!({
        "schedules": { "digest": schedule(60_000), "sweep": schedule(60_000) },
        "limits": { "smtp": "50/s", "db": [4, "9/m"] },
    });
    assert_eq!(deploy(&cluster, &first).await, ["digest unchanged", "sweep create", "db create", "smtp update"]);
    assert_eq!(cluster.get(0, "/v1/schedules").await.ok()["schedules"][0]["application"], "shop");

    // The second deploy only reports what it no longer declares.
    let mut second = json!({ "schedules": { "digest": schedule(5_000) }, "limits": { "db": "4" } });
    assert_eq!(deploy(&cluster, &second).await, ["digest update", "sweep obsolete", "db update", "smtp obsolete"]);

    // Pruning removes those declarations, but keeps the limit that the operator set.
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
    assert_eq!(cluster.get(0, "/v1/limits").await.ok()["limits"], expected);

    // A worker that starts with old code can restore neither the old interval nor the pruned schedule.
    let mut at_startup = schedule(60_000);
    at_startup["unless_deployed"] = true.into();
    for path in ["/v1/schedules/digest", "/v1/schedules/sweep"] {
        let rejected = cluster.put_json(path, &at_startup).await;
        assert_eq!(rejected.error_details()["cause"], "deployed", "{}", rejected.text);
    }
    let digest = cluster.get(0, "/v1/schedules/digest").await.ok();
    assert_eq!(digest["every_ms"], 5_000);
    assert_eq!(digest["application"], "shop");

    // Another application cannot take over a limit, and the rest of its deploy has no effect either.
    let other = json!({ "schedules": { "backup": schedule(60_000) }, "limits": { "db": 1 } });
    let rejected = cluster.put_json("/v1/applications/blog", &other).await;
    assert_eq!(rejected.error_details()["cause"], "owned_by_application", "{}", rejected.text);
    cluster.get(0, "/v1/schedules/backup").await.assert_error(404, "not_found");

    // Deleting a schedule releases its name.
    cluster.delete(0, "/v1/schedules/digest").await.ok();
    assert_eq!(cluster.put_json("/v1/schedules/digest", &at_startup).await.ok()["application"], Value::Null);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_declarations_and_settings_are_rejected_by_field() {
    let cluster = TestCluster::formed(1).await;
    let invalid_cron = json!({ "cron": "61 * * * *", "spec": { "kind": "x" } });

    for (path, body, field) in [
        ("/v1/applications/a", json!({ "schedules": { "s": invalid_cron } }), "schedules.s.cron"),
        ("/v1/applications/a", json!({ "schedules": { "s": schedule(1) } }), "schedules.s.every_ms"),
        ("/v1/applications/a", json!({ "limits": { "l": "fast" } }), "limits.l"),
        ("/v1/applications/a", json!({ "limits": { "l": [1, 2] } }), "limits.l"),
        ("/v1/applications/a", json!({ "limits": { "": 1 } }), "limits"),
        ("/v1/workers/w", json!({ "kinds": ["x"] }), "kinds"),
        ("/v1/workers/w", json!({ "queues": ["a b"] }), "queues"),
        ("/v1/queues/q", json!({ "delete_after_ms": "soon" }), "delete_after_ms"),
        ("/v1/queues/q", json!({ "paused": true, "failed_jobs_max": 1_u64 << 40 }), "failed_jobs_max"),
        ("/v1/queues/*", json!({ "failed_jobs_max": 1 }), "queue"),
    ] {
        cluster.put_json(path, &body).await.assert_invalid(field);
    }

    // The rejected request has not paused the queue.
    assert_eq!(cluster.put(0, "/v1/queues/q", r#"{"failed_jobs_max": 9}"#).await.ok()["paused"], false);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_retention_changes_only_the_given_fields() {
    let cluster = TestCluster::formed(1).await;
    cluster.put(0, "/v1/queues/q", r#"{"delete_after_ms": "never", "finish_failed_after_ms": 5}"#).await.ok();

    let queue = cluster.put(0, "/v1/queues/q", r#"{"failed_jobs_max": 9, "finish_failed_after_ms": null}"#).await.ok();

    let expected = json!({ "delete_after_ms": "never", "finish_failed_after_ms": null, "failed_jobs_max": 9 });
    assert_eq!(queue["retention"], expected);
    assert_eq!(queue["paused"], false);
    assert_eq!(cluster.get(0, "/v1/queues").await.ok()["queues"][0]["retention"], expected);
    cluster.end().await;
}

/// A report whose summary has a color code and a line break.
fn missing_table_report(table: &str) -> Value {
    let summary = format!("\u{1b}[31mOperationalError:\n  no such table {table}");
    let error = "Traceback\nSee the manual";
    json!({ "outcome": "failure", "fail_reason": "exception", "error": error, "summary": summary })
}

#[tokio::test(flavor = "multi_thread")]
async fn summary_names_the_failure_in_lists_searches_and_the_warning_of_its_function() {
    let cluster = TestCluster::formed(1).await;
    let mut last_failed = 0;
    // The most common error is not the most common among the newest ones.
    for table in ["users"; 6].into_iter().chain(["carts"; 4]) {
        last_failed = submit_and_run(&cluster, "python:shop:digest", missing_table_report(table)).await;
        for _ in 0..2 {
            submit_and_run(&cluster, "python:shop:send", success()).await;
        }
    }
    let newest_error = "OperationalError: no such table carts";

    // The attempt stores the summary as one plain line.
    assert_eq!(cluster.job(last_failed).await["ops"][0]["history"][0]["summary"], newest_error);

    // A search finds it.
    let found = cluster.get(0, "/v1/jobs?words=table+carts&fields=id,error_line").await.ok();
    assert_eq!(found["jobs"].items().len(), 4);
    assert_eq!(found["jobs"][0]["error_line"], newest_error);

    // Failures are grouped by it.
    let failures = cluster.get(0, "/v1/failures").await.ok();
    assert_eq!(failures["groups"][0]["count"], 6);
    assert_eq!(failures["groups"][1]["error_line"], newest_error);

    // The health check quotes the most common one.
    let text = "In queue default, 10 of the last 10 attempts of shop:digest failed. The most common error is: \
                OperationalError: no such table users";
    let expected = json!([{
        "level": "warning", "code": "attempts_failing", "text": text, "queue": "default",
        "kinds": ["python:shop:digest"],
    }]);
    let has_warning = async || {
        let health = cluster.get(0, "/v1/health").await.ok();
        let warnings = health["problems"].items().iter().filter(|problem| problem["code"] == "attempts_failing");
        warnings.cloned().collect::<Value>() == expected
    };
    cluster.until("the warning about the function", has_warning).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_header_follows_the_membership() {
    let cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let follower = cluster.follower();
    let mut addresses: Vec<&str> = cluster.nodes.iter().map(|node| node.api.as_str()).collect();

    // Even an error lists all members.
    cluster.get(leader, "/v1/jobs/7").await.assert_header("raftq-members", &addresses.join(","));

    // A removed member disappears.
    let path = format!("/v1/cluster/members/{}", follower + 1);
    addresses.remove(follower);
    let try_removal = async || {
        cluster.delete(leader, &path).await;
        cluster.get(leader, "/healthz").await.header("raftq-members") == addresses.join(",")
    };
    cluster.until("a header without the removed member", try_removal).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_header_requires_a_token_on_each_request() {
    let cluster = SecuredCluster::start(1).await;
    let worker = cluster.token("worker", &["work"], &[]).await;

    let permitted = cluster.get_as(&worker, "/v1/auth").await;
    permitted.assert_header("raftq-members", &cluster.nodes[0].api);

    let denied = cluster.get_as(&worker, "/v1/tokens").await;
    assert!(!denied.headers.contains_key("raftq-members"));

    for path in ["/v1/jobs", "/healthz", "/unknown"] {
        let anonymous = cluster.get(0, path).await;
        assert!(!anonymous.headers.contains_key("raftq-members"), "{path}");
    }
    cluster.end().await;
}
