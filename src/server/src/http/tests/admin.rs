//! Operator tasks: edits, limits, the policy, workers, events and lists.

use super::*;

const CLAIM: &str = r#"{"worker": {"id": "w"}, "queues": ["default"]}"#;

#[tokio::test(flavor = "multi_thread")]
async fn edit_changes_only_the_given_fields() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"argv": ["true"], "cwd": "/a", "name": "n"}"#).await;

    let response =
        cluster.patch(0, &format!("/v1/jobs/{id}"), r#"{"cwd": "/b", "retries": 4, "queue": "other"}"#).await;

    assert_eq!(response.ok()["changed"], true);
    let job = cluster.job(id).await;
    assert_eq!(job["ops"][0]["args"]["cwd"], "/b");
    assert_eq!(job["retries_left"], 4);
    assert_eq!(job["queue"], "other");
    assert_eq!(job["name"], "n");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_with_version_succeeds_only_if_it_is_current() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"argv": ["true"], "cwd": "/a", "name": "n"}"#).await;
    let path = format!("/v1/jobs/{id}");
    cluster.patch(0, &path, r#"{"cwd": "/b"}"#).await.ok();
    let version = cluster.job(id).await["version"].number();

    let outdated = cluster.patch(0, &path, &json!({ "version": version - 1, "name": "m" }).to_string()).await;
    let current = cluster.patch(0, &path, &json!({ "version": version, "name": "m" }).to_string()).await;

    outdated.assert_error(409, "conflict");
    assert_eq!(current.ok()["changed"], true);
    assert_eq!(cluster.job(id).await["name"], "m");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_of_unknown_field_or_leased_job_is_rejected() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"argv": ["true"], "cwd": "/a"}"#).await;
    let path = format!("/v1/jobs/{id}");

    cluster.patch(0, &path, r#"{"colour": 1}"#).await.assert_error(400, "invalid");

    // The claim finds the job in the queue to which an edit has moved it.
    cluster.patch(0, &path, r#"{"queue": "other"}"#).await.ok();
    cluster.claim(r#"{"worker": {"id": "w"}, "queues": ["other"]}"#).await;
    cluster.patch(0, &path, r#"{"cwd": "/c"}"#).await.assert_error(409, "claimed");
    cluster.end().await;
}

/// Each edit is made from the spec that was read shortly before its log entry.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_edits_do_not_overwrite_each_other() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x", "unique": "u"}"#).await;
    let path = format!("/v1/jobs/{id}");

    for round in 0..20 {
        let edit = async |field: &str| {
            let key = format!("{field}/{round}");
            let body = json!({ field: format!("{field} {round}") }).to_string();
            cluster.send(0, Method::PATCH, &path, &[("idempotency-key", key.as_str())], &body).await.ok()
        };
        // A duplicate submission also changes the job, by adding its group.
        let duplicate = format!(r#"{{"kind": "x", "unique": "u", "groups": ["g{round}"]}}"#);

        let (name_edit, comment_edit, _) = tokio::join!(edit("name"), edit("comment"), cluster.submit(&duplicate));

        assert_eq!(name_edit["changed"], true);
        assert_eq!(comment_edit["changed"], true);
        let job = cluster.job(id).await;
        assert_eq!(job["name"], format!("name {round}"));
        assert_eq!(job["comment"], format!("comment {round}"));
        assert_eq!(job["groups"].items().len(), round + 1);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_retry_returns_first_response_after_job_changes() {
    let cluster = TestCluster::formed(1).await;
    let path = format!("/v1/jobs/{}", cluster.submit(r#"{"argv": ["a"]}"#).await);
    let edit =
        async |key: &str, body: &str| cluster.send(0, Method::PATCH, &path, &[("idempotency-key", key)], body).await;
    let set_timeout = r#"{"timeout_s": 5}"#;
    let set_args = r#"{"args": {}}"#;
    let first = edit("k/0", set_timeout).await.ok();
    edit("k/1", set_args).await.assert_error(400, "invalid");

    // A job of this kind has arguments and no timeout, so new requests would have the opposite outcomes.
    edit("k/2", r#"{"kind": "mine", "argv": null, "timeout_s": null, "args": {}}"#).await.ok();

    assert_eq!(edit("k/0", set_timeout).await.ok(), first);
    edit("k/1", set_args).await.assert_error(400, "invalid");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn setting_retry_returns_original_value() {
    let cluster = TestCluster::formed(1).await;

    for (path, first_change, second_change) in [
        ("/v1/limits/etl", r#"{"max": 2}"#, r#"{"max": 9}"#),
        ("/v1/pool", r#"{"size": 2}"#, r#"{"size": 9, "queues": ["q"]}"#),
    ] {
        let set = async |number: u32, body: &str| {
            let key = format!("{path}/{number}");
            cluster.send(0, Method::PUT, path, &[("idempotency-key", key.as_str())], body).await.ok()
        };
        let first = set(1, first_change).await;
        let second = set(2, second_change).await;

        let retried = set(1, first_change).await;

        assert_eq!(retried, first, "{path}");
        assert_eq!(cluster.get(0, path).await.ok(), second, "{path}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_limit_to_zero_blocks_its_jobs_until_it_is_raised() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x", "limits": ["etl:1"]}"#).await;
    assert_eq!(cluster.get(0, "/v1/limits/etl").await.ok(), json!({ "name": "etl", "max": 1, "running": 0 }));

    assert_eq!(cluster.put(0, "/v1/limits/etl", r#"{"max": 0}"#).await.ok()["max"], 0);
    let explanation = cluster.get(0, &format!("/v1/jobs/{id}/why")).await.ok();
    assert_contains(&explanation["why"].to_string(), "limit group etl is full");

    let rejection = cluster.put(0, "/v1/limits/etl", r#"{"max": null}"#).await;
    assert_eq!(rejection.error_details()["cause"], "limit_blocks_jobs");

    cluster.put(0, "/v1/limits/etl", r#"{"max": 1}"#).await.ok();
    let removed = cluster.put(0, "/v1/limits/etl", r#"{"max": null}"#).await.ok();
    assert_eq!(removed, json!({ "name": "etl", "max": 1, "running": 0, "removed": true }));
    assert_eq!(cluster.post(0, "/v1/claim", CLAIM).await.ok()["jobs"][0]["job"]["id"], id);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_queue_keeps_claims_waiting_until_resume() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;

    cluster.put(0, "/v1/queues/default", r#"{"paused": true}"#).await.ok();
    let queues = cluster.get(0, "/v1/queues").await.ok();
    assert_eq!(queues["queues"][0]["paused"], true);
    assert_eq!(queues["queues"][0]["counts"]["queued"], 1);
    assert_eq!(cluster.post(0, "/v1/claim", CLAIM).await.ok()["jobs"], json!([]));

    let waiting_claim = r#"{"worker": {"id": "w"}, "queues": ["default"], "wait_ms": 20000}"#;
    let resume = async {
        cluster.wait_for_metric(0, "raftq_waiting_claims 1").await;
        cluster.put(0, "/v1/queues/*", r#"{"paused": false}"#).await.ok();
        cluster.put(0, "/v1/queues/default", r#"{"paused": false}"#).await.ok();
    };
    let (grants, ()) = tokio::join!(cluster.claim(waiting_claim), resume);
    assert_eq!(grants[0]["job"]["id"], id);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_policy_applies_its_limits() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit(r#"{"kind": "x"}"#).await;
    cluster.claim(CLAIM).await;

    let policy = cluster.put(0, "/v1/policy", r#"{"live_jobs_max": 1, "archive_after_ms": null}"#).await.ok();
    assert_eq!(policy["live_jobs_max"], 1);
    assert_eq!(policy["archive_after_ms"], Value::Null);

    // A short timeout is raised, because the old pool's commands may still be running.
    let policy = cluster.put(0, "/v1/policy", r#"{"pool_timeout_ms": 500}"#).await.ok();
    assert!(policy["pool_timeout_ms"].number() > 1_000, "{policy}");

    // The reserved job counts as a live job.
    cluster.post(0, "/v1/jobs", r#"{"kind": "x"}"#).await.assert_error(429, "queue_full");
    assert_eq!(cluster.get(0, "/v1/stats").await.ok()["live"]["reserved"], 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_totals_outlive_their_jobs_and_their_queue() {
    let cluster = TestCluster::formed(1).await;
    let first = cluster.submit(r#"{"kind": "x", "queue": "a"}"#).await;
    let second = cluster.submit(r#"{"kind": "x", "queue": "a"}"#).await;

    cluster.job_action(first, "cancel").await.ok();
    let response = cluster.get(0, "/v1/queues").await.ok();
    assert_eq!(response["queues"][0]["counts"]["queued"], 1);
    assert_eq!(response["queues"][0]["totals"], json!({ "success": 0, "error": 0, "canceled": 1 }));

    // The queue stays listed without live jobs, and still counts a deleted job.
    cluster.job_action(second, "cancel").await.ok();
    cluster.delete(0, &format!("/v1/jobs/{second}")).await.ok();
    assert_eq!(cluster.get(0, "/v1/queues").await.ok()["queues"][0]["totals"]["canceled"], 2);

    cluster.delete(0, "/v1/queues/a").await.ok();
    let response = cluster.get(0, "/v1/queues").await.ok();
    assert_eq!(response["queues"], json!([]));
    assert_eq!(response["other_totals"]["canceled"], 2);
    cluster.end().await;
}

async fn submit_and_fail(cluster: &TestCluster, exit_code: u32) {
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    cluster.run(id, json!({ "outcome": "failure", "fail_reason": "mine", "exit_code": exit_code })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_beyond_group_limit_are_counted() {
    let cluster = TestCluster::formed(1).await;

    // Each exit code forms a group.
    for exit_code in 1..=50 {
        submit_and_fail(&cluster, exit_code).await;
    }
    let at_limit = cluster.get(0, "/v1/failures").await.ok();
    assert_eq!(at_limit["groups"].items().len(), 50);
    assert_eq!(at_limit["omitted_groups"].as_u64(), None);

    submit_and_fail(&cluster, 51).await;
    let beyond_limit = cluster.get(0, "/v1/failures").await.ok();
    assert_eq!(beyond_limit["groups"].items().len(), 50);
    assert_eq!(beyond_limit["omitted_groups"], 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_in_flooded_queue_do_not_hide_other_queues() {
    let cluster = TestCluster::formed(1).await;
    submit_and_fail(&cluster, 7).await;

    // Together, these jobs fill the scan of the newest failures.
    for _ in 0..4 {
        cluster.submit_all(vec![json!({ "kind": "x", "queue": "flood" }); 500]).await;
        let claim = json!({ "worker": { "id": "w" }, "queues": ["flood"], "max": 500, "start": true });
        let grants = cluster.claim(&claim.to_string()).await;
        let mut items = Vec::new();
        for grant in grants {
            let mut item = json!({ "do": "finish", "outcome": "failure", "fail_reason": "mine", "exit_code": 1 });
            item["job"] = grant["job"]["id"].clone();
            item["lease"] = grant["lease"].clone();
            items.push(item);
        }
        cluster.post_json("/v1/leases", &json!({ "items": items })).await.ok();
    }

    let report = cluster.get(0, "/v1/failures").await.ok();
    assert!(report["after"].is_string(), "{report}");
    assert_eq!(report["groups"][1]["queues"], json!(["default"]), "{report}");
    assert_eq!(report["groups"][1]["exit_code"], 7);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_are_limited_to_requested_period() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    cluster.run(id, json!({ "outcome": "failure", "fail_reason": "mine" })).await;
    let failed_at = cluster.get(0, "/v1/failures").await.ok()["groups"][0]["last_at"].number();

    for (query, count) in [
        ("since=1h".to_owned(), 1),
        ("until=1h".to_owned(), 0),
        (format!("since={failed_at}"), 1),
        (format!("until={failed_at}"), 0),
        (format!("since={failed_at}&until={}", failed_at + 1), 1),
        (format!("since={}", failed_at + 1), 0),
    ] {
        let report = cluster.get(0, &format!("/v1/failures?{query}")).await.ok();

        assert_eq!(report["groups"].items().len(), count, "{query}: {report}");
        // A group's selection matches the jobs that were counted.
        for group in report["groups"].items() {
            let dry_run = cluster.bulk(&json!({ "do": "kick", "dry_run": true, "select": group["select"] })).await;
            assert_eq!(dry_run["matched"], 1, "{query}");
        }
    }

    cluster.get(0, "/v1/failures?since=soon").await.assert_invalid("since");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn register_worker_lists_it_until_it_is_deleted() {
    let cluster = TestCluster::formed(1).await;
    let registration = json!({
        "kind": "runner", "host": "h", "slots": 2, "resources": { "cores": 1.5 }, "metadata": { "a": 1 },
        "ttl_ms": 60_000,
    });

    cluster.put_json("/v1/workers/w%201", &registration).await.ok();
    let response = cluster.get(0, "/v1/workers").await.ok();
    let worker = &response["workers"][0];
    assert_eq!(worker["id"], "w 1");
    assert_eq!(worker["resources"]["cores"], json!(1.5));
    assert_eq!(worker["held"], 0);
    assert!(worker["last_seen_at"].is_u64(), "{worker}");
    assert!(worker["expires_in_ms"].is_u64(), "{worker}");

    cluster.delete(0, "/v1/workers/w%201").await.ok();
    assert_eq!(cluster.get(0, "/v1/workers").await.ok()["workers"], json!([]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_resume_on_other_node_without_gap_or_duplicate() {
    let cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let follower = cluster.follower();

    // A stream on the leader receives the events that follow its start.
    let subscribed = tokio::sync::Notify::new();
    let read = cluster.read_events(leader, "/v1/events", |text| {
        subscribed.notify_one();
        text.contains("event: finished")
    });
    let submit_and_cancel = async {
        subscribed.notified().await;
        let id = cluster.submit(r#"{"kind": "x"}"#).await;
        cluster.post(leader, &format!("/v1/jobs/{id}/cancel"), "").await.ok();
        id
    };
    let (first, id) = tokio::join!(read, submit_and_cancel);
    assert_eq!(first.matches("event: posted").count(), 1, "{first}");
    assert_contains(&first, &format!(r#"data: {{"job":{id},"was":"queued","status":"canceled""#));

    // A follower continues after the last position.
    let position = first.lines().filter_map(|line| line.strip_prefix("id: ")).next_back().unwrap();
    cluster.delete(leader, &format!("/v1/jobs/{id}")).await.ok();
    let rest =
        cluster.read_events(follower, &format!("/v1/events?from={position}"), |text| text.contains("removed")).await;
    assert_eq!(rest.matches("event:").count(), 1, "{rest}");
    assert_lacks(&rest, position);

    // Both nodes have all events since the first log entry.
    for at in [leader, follower] {
        let all = cluster.read_events(at, "/v1/events?from=0.0", |text| text.contains("removed")).await;
        assert_eq!(all.matches("event:").count(), 3, "{all}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_without_cluster_direct_client_to_other_node() {
    let cluster = TestCluster::pristine(1).await;

    let response = cluster.get(0, "/v1/events").await;

    response.assert_status(503);
    response.assert_contains("no_leader");
    cluster.end().await;
}

/// Submits four jobs. In the order of their priorities, their IDs are 2, 3, 4 and 1. Each is in the group that is named
/// like the first letter of its name.
async fn cluster_with_four_jobs() -> TestCluster {
    let cluster = TestCluster::formed(1).await;
    for (name, priority) in [("a1", 5), ("b1", -5), ("a2", 0), ("b2", 0)] {
        let group = &name[..1];
        cluster.submit_json(&json!({ "kind": "x", "name": name, "priority": priority, "groups": [group] })).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_edit_of_large_jobs_continues_in_another_request() {
    let cluster = TestCluster::formed(1).await;
    let spec = json!({ "body": "x".repeat(900_000) }).to_string();
    let mut ids = Vec::new();
    for _ in 0..11 {
        ids.push(cluster.submit(&spec).await);
    }

    let by_queue = json!({ "do": "edit", "set": { "comment": "a" }, "select": { "queue": "default" } });
    let by_ids = json!({ "do": "edit", "set": { "comment": "b" }, "select": { "ids": ids }, "after": "0" });
    for mut request in [by_queue, by_ids] {
        let first = cluster.post_json("/v1/jobs/bulk", &request).await.ok();
        assert_eq!(first["changed"], 10);

        request["after"] = first["next"].clone();
        let rest = cluster.post_json("/v1/jobs/bulk", &request).await.ok();
        assert_eq!(rest["changed"], 1);
        assert_eq!(rest["next"], Value::Null);
    }
    cluster.end().await;
}

async fn list(cluster: &TestCluster, query: &str) -> Value {
    cluster.get(0, &format!("/v1/jobs?fields=id&{query}")).await.ok()
}

async fn list_ids(cluster: &TestCluster, query: &str) -> Vec<u64> {
    list(cluster, query).await["jobs"].ids()
}

#[tokio::test(flavor = "multi_thread")]
async fn list_by_worker_finds_its_failed_and_finished_jobs() {
    let cluster = TestCluster::formed(1).await;
    let ids = cluster.submit_all(vec![json!({ "body": "" }); 3]).await;
    let failure = json!({ "outcome": "failure", "fail_reason": "error", "retryable": false });
    for (id, outcome) in ids.into_iter().zip([failure, json!({ "outcome": "success" })]) {
        let lease = cluster.claim_and_start(id).await;
        cluster.finish(id, lease, outcome).await;
    }

    assert_eq!(cluster.job(1).await["worker"], "w");
    assert_eq!(list_ids(&cluster, "filter=worker%20%3D%20%22w%22").await, [1, 2]);
    assert_eq!(list_ids(&cluster, "worker=w&state=failed,succeeded,waiting").await, [1, 2]);
    assert!(list_ids(&cluster, "worker=w").await.is_empty(), "it holds no job");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_with_filter_or_group_returns_matching_jobs() {
    let cluster = cluster_with_four_jobs().await;

    // The filter is `name =~ "^a" and priority < 1`.
    assert_eq!(list_ids(&cluster, "filter=name%20%3D~%20%22%5Ea%22%20and%20priority%20%3C%201").await, [3]);
    assert_eq!(list_ids(&cluster, "group=b").await, [2, 4]);

    let incomplete_filter = cluster.get(0, "/v1/jobs?filter=name%20%3D").await.json();
    assert_contains(incomplete_filter["error"]["message"].text(), "expected a value");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_by_priority_pages_and_includes_claimed_jobs() {
    let cluster = cluster_with_four_jobs().await;

    let first_page = list(&cluster, "order=priority&limit=3").await;
    assert_eq!(first_page["jobs"].ids(), [2, 3, 4]);
    assert_eq!(first_page["next"], "0:4");

    let last_page = list(&cluster, "order=priority&after=0:4").await;
    assert_eq!(last_page["jobs"].ids(), [1]);
    assert_eq!(last_page["next"], Value::Null);

    cluster.claim(CLAIM).await;
    assert_eq!(list_ids(&cluster, "order=priority&unclaimed=true").await, [3, 4, 1]);
    assert_eq!(list_ids(&cluster, "order=priority").await, [2, 3, 4, 1]);
    assert_eq!(list_ids(&cluster, "worker=w").await, [2]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_of_finished_jobs_includes_archived_jobs_only_on_request() {
    let cluster = cluster_with_four_jobs().await;
    cluster.claim(CLAIM).await;
    for query in ["unique=u", "unique=u&archived=true", "group=z&limit=1"] {
        assert_eq!(list(&cluster, query).await["jobs"], json!([]), "{query}");
    }

    // Jobs 5 and 6 hold the same key in turn, and job 5 is archived.
    for _ in 0..2 {
        let id = cluster.submit(r#"{"kind": "x", "unique": "u", "queue": "aside", "groups": ["z"]}"#).await;
        assert_eq!(list_ids(&cluster, "unique=u&status=queued").await, [id]);
        cluster.job_action(id, "cancel").await.ok();
    }
    cluster.job_action(5, "archive").await.ok();

    // By unique key.
    assert_eq!(list_ids(&cluster, "unique=u").await, [6]);
    assert_eq!(list_ids(&cluster, "unique=u&archived=true").await, [5, 6]);

    // By group.
    let first_page = list(&cluster, "group=z&archived=true&limit=1").await;
    assert_eq!(first_page["jobs"].ids(), [5]);
    assert_eq!(first_page["next"], "5");
    let last_page = list(&cluster, "group=z&archived=true&after=5").await;
    assert_eq!(last_page["jobs"].ids(), [6]);
    assert_eq!(last_page["next"], Value::Null);

    // With one row for each set of similar jobs.
    let expected = json!([
        { "id": 1, "status": "queued", "similar": 3 },
        { "id": 2, "status": "reserved", "similar": 1 },
        { "id": 6, "status": "canceled", "similar": 1 },
    ]);
    assert_eq!(cluster.get(0, "/v1/jobs?similar=1&fields=id,status").await.ok()["jobs"], expected);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_with_wait_returns_on_match_or_timeout() {
    let cluster = cluster_with_four_jobs().await;

    let submit = cluster.submit(r#"{"kind": "x", "name": "late"}"#);
    let (found, id) = tokio::join!(list_ids(&cluster, "name=late&wait_ms=20000"), submit);
    assert_eq!(found, [id]);

    assert_eq!(list(&cluster, "name=never&wait_ms=30").await["jobs"], json!([]));
    cluster.end().await;
}

/// There are more finished jobs than one call examines.
#[tokio::test(flavor = "multi_thread")]
async fn list_finds_one_job_among_thousands_of_finished_jobs() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit_all(vec![json!({ "kind": "x", "queue": "many" }); 5_000]).await;
    let cancel_chunk = json!({ "do": "cancel", "select": { "queue": "many", "status": "queued" } });
    for _ in 0..5 {
        assert_eq!(cluster.bulk(&cancel_chunk).await["changed"], 1_000);
    }
    let id = cluster.submit(r#"{"kind": "x", "queue": "few"}"#).await;

    let page = list(&cluster, "queue=few").await;

    assert_eq!(page, json!({ "jobs": [{ "id": id }], "next": null }));
    cluster.end().await;
}
