//! Operator tasks: bulk actions, edits, limits, the policy, workers and events.

use raftq_types::feature_level::FeatureLevel;
use serde_json::json;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn bulk_processes_bounded_chunk_and_returns_cursor() {
    let cluster = TestCluster::formed(1).await;
    let specs: Vec<_> = (0..10).map(|n| format!(r#"{{"kind": "x", "queue": "q{}"}}"#, n % 2)).collect();
    cluster.post(0, "/v1/jobs", &format!(r#"{{"jobs": [{}]}}"#, specs.join(","))).await.ok();
    let bulk = async |body: Value| cluster.post(0, "/v1/jobs/bulk", &body.to_string()).await;
    let dry = bulk(json!({ "do": "cancel", "select": { "queue": "q0" }, "dry_run": true })).await.ok();
    assert_eq!((&dry["matched"], &dry["changed"]), (&5.into(), &0.into()));
    let first =
        bulk(json!({ "do": { "verb": "cancel", "reason": "r" }, "select": { "queue": "q0" }, "limit": 3 })).await.ok();
    assert_eq!((&first["changed"], first["next"].is_string()), (&3.into(), true));
    let second =
        bulk(json!({ "do": "cancel", "select": { "queue": "q0", "status": ["queued"] }, "after": first["next"] }))
            .await
            .ok();
    assert_eq!((&second["changed"], &second["next"]), (&2.into(), &Value::Null));
    let beside = bulk(json!({ "do": "priority", "priority": "high", "select": { "queue": "q1" } })).await.ok();
    assert_eq!((&beside["changed"], &cluster.get(0, "/v1/jobs/2").await.ok()["priority"]), (&5.into(), &json!(-10)));
    let named = bulk(json!({ "do": "cancel", "select": { "ids": [1, 2, 99] } })).await.ok();
    assert_eq!((&named["changed"], &named["refused"]), (&1.into(), &2.into()));
    assert_eq!(named["refusals"][1], json!({ "id": 99, "code": "not_found", "message": "there is no job 99" }));
    for (body, field) in [
        (json!({ "do": "explode", "select": {} }), "do"),
        (json!({ "do": { "verb": "explode" }, "select": {} }), "do.verb"),
        (json!({ "do": { "verb": "priority" }, "select": {} }), "do.priority"),
        (json!({ "do": "delete" }), "select"),
        (json!({ "do": "kick", "select": {}, "kill": true }), "kill"),
        (json!({ "do": { "verb": "kick", "kill": true }, "select": {} }), "do.kill"),
        (json!({ "do": "kick", "select": { "colour": 1 } }), "select.colour"),
        (json!({ "do": "kick", "select": { "status": "happy" } }), "status"),
        // An empty selection must not match all jobs.
        (json!({ "do": "kick", "select": { "status": [] } }), "status"),
        (json!({ "do": "kick", "select": { "status": "" } }), "status"),
        (json!({ "do": "kick", "select": { "queue": null } }), "select.queue"),
        (json!({ "do": "kick", "select": { "queue": ["q0", "q1"] } }), "select.queue"),
    ] {
        let refused = bulk(body).await;
        assert_eq!(refused.json()["error"]["details"]["field"], field, "{}", refused.text);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_without_status_selects_eligible_jobs() {
    let cluster = TestCluster::formed(1).await;
    let specs = [r#"{"kind": "x", "queue": "q"}"#; 4].join(",");
    cluster.post(0, "/v1/jobs", &format!(r#"{{"jobs": [{specs}]}}"#)).await.ok();
    let bulk = async |verb: &str, select: Value| {
        let answer = cluster.post(0, "/v1/jobs/bulk", &json!({ "do": verb, "select": select }).to_string()).await.ok();
        ["matched", "changed", "refused"].map(|field| answer[field].as_u64().expect("a count"))
    };
    assert_eq!(bulk("cancel", json!({ "ids": [1, 2] })).await, [2, 2, 0]);
    assert_eq!(bulk("cancel", json!({ "queue": "q", "status": "canceled" })).await, [2, 0, 2]);
    assert_eq!(bulk("bury", json!({ "queue": "q" })).await, [2, 2, 0]);
    assert_eq!(bulk("kick", json!({ "queue": "q" })).await, [2, 2, 0]);
    let planned = cluster.submit(r#"{"kind": "x", "queue": "later", "delay_ms": 3600000}"#).await;
    assert_eq!(bulk("kick", json!({ "queue": "later" })).await, [0, 0, 0], "its time has not come");
    assert_eq!(bulk("kick", json!({ "queue": "later", "status": "delayed" })).await, [1, 1, 0]);
    assert_eq!(bulk("delete", json!({ "ids": [planned] })).await, [1, 1, 0]);
    assert_eq!(bulk("archive", json!({})).await, [2, 2, 0]);
    assert_eq!(bulk("cancel", json!({})).await, [2, 2, 0]);
    assert_eq!(bulk("cancel", json!({})).await, [0, 0, 0]);
    assert_eq!(bulk("delete", json!({ "queue": "q" })).await, [2, 2, 0]);
    assert_eq!(bulk("delete", json!({ "queue": "q", "archived": true })).await, [2, 2, 0]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_retry_returns_first_response() {
    let cluster = TestCluster::formed(1).await;
    cluster.post(0, "/v1/jobs", r#"{"jobs": [{"kind": "x"}, {"kind": "x"}, {"kind": "x"}, {"kind": "x"}]}"#).await.ok();
    cluster.post(0, "/v1/jobs/4/bury", "").await.ok();
    let bulk = async |key: &str, body: &str| {
        cluster.send(0, Method::POST, "/v1/jobs/bulk", &[("idempotency-key", key)], body).await.ok()
    };
    let chunk = r#"{"do": "cancel", "select": {"status": "queued"}, "limit": 2}"#;
    let first = bulk("k/0", chunk).await;
    assert_eq!((&first["changed"], &first["next"]), (&2.into(), &"2".into()));
    assert_eq!(bulk("k/0", chunk).await, first, "others fit by now");
    let kick = r#"{"do": "kick", "select": {"ids": [3, 77]}}"#;
    let refused = bulk("k/1", kick).await;
    assert_eq!((&refused["refused"], &refused["refusals"][0]["id"]), (&1.into(), &77.into()));
    let none = r#"{"do": "cancel", "select": {"queue": "empty"}}"#;
    assert_eq!(bulk("k/2", none).await["matched"], 0);
    cluster.submit(r#"{"kind": "x", "queue": "empty"}"#).await;
    assert_eq!(bulk("k/2", none).await["matched"], 0, "it was answered before there was one");
    assert_eq!(bulk("k/1", kick).await, refused);
    cluster.end().await;
}

/// There are more finished jobs than one call examines.
#[tokio::test(flavor = "multi_thread")]
async fn list_finds_one_job_among_thousands_of_finished_jobs() {
    let cluster = TestCluster::formed(1).await;
    let specs = vec![r#"{"kind": "x", "queue": "many"}"#; 5_000];
    cluster.post(0, "/v1/jobs", &format!(r#"{{"jobs": [{}]}}"#, specs.join(","))).await.ok();
    for _ in 0..5 {
        let chunk = json!({ "do": "cancel", "select": { "queue": "many", "status": "queued" } });
        assert_eq!(cluster.post(0, "/v1/jobs/bulk", &chunk.to_string()).await.ok()["changed"], 1_000);
    }
    let id = cluster.submit(r#"{"kind": "x", "queue": "few"}"#).await;
    let page = cluster.get(0, "/v1/jobs?queue=few&fields=id").await.ok();
    assert_eq!(page, json!({ "jobs": [{ "id": id }], "next": null }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_changes_fields_of_unleased_job() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"argv": ["true"], "cwd": "/a", "name": "n"}"#).await;
    let path = format!("/v1/jobs/{id}");
    let edited =
        cluster.send(0, Method::PATCH, &path, &[], r#"{"cwd": "/b", "retries": 4, "queue": "other"}"#).await.ok();
    assert_eq!(edited["changed"], true);
    let job = cluster.get(0, &path).await.ok();
    assert_eq!(
        (&job["ops"][0]["args"]["cwd"], &job["retries_left"], &job["queue"], &job["name"]),
        (&"/b".into(), &4.into(), &"other".into(), &"n".into())
    );
    let read_at = job["version"].as_u64().expect("a version");
    let at = async |version: u64| {
        cluster.send(0, Method::PATCH, &path, &[], &format!(r#"{{"version": {version}, "name": "m"}}"#)).await
    };
    let late = at(read_at - 1).await;
    assert_eq!((late.status.as_u16(), late.code().as_str()), (409, "conflict"), "{}", late.text);
    assert_eq!(at(read_at).await.ok()["changed"], true);
    assert_eq!(cluster.get(0, &path).await.ok()["name"], "m");
    let wrong = cluster.send(0, Method::PATCH, &path, &[], r#"{"colour": 1}"#).await;
    assert_eq!((wrong.status.as_u16(), wrong.code().as_str()), (400, "invalid"));
    cluster.post(0, "/v1/claim", r#"{"worker": {"id": "w"}, "queues": ["other"]}"#).await.ok();
    let held = cluster.send(0, Method::PATCH, &path, &[], r#"{"cwd": "/c"}"#).await;
    assert_eq!((held.status.as_u16(), held.code().as_str()), (409, "claimed"));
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
            let body = json!({ field: format!("{field} {round}") }).to_string();
            cluster.send(0, Method::PATCH, &path, &[("idempotency-key", &format!("{field}/{round}"))], &body).await.ok()
        };
        let twin = format!(r#"{{"kind": "x", "unique": "u", "groups": ["g{round}"]}}"#);
        let (name, comment, _) = tokio::join!(edit("name"), edit("comment"), cluster.submit(&twin));
        assert_eq!((&name["changed"], &comment["changed"]), (&true.into(), &true.into()));
        let job = cluster.get(0, &path).await.ok();
        assert_eq!(job["name"], format!("name {round}"));
        assert_eq!(job["comment"], format!("comment {round}"));
        assert_eq!(job["groups"].as_array().map(Vec::len), Some(round + 1));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_retry_returns_first_response_after_job_changes() {
    let cluster = TestCluster::formed(1).await;
    let path = format!("/v1/jobs/{}", cluster.submit(r#"{"argv": ["a"]}"#).await);
    let edit =
        async |key: &str, body: &str| cluster.send(0, Method::PATCH, &path, &[("idempotency-key", key)], body).await;
    let (good, bad) = (r#"{"timeout_s": 5}"#, r#"{"args": {}}"#);
    let first = edit("k/0", good).await.ok();
    assert_eq!(edit("k/1", bad).await.code(), "invalid");
    edit("k/2", r#"{"kind": "mine", "argv": null, "timeout_s": null, "args": {}}"#).await.ok();
    assert_eq!(edit("k/0", good).await.ok(), first, "a job of this kind has no timeout");
    assert_eq!(edit("k/1", bad).await.code(), "invalid");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn setting_retry_returns_original_value() {
    let cluster = TestCluster::formed(1).await;
    for (path, first, second) in [
        ("/v1/limits/etl", r#"{"max": 2}"#, r#"{"max": 9}"#),
        ("/v1/pool", r#"{"size": 2}"#, r#"{"size": 9, "queues": ["q"]}"#),
    ] {
        let set = async |key: &str, body: &str| {
            cluster.send(0, Method::PUT, path, &[("idempotency-key", &format!("{path}/{key}"))], body).await.ok()
        };
        let answer = set("1", first).await;
        let now = set("2", second).await;
        assert_eq!(set("1", first).await, answer);
        assert_eq!(cluster.get(0, path).await.ok(), now, "{path}");
    }
    cluster.end().await;
}

/// A job that a worker claims during the selection no longer matches it.
#[tokio::test(flavor = "multi_thread")]
async fn bulk_skips_jobs_changed_since_selection() {
    let cluster = TestCluster::formed(1).await;
    let specs = vec![r#"{"kind": "x", "queue": "q"}"#; 300].join(",");
    for round in 0..20 {
        cluster.post(0, "/v1/jobs", &format!(r#"{{"jobs": [{specs}]}}"#)).await.ok();
        let bulk = async |key: &str, body: Value| {
            let headers = [("idempotency-key", &*format!("{key}/{round}"))];
            cluster.send(0, Method::POST, "/v1/jobs/bulk", &headers, &body.to_string()).await.ok()
        };
        bulk("cancel", json!({ "do": "cancel", "select": { "queue": "q" } })).await;
        let delete = json!({ "do": "delete", "select": { "queue": "q", "status": "canceled" } });
        let kick = async || {
            let last = 300 * (round + 1);
            let mut kicked = Vec::new();
            for id in (last - 300 + 1..=last).step_by(30) {
                if cluster.post(0, &format!("/v1/jobs/{id}/kick"), "").await.status == StatusCode::OK {
                    kicked.push(id);
                }
            }
            kicked
        };
        let (deleted, kicked) = tokio::join!(bulk("delete", delete.clone()), kick());
        for id in &kicked {
            assert_eq!(cluster.get(0, &format!("/v1/jobs/{id}")).await.ok()["status"], "queued");
        }
        assert_eq!((&deleted["changed"], &deleted["refused"]), (&(300 - kicked.len()).into(), &0.into()));
        assert_eq!(bulk("delete", delete).await, deleted, "a repeat");
        bulk("rest", json!({ "do": "delete", "select": { "queue": "q" } })).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_pauses_and_policy_apply_and_are_explained() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x", "limits": ["etl:1"]}"#).await;
    assert_eq!(cluster.get(0, "/v1/limits/etl").await.ok(), json!({ "name": "etl", "max": 1, "running": 0 }));
    assert_eq!(cluster.put(0, "/v1/limits/etl", r#"{"max": 0}"#).await.ok()["max"], 0);
    let why = cluster.get(0, &format!("/v1/jobs/{id}/why")).await.ok();
    assert!(why["why"].to_string().contains("limit group etl is full"), "{why}");
    assert_eq!(cluster.put(0, "/v1/limits/etl", r#"{"max": null}"#).await.ok()["max"], Value::Null);
    cluster.put(0, "/v1/queues/default", r#"{"paused": true}"#).await.ok();
    let queues = cluster.get(0, "/v1/queues").await.ok();
    assert_eq!((&queues["queues"][0]["paused"], &queues["queues"][0]["counts"]["queued"]), (&true.into(), &1.into()));
    let claim = r#"{"worker": {"id": "w"}, "queues": ["default"]}"#;
    assert_eq!(cluster.post(0, "/v1/claim", claim).await.ok()["jobs"], json!([]));
    let waiting = r#"{"worker": {"id": "w"}, "queues": ["default"], "wait_ms": 20000}"#;
    let (claimed, ()) = tokio::join!(cluster.post(0, "/v1/claim", waiting), async {
        cluster
            .until("in line", async || cluster.get(0, "/metrics").await.text.contains("raftq_waiting_claims 1\n"))
            .await;
        cluster.put(0, "/v1/queues/*", r#"{"paused": false}"#).await.ok();
        cluster.put(0, "/v1/queues/default", r#"{"paused": false}"#).await.ok();
    });
    assert_eq!(claimed.ok()["jobs"][0]["job"]["id"], id);
    let policy = cluster.put(0, "/v1/policy", r#"{"live_jobs_max": 1, "archive_after_ms": null}"#).await.ok();
    assert_eq!((&policy["live_jobs_max"], &policy["archive_after_ms"]), (&1.into(), &Value::Null));
    let short = cluster.put(0, "/v1/policy", r#"{"pool_timeout_ms": 500}"#).await.ok();
    assert!(short["pool_timeout_ms"].as_u64() > Some(1_000), "the old pool's commands may still run: {short}");
    let full = cluster.post(0, "/v1/jobs", r#"{"kind": "x"}"#).await;
    assert_eq!((full.status.as_u16(), full.code().as_str()), (429, "queue_full"));
    assert_eq!(cluster.get(0, "/v1/stats").await.ok()["live"]["reserved"], 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_report_job_outcomes() {
    let cluster = TestCluster::formed(1).await;
    let ids = [
        cluster.submit(r#"{"kind": "x", "queue": "a"}"#).await,
        cluster.submit(r#"{"kind": "x", "queue": "a"}"#).await,
    ];
    cluster.post(0, &format!("/v1/jobs/{}/cancel", ids[0]), "").await.ok();
    let queues = cluster.get(0, "/v1/queues").await.ok();
    let (counts, totals) = (&queues["queues"][0]["counts"], &queues["queues"][0]["totals"]);
    assert_eq!((&counts["queued"], totals), (&1.into(), &json!({ "success": 0, "error": 0, "canceled": 1 })));
    cluster.post(0, &format!("/v1/jobs/{}/cancel", ids[1]), "").await.ok();
    cluster.send(0, Method::DELETE, &format!("/v1/jobs/{}", ids[1]), &[], "").await.ok();
    let queues = cluster.get(0, "/v1/queues").await.ok();
    assert_eq!(queues["queues"][0]["totals"]["canceled"], 2, "without live jobs, and when they are deleted");
    cluster.send(0, Method::DELETE, "/v1/queues/a", &[], "").await.ok();
    let queues = cluster.get(0, "/v1/queues").await.ok();
    assert_eq!(
        (&queues["queues"], &queues["other_totals"]["canceled"]),
        (&json!([]), &2.into()),
        "forgotten, not lost"
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_beyond_group_limit_are_counted() {
    let cluster = TestCluster::formed(1).await;
    for causes in 1..=51 {
        let id = cluster.submit(r#"{"kind": "x"}"#).await;
        let claim = format!(r#"{{"worker": {{"id": "w"}}, "ids": [{id}], "start": true}}"#);
        let lease = cluster.post(0, "/v1/claim", &claim).await.ok()["jobs"][0]["lease"].clone();
        let finish = json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "failure",
                                         "fail_reason": "mine", "exit_code": causes }] });
        cluster.post(0, "/v1/leases", &finish.to_string()).await.ok();

        if causes >= 50 {
            let report = cluster.get(0, "/v1/failures").await.ok();
            assert_eq!(report["groups"].as_array().map(Vec::len), Some(50));
            assert_eq!(report["omitted_groups"].as_u64(), (causes == 51).then_some(1));
        }
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_are_limited_to_requested_period() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let claim = format!(r#"{{"worker": {{"id": "w"}}, "ids": [{id}], "start": true}}"#);
    let lease = cluster.post(0, "/v1/claim", &claim).await.ok()["jobs"][0]["lease"].clone();
    let finish = json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "failure",
                                     "fail_reason": "mine" }] });
    cluster.post(0, "/v1/leases", &finish.to_string()).await.ok();
    let found = async |query: &str| cluster.get(0, &format!("/v1/failures{query}")).await.ok()["groups"].clone();
    let whole = found("").await;
    let at = whole[0]["last_at"].as_u64().unwrap_or_else(|| panic!("no failure: {whole}"));
    for (query, count) in [
        ("?since=1h".to_owned(), 1),
        ("?until=1h".to_owned(), 0),
        (format!("?since={at}"), 1),
        (format!("?until={at}"), 0),
        (format!("?since={at}&until={}", at + 1), 1),
        (format!("?since={}", at + 1), 0),
    ] {
        let groups = found(&query).await;
        assert_eq!(groups.as_array().map(Vec::len), Some(count), "{query}: {groups}");
        // The group's selection matches the jobs that were counted.
        if count > 0 {
            let select = json!({ "do": "kick", "dry_run": true, "select": groups[0]["select"] });
            assert_eq!(cluster.post(0, "/v1/jobs/bulk", &select.to_string()).await.ok()["matched"], 1, "{query}");
        }
    }
    let refused = cluster.get(0, "/v1/failures?since=soon").await;
    assert_eq!((refused.status.as_u16(), &refused.json()["error"]["details"]["field"]), (400, &"since".into()));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_are_registered_and_found() {
    let cluster = TestCluster::formed(1).await;
    let entry = r#"{"kind": "runner", "host": "h", "slots": 2, "resources": {"cores": 1.5}, "metadata": {"a": 1}, "ttl_ms": 60000}"#;
    cluster.put(0, "/v1/workers/w%201", entry).await.ok();
    let workers = cluster.get(0, "/v1/workers").await.ok();
    let worker = &workers["workers"][0];
    assert_eq!(
        (&worker["id"], &worker["resources"]["cores"], &worker["held"]),
        (&"w 1".into(), &json!(1.5), &0.into())
    );
    assert!(worker["last_seen_at"].is_u64() && worker["expires_in_ms"].is_u64(), "{worker}");
    cluster.send(0, Method::DELETE, "/v1/workers/w%201", &[], "").await.ok();
    assert_eq!(cluster.get(0, "/v1/workers").await.ok()["workers"], json!([]));
    cluster.end().await;
}

/// Reads a stream of events until `enough` returns true.
pub async fn events(cluster: &TestCluster, at: usize, path: &str, enough: impl Fn(&str) -> bool) -> String {
    let uri = format!("http://{}{path}", cluster.nodes[at].api);
    let request = Request::get(uri).body(Full::new(Bytes::new())).expect("a request");
    let answer = cluster.client.request(request).await.expect("answers");
    assert_eq!(answer.headers()["content-type"], "text/event-stream");
    let (mut body, mut text) = (answer.into_body(), String::new());
    while !enough(&text) {
        let frame =
            tokio::time::timeout(TEST_TIMEOUT, body.frame()).await.expect("in time").expect("more").expect("a frame");
        text.push_str(std::str::from_utf8(frame.data_ref().expect("data")).expect("UTF-8"));
    }
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn events_resume_on_other_node_without_gap_or_duplicate() {
    let cluster = TestCluster::formed(3).await;
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let subscribed = tokio::sync::Notify::new();
    let listening = events(&cluster, leader, "/v1/events", |text| {
        subscribed.notify_one();
        text.contains("event: finished")
    });
    let (first, id) = tokio::join!(listening, async {
        subscribed.notified().await;
        let id = cluster.submit(r#"{"kind": "x"}"#).await;
        cluster.post(leader, &format!("/v1/jobs/{id}/cancel"), "").await.ok();
        id
    });
    assert_eq!(first.matches("event: posted").count(), 1);
    assert!(first.contains(&format!(r#"data: {{"job":{id},"was":"queued","status":"canceled""#)), "{first}");
    let position = first.lines().filter_map(|line| line.strip_prefix("id: ")).next_back().expect("an id");
    cluster.send(leader, Method::DELETE, &format!("/v1/jobs/{id}"), &[], "").await.ok();
    let rest =
        events(&cluster, follower, &format!("/v1/events?from={position}"), |text| text.contains("removed")).await;
    assert_eq!(rest.matches("event:").count(), 1, "{rest}");
    assert!(!rest.contains(position), "{rest}");
    // These nodes have all events since the first log entry.
    for at in [leader, follower] {
        let all = events(&cluster, at, "/v1/events?from=0.0", |text| text.contains("removed")).await;
        assert_eq!(all.matches("event:").count(), 3, "{all}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_filter_order_group_and_wait() {
    let cluster = TestCluster::formed(1).await;
    for (name, priority) in [("a1", 5), ("b1", -5), ("a2", 0), ("b2", 0)] {
        cluster
            .submit(&format!(
                r#"{{"kind": "x", "name": "{name}", "priority": {priority}, "groups": ["{}"]}}"#,
                &name[..1]
            ))
            .await;
    }
    let ids = async |query: &str| {
        let page = cluster.get(0, &format!("/v1/jobs?fields=id&{query}")).await.ok();
        let ids =
            page["jobs"].as_array().expect("jobs").iter().filter_map(|job| job["id"].as_u64()).collect::<Vec<_>>();
        (ids, page["next"].as_str().map(str::to_owned))
    };
    assert_eq!(ids("filter=name%20%3D~%20%22%5Ea%22%20and%20priority%20%3C%201").await.0, [3]);
    assert_eq!(ids("group=b").await.0, [2, 4]);
    let (first, next) = ids("order=priority&limit=3").await;
    assert_eq!((first, next.as_deref()), (vec![2, 3, 4], Some("0:4")));
    assert_eq!(ids("order=priority&after=0:4").await, (vec![1], None));
    cluster.post(0, "/v1/claim", r#"{"worker": {"id": "w"}, "queues": ["default"]}"#).await.ok();
    assert_eq!(ids("order=priority&unclaimed=true").await.0, [3, 4, 1]);
    assert_eq!(ids("order=priority").await.0, [2, 3, 4, 1]);
    assert_eq!(ids("worker=w").await.0, [2]);
    for query in ["unique=u", "unique=u&archived=true", "group=z&limit=1"] {
        assert_eq!(ids(query).await.0, Vec::<u64>::new(), "{query}");
    }
    for _ in 0..2 {
        let id = cluster.submit(r#"{"kind": "x", "unique": "u", "queue": "aside", "groups": ["z"]}"#).await;
        assert_eq!(ids("unique=u&status=queued").await.0, [id]);
        cluster.post(0, &format!("/v1/jobs/{id}/cancel"), "").await.ok();
    }
    cluster.post(0, "/v1/jobs/5/archive", "").await.ok();
    assert_eq!(ids("unique=u").await.0, [6]);
    assert_eq!(ids("unique=u&archived=true").await.0, [5, 6]);
    assert_eq!(ids("group=z&archived=true&limit=1").await, (vec![5], Some("5".to_owned())));
    assert_eq!(ids("group=z&archived=true&after=5").await, (vec![6], None));
    let alike = cluster.get(0, "/v1/jobs?similar=1&fields=id,status").await.ok();
    let kinds = json!([
        { "id": 1, "status": "queued", "similar": 3 },
        { "id": 2, "status": "reserved", "similar": 1 },
        { "id": 6, "status": "canceled", "similar": 1 },
    ]);
    assert_eq!(alike["jobs"], kinds);
    let wrong = cluster.get(0, "/v1/jobs?filter=name%20%3D").await;
    assert!(
        wrong.json()["error"]["message"].as_str().expect("a message").contains("expected a value"),
        "{}",
        wrong.text
    );
    let (found, id) = tokio::join!(ids("name=late&wait_ms=20000"), cluster.submit(r#"{"kind": "x", "name": "late"}"#));
    assert_eq!(found.0, [id]);
    assert_eq!(ids("name=never&wait_ms=30").await.0, Vec::<u64>::new());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_without_cluster_direct_client_to_other_node() {
    let cluster = TestCluster::pristine(1).await;
    let refused = cluster.get(0, "/v1/events").await;
    assert_eq!(refused.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(refused.text.contains("no_leader"), "{}", refused.text);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_kick_chunk_returns_same_cursor() {
    let cluster = TestCluster::formed(1).await;
    let node = cluster.nodes[0].node.as_ref().expect("it runs");
    cluster.until("holds are told from failures", async || node.feature_level() == FeatureLevel::NEWEST).await;
    let failed = cluster.submit(r#"{"kind": "x"}"#).await;
    let claimed =
        cluster.post(0, "/v1/claim", r#"{"worker": {"id": "w"}, "queues": ["default"], "start": true}"#).await;
    let lease = &claimed.ok()["jobs"][0]["lease"];
    let failure = json!({ "job": failed, "lease": lease, "do": "finish", "outcome": "failure", "exit_code": 1 });
    cluster.post(0, "/v1/leases", &json!({ "items": [failure] }).to_string()).await.ok();
    for _ in 0..3 {
        let id = cluster.submit(r#"{"kind": "x"}"#).await;
        cluster.post(0, &format!("/v1/jobs/{id}/bury"), "").await.ok();
    }
    // Simulate a lost response to the first chunk by retrying the request.
    let kick_all = async |key: &str| {
        let mut request = json!({ "do": "kick", "select": { "status": "buried" }, "limit": 1 });
        let (headers, body) = ([("idempotency-key", key)], request.to_string());
        let first = cluster.send(0, Method::POST, "/v1/jobs/bulk", &headers, &body).await.ok();
        let mut answer = cluster.send(0, Method::POST, "/v1/jobs/bulk", &headers, &body).await.ok();
        assert_eq!(answer, first);
        while !answer["next"].is_null() {
            request["after"] = answer["next"].take();
            answer = cluster.post(0, "/v1/jobs/bulk", &request.to_string()).await.ok();
        }
        cluster.get(0, "/v1/jobs?status=buried&fields=id").await.ok()["jobs"].as_array().expect("jobs").len()
    };
    assert_eq!(kick_all("failed").await, 3, "what was put aside stays there");
    assert_eq!(kick_all("aside").await, 0, "unless there is nothing else");
    cluster.end().await;
}
