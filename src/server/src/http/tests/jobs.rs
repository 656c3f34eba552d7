//! Submitting jobs, reading jobs, and actions on a single job.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn submit_without_ops_is_invalid_and_uses_no_id() {
    let cluster = TestCluster::formed(1).await;
    let refused = cluster.post(0, "/v1/jobs", "{}").await;
    assert_eq!((refused.status.as_u16(), refused.code().as_str()), (400, "invalid"));
    assert_eq!(refused.json()["results"][0]["ok"], false);
    assert_eq!(cluster.submit(r#"{"sleep": 1}"#).await, 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn submit_batch_returns_result_per_job() {
    let cluster = TestCluster::formed(1).await;
    assert_eq!(cluster.post(0, "/v1/jobs", r#"{"jobs": []}"#).await.ok()["results"].as_array().map(Vec::len), Some(0));
    let jobs = r#"[{"sleep": 1}, {"sleep": 1, "priority": "urgent"}, {"sleep": 1}]"#;
    let mixed = cluster.post(0, "/v1/jobs", &format!(r#"{{"jobs": {jobs}}}"#)).await.ok();
    let results = &mixed["results"];
    assert_eq!((&results[0]["id"], &results[2]["id"]), (&1.into(), &2.into()));
    assert_eq!(
        (&results[1]["error"]["code"], &results[1]["error"]["details"]["field"]),
        (&"invalid".into(), &"priority".into())
    );
    let atomic = cluster.post(0, "/v1/jobs", &format!(r#"{{"atomic": true, "jobs": {jobs}}}"#)).await.ok();
    let codes: Vec<_> = (0..3).map(|at| atomic["results"][at]["error"]["code"].clone()).collect();
    assert_eq!(codes, ["aborted", "invalid", "aborted"]);
    assert_eq!(cluster.submit(r#"{"sleep": 1}"#).await, 3);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn byte_order_mark_before_a_body_is_skipped() {
    let cluster = TestCluster::formed(1).await;
    assert_eq!(cluster.submit("\u{feff}{\"sleep\": 1}").await, 1);
    let batch = "\u{feff}{\"jobs\": [{\"sleep\": 1}]}";
    assert_eq!(cluster.post(0, "/v1/jobs", batch).await.ok()["results"][0]["id"], 2);
    assert_eq!(cluster.post(0, "/v1/jobs/2/cancel", "\u{feff}{}").await.ok()["job"]["status"], "canceled");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn job_is_shown_as_it_was_submitted() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster
        .submit(r#"{"queue": "etl", "name": "n", "groups": ["g"], "priority": "low", "meta": {"a":  1}, "needs": {"cores": 1.5},
                   "reason": "why", "ops": [{"argv": ["true"]}, {"kind": "mail", "body": {"base64": "AP8="}}]}"#)
        .await;
    let job = cluster.get(0, &format!("/v1/jobs/{id}")).await.ok();
    for (field, value) in [
        ("queue", serde_json::json!("etl")),
        ("name", serde_json::json!("n")),
        ("status", serde_json::json!("queued")),
        ("priority", serde_json::json!(10)),
        ("groups", serde_json::json!(["g"])),
        ("meta", serde_json::json!({ "a": 1 })),
        ("needs", serde_json::json!({ "cores": 1.5, "ram_mb": 0, "disk_mb": 0, "time_s": 0 })),
        ("ended_at", Value::Null),
        ("archived", serde_json::json!(false)),
        ("attempts", serde_json::json!(0)),
    ] {
        assert_eq!(job[field], value, "{field}: {job}");
    }
    assert_eq!(job["ops"][0]["args"]["argv"][0], "true");
    assert_eq!(job["ops"][1]["body"]["base64"], "AP8=");
    assert_eq!((&job["reasons"][0]["text"], &job["reasons"][0]["at_ms"]), (&"why".into(), &job["received_at"]));
    let some = cluster.get(0, &format!("/v1/jobs/{id}?fields=status,id,status")).await;
    assert_eq!(some.text, format!(r#"{{"status":"queued","id":{id}}}"#));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_pages_are_stable_and_filtered() {
    let cluster = TestCluster::formed(1).await;
    let specs: Vec<_> = (0..25).map(|n| format!(r#"{{"sleep": 1, "queue": "q{}", "name": "n{n}"}}"#, n % 2)).collect();
    cluster.post(0, "/v1/jobs", &format!(r#"{{"jobs": [{}]}}"#, specs.join(","))).await.ok();
    cluster.post(0, "/v1/jobs/3/cancel", "").await.ok();
    cluster.post(0, "/v1/jobs/4/cancel", "").await.ok();
    cluster.post(0, "/v1/jobs/4/archive", "").await.ok();
    let ids = async |query: &str| {
        let (mut ids, mut after) = (Vec::new(), String::new());
        loop {
            let page = cluster.get(0, &format!("/v1/jobs?fields=id&limit=7{query}{after}")).await.ok();
            ids.extend(page["jobs"].as_array().expect("jobs").iter().filter_map(|job| job["id"].as_u64()));
            match page["next"].as_str() {
                Some(next) => after = format!("&after={next}"),
                None => return ids,
            }
        }
    };
    assert_eq!(ids("").await, (1..=25).filter(|id| *id != 4).collect::<Vec<_>>());
    assert_eq!(ids("&archived=true").await, (1..=25).collect::<Vec<_>>());
    assert_eq!(ids("&status=canceled&archived=true").await, [3, 4]);
    assert_eq!(
        ids("&queue=q1&status=queued,running").await,
        (1..=12).map(|n| n * 2).filter(|id| *id != 4).collect::<Vec<_>>()
    );
    assert_eq!(ids("&name=n7").await, [8]);
    let named = cluster.get(0, "/v1/jobs?ids=2,99&fields=id,status").await;
    assert_eq!(named.text, r#"{"jobs":[{"id":2,"status":"queued"},{"id":99,"missing":true}],"next":null}"#);
    cluster.end().await;
}

/// The field types for filters are defined separately from the job fields, and the two must match.
#[tokio::test(flavor = "multi_thread")]
async fn filters_support_every_field_and_type() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"shell": "false"}"#).await;
    let claim = format!(r#"{{"worker": {{"id": "w"}}, "ids": [{id}], "start": true}}"#);
    let lease = cluster.post(0, "/v1/claim", &claim).await.ok()["jobs"][0]["lease"].clone();
    let bury = format!(r#"{{"items": [{{"job": {id}, "lease": {lease}, "do": "bury", "reason": "why"}}]}}"#);
    cluster.post(0, "/v1/leases", &bury).await.ok();
    cluster.submit(&format!(r#"{{"shell": "true", "depends": [[{id}]]}}"#)).await;
    for id in [id, id + 1] {
        let job = cluster.get(0, &format!("/v1/jobs/{id}")).await.ok();
        for (name, value) in leaves("", &job) {
            // For a failed job, filters on `ended_at` use the time of the failure.
            let value = if name == "ended_at" { job["failed_at"].clone() } else { value };
            let typed = match &value {
                Value::Null => "null".to_owned(),
                other => other.to_string(),
            };
            let filter = encoded(&format!("{name} = {typed}"));
            let found = cluster.get(0, &format!("/v1/jobs?fields=id&filter={filter}")).await.ok();
            let ids: Vec<_> = found["jobs"].as_array().expect("jobs").iter().map(|job| job["id"].as_u64()).collect();
            assert!(ids.contains(&Some(id)), "{name} = {typed}: {found}");
        }
    }
    let refused = cluster.get(0, "/v1/jobs?filter=attempts%20%3D%20many").await;
    assert_eq!((refused.status.as_u16(), &refused.json()["error"]["details"]["field"]), (400, &"filter".into()));
    cluster.end().await;
}

/// Every value that is not an object, with the name that a filter uses for it.
fn leaves(name: &str, value: &Value) -> Vec<(String, Value)> {
    match value {
        Value::Object(fields) => {
            let inner = |(field, value): (&String, &Value)| leaves(&format!("{name}.{field}"), value);
            fields.iter().flat_map(inner).collect()
        }
        Value::Array(members) => members.iter().flat_map(|member| leaves(name, member)).collect(),
        value => vec![(name.trim_start_matches('.').to_owned(), value.clone())],
    }
}

fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn job_action_in_wrong_state_returns_error_code() {
    let cluster = TestCluster::formed(1).await;
    let (canceled, queued) = (cluster.submit(r#"{"sleep": 1}"#).await, cluster.submit(r#"{"sleep": 1}"#).await);
    let done = cluster.post(0, &format!("/v1/jobs/{canceled}/cancel"), "").await.ok();
    assert_eq!((&done["job"]["status"], &done["changed"]), (&"canceled".into(), &true.into()));
    let again = cluster.post(0, &format!("/v1/jobs/{canceled}/cancel"), "").await;
    assert_eq!((again.status.as_u16(), again.code().as_str()), (409, "finished"));
    assert_eq!(cluster.post(0, "/v1/jobs/99/cancel", "").await.code(), "not_found");
    assert_eq!(cluster.post(0, &format!("/v1/jobs/{canceled}/archive"), "").await.ok()["changed"], true);
    assert_eq!(cluster.post(0, &format!("/v1/jobs/{canceled}/archive"), "").await.ok()["changed"], false);
    let early = cluster.post(0, &format!("/v1/jobs/{queued}/archive"), "").await;
    assert!(early.status == StatusCode::CONFLICT || early.json()["changed"] == false, "{early:?}");
    let priority = cluster.post(0, &format!("/v1/jobs/{queued}/priority"), r#"{"priority": "very_high"}"#).await.ok();
    assert_eq!(priority["changed"], true);
    assert_eq!(cluster.get(0, &format!("/v1/jobs/{queued}")).await.ok()["priority"], -20);
    cluster.post(0, &format!("/v1/jobs/{queued}/bury"), r#"{"reason": "later"}"#).await.ok();
    assert_eq!(cluster.get(0, &format!("/v1/jobs/{queued}")).await.ok()["status"], "buried");
    assert_eq!(cluster.post(0, &format!("/v1/jobs/{queued}/kick"), "").await.ok()["changed"], true);
    assert_eq!(cluster.post(0, &format!("/v1/jobs/{queued}/kick"), "").await.ok()["changed"], false);
    cluster.send(0, Method::DELETE, &format!("/v1/jobs/{queued}"), &[], "").await.ok();
    assert_eq!(cluster.get(0, &format!("/v1/jobs/{queued}")).await.code(), "not_found");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_queue_rejects_entire_request() {
    let cluster = TestCluster::formed(1).await;
    let headers = [("raftq-user", "ops")];
    let drained =
        cluster.send(0, Method::PUT, "/v1/drain", &headers, r#"{"drained": true, "reason": "disk"}"#).await.ok();
    assert_eq!((&drained["drained"], &drained["by"]), (&true.into(), &"ops".into()));
    let refused = cluster.post(0, "/v1/jobs", r#"{"jobs": [{"sleep": 1}]}"#).await;
    assert_eq!((refused.status.as_u16(), refused.code().as_str()), (503, "drained"));
    assert_eq!(cluster.get(0, "/v1/drain").await.ok()["reason"], "disk");
    cluster.put(0, "/v1/drain", r#"{"drained": false}"#).await.ok();
    cluster.submit(r#"{"sleep": 1}"#).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_with_key_applies_once_and_returns_first_response() {
    let cluster = TestCluster::formed(1).await;
    let key = [("idempotency-key", "client/1")];
    let first = cluster.send(0, Method::POST, "/v1/jobs", &key, r#"{"sleep": 1}"#).await.ok();
    let second = cluster.send(0, Method::POST, "/v1/jobs", &key, r#"{"sleep": 1}"#).await.ok();
    assert_eq!(first, second);
    let other = cluster.send(0, Method::POST, "/v1/jobs", &key, r#"{"sleep": 2}"#).await;
    assert_eq!((other.status.as_u16(), other.code().as_str()), (409, "conflict"));
    assert_eq!(cluster.get(0, "/v1/jobs").await.ok()["jobs"].as_array().map(Vec::len), Some(1));
    cluster.end().await;
}

/// Listing the newest fifty of a million jobs should cost no more than listing fifty jobs.
#[tokio::test(flavor = "multi_thread")]
async fn list_sorts_newest_first_and_pages_both_ways() {
    let cluster = TestCluster::formed(1).await;
    let spec = |n: u64| {
        let (queue, line) = if n.is_multiple_of(3) { ("few", "./merge all") } else { ("many", "./load") };
        format!(r#"{{"queue": "{queue}", "shell": "{line}", "groups": ["g{}"]}}"#, n % 2)
    };
    let specs: Vec<_> = (1..=20).map(spec).collect();
    cluster.post(0, "/v1/jobs", &format!(r#"{{"jobs": [{}]}}"#, specs.join(","))).await.ok();
    cluster.post(0, "/v1/jobs/bulk", r#"{"do": "cancel", "select": {"ids": [2, 3, 9, 12, 19]}}"#).await.ok();
    cluster.post(0, "/v1/jobs/bulk", r#"{"do": "archive", "select": {"ids": [12]}}"#).await.ok();
    let page = async |query: &str| {
        let page = cluster.get(0, &format!("/v1/jobs?fields=id&{query}")).await.ok();
        let ids = page["jobs"].as_array().expect("jobs").iter().map(|job| job["id"].as_u64().expect("an id"));
        (ids.collect::<Vec<_>>(), page["next"].as_str().map(str::to_owned))
    };
    assert_eq!(page("order=newest&limit=3").await, (vec![20, 19, 18], Some("18".to_owned())));
    assert_eq!(page("order=newest&limit=4&after=14").await, (vec![13, 11, 10, 9], Some("9".to_owned())));
    assert_eq!(page("order=newest&after=4").await, (vec![3, 2, 1], None));
    assert_eq!(page("order=id&limit=2&after=18").await, (vec![19, 20], None));
    assert_eq!(page("order=newest&archived=true&after=14&limit=2").await.0, [13, 12]);
    for (chosen, expect) in [
        ("queue=few", vec![18, 15, 9, 6, 3]),
        ("status=canceled", vec![19, 9, 3, 2]),
        ("status=queued,canceled&queue=few", vec![18, 15, 9, 6, 3]),
        ("group=g0&queue=few", vec![18, 6]),
        ("words=MERGE+few", vec![18, 15, 9, 6, 3]),
        ("filter=id+in+(4,7)", vec![7, 4]),
        ("words=nothing", vec![]),
    ] {
        assert_eq!(page(&format!("order=newest&{chosen}")).await.0, expect, "{chosen}");
        let rising: Vec<u64> = expect.iter().rev().copied().collect();
        assert_eq!(page(chosen).await.0, rising, "{chosen}");
    }
    assert_eq!(cluster.get(0, "/v1/jobs?order=oldest").await.json()["error"]["details"]["field"], "order");
    assert_eq!(cluster.get(0, "/v1/jobs?words=").await.json()["error"]["details"]["field"], "words");
    cluster.end().await;
}

/// The first job has finished in the meantime, so a fresh submission of the list creates a different job in that
/// position.
#[tokio::test]
async fn list_retry_with_key_replaces_no_job() {
    let cluster = TestCluster::formed(1).await;
    let list = r#"{"once": true, "jobs": [{"kind": "x", "unique": "a"}, {"kind": "x", "unique": "b"},
        {"kind": "x", "unique": "c", "depends": [[-2, ["canceled"]], [-1, ["success"]]]}]}"#;
    let give = async |key| cluster.send(0, Method::POST, "/v1/jobs", &[("idempotency-key", key)], list).await.ok();
    let status = async |id: u64| cluster.get(0, &format!("/v1/jobs/{id}")).await.ok()["status"].clone();
    give("list/1").await;
    cluster.post(0, "/v1/jobs/1/cancel", "").await.ok();
    give("list/1").await;
    assert_eq!(status(3).await, "blocked");
    give("list/2").await;
    assert_eq!([status(3).await, status(5).await], ["canceled", "blocked"]);
    cluster.end().await;
}
