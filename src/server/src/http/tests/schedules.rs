//! Schedules are defined, read, run by hand and deleted. The leader's tasks don't run here, so no slot submits a job.

use serde_json::json;

use super::{admin::events, *};

const NIGHTLY: &str = r#"{"cron": "30 2 * * *", "time_zone": "Europe/Berlin", "overlap": "skip",
                          "spec": {"argv": ["./extract"], "cwd": "/srv", "queue": "etl", "retries": 2}}"#;

#[tokio::test(flavor = "multi_thread")]
async fn schedule_is_created_read_and_deleted() {
    let cluster = TestCluster::formed(1).await;
    let made = cluster.put(0, "/v1/schedules/night%20ly", NIGHTLY).await.ok();
    let fields = ["name", "cron", "time_zone", "missed", "overlap", "paused", "last", "submitted"];
    let expect = ["night ly", "30 2 * * *", "Europe/Berlin", "once", "skip", "false", "null", "0"];
    for (field, expect) in fields.iter().zip(expect) {
        assert_eq!(made[field].as_str().map_or_else(|| made[field].to_string(), str::to_owned), expect, "{field}");
    }
    let next: Vec<u64> = serde_json::from_value(made["next"].clone()).expect("slots");
    assert!(next.len() == 5 && next.is_sorted() && next.iter().all(|at| at % 1_800_000 == 0), "{made}");
    assert_eq!((&made["spec"]["queue"], &made["spec"]["retries"]), (&"etl".into(), &2.into()));
    assert_eq!(cluster.get(0, "/v1/schedules/night%20ly").await.ok()["next"], made["next"]);
    let listed = cluster.get(0, "/v1/schedules").await.ok();
    assert_eq!((&listed["schedules"][0]["name"], &listed["schedules"][0]["spec"]), (&"night ly".into(), &Value::Null));
    cluster.send(0, Method::DELETE, "/v1/schedules/night%20ly", &[], "").await.ok();
    assert_eq!(cluster.get(0, "/v1/schedules").await.ok(), json!({ "schedules": [] }));
    let gone = cluster.get(0, "/v1/schedules/night%20ly").await;
    assert_eq!((gone.status.as_u16(), gone.code().as_str()), (404, "not_found"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_is_paused_resumed_replaced_and_run() {
    let cluster = TestCluster::formed(1).await;
    cluster.put(0, "/v1/schedules/n", NIGHTLY).await.ok();
    let paused = cluster.post(0, "/v1/schedules/n/pause", "").await.ok();
    assert_eq!((&paused["paused"], &paused["next"]), (&true.into(), &json!([])));
    let anew = r#"{"every_ms": 3600000, "spec": {"kind": "x", "environment": {"A": "b"}, "reason": "ops"}}"#;
    let replaced = cluster.put(0, "/v1/schedules/n", anew).await.ok();
    assert_eq!((&replaced["paused"], &replaced["every_ms"]), (&true.into(), &3_600_000.into()));
    let whole = cluster.get(0, "/v1/schedules/n?whole=true").await.ok();
    assert_eq!((&replaced["spec"]["environment"], &whole["spec"]["environment"]), (&Value::Null, &json!({"A": "b"})));
    let again = json!({"every_ms": 3_600_000, "spec": whole["spec"]}).to_string();
    cluster.put(0, "/v1/schedules/n", &again).await.ok();
    assert_eq!(cluster.get(0, "/v1/schedules/n?whole=true").await.ok()["spec"], whole["spec"], "put back whole");
    let second = format!(r#"{{"if_absent": true, {}"#, &anew[1..]);
    let refused = cluster.put(0, "/v1/schedules/n", &second).await;
    assert_eq!((refused.status.as_u16(), refused.code().as_str()), (409, "conflict"), "{}", refused.text);
    let run = cluster.post(0, "/v1/schedules/n/run", "").await.ok();
    assert_eq!(run["existed"], false);
    let job = cluster.get(0, &format!("/v1/jobs/{}", run["id"])).await.ok();
    assert_eq!((&job["name"], &job["comment"]), (&"n".into(), &"submitted by schedule n".into()));
    assert!(job["reasons"].to_string().contains("schedule n, asked for by"), "{job}");
    assert_eq!(cluster.post(0, "/v1/schedules/n/resume", "").await.ok()["paused"], false);
    cluster.put(0, "/v1/drain", r#"{"drained": true}"#).await.ok();
    let drained = cluster.post(0, "/v1/schedules/n/run", "").await;
    assert_eq!((drained.status.as_u16(), drained.code().as_str()), (503, "drained"));
    for verb in ["pause", "resume", "run"] {
        assert_eq!(cluster.post(0, &format!("/v1/schedules/other/{verb}"), "").await.code(), "not_found");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_emits_events_and_metrics() {
    let cluster = TestCluster::formed(3).await;
    cluster.put(0, r"/v1/schedules/n%22x%5C", NIGHTLY).await.ok();
    for verb in ["pause", "pause", "resume", "run"] {
        cluster.post(0, &format!("/v1/schedules/n%22x%5C/{verb}"), "").await.ok();
    }
    let metrics = cluster.get(cluster.leader(), "/metrics").await.text;
    for line in [
        "raftq_schedules{state=\"active\"} 1\n",
        "raftq_schedules{state=\"paused\"} 0\n",
        r#"raftq_schedule_slots_total{schedule="n\"x\\",outcome="submitted"} 0"#,
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
    cluster.send(0, Method::DELETE, "/v1/schedules/n%22x%5C", &[], "").await.ok();
    let mut seen = Vec::new();
    for at in 0..3 {
        let text = events(&cluster, at, "/v1/events?from=0.0", |text| text.contains("schedule_removed")).await;
        let kinds: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("event: ")).map(str::to_owned).collect();
        let expected = ["schedule_defined", "schedule_paused", "schedule_resumed", "posted", "schedule_removed"];
        assert_eq!(kinds, expected, "{text}");
        assert!(text.contains(r#"data: {"schedule":"n\"x\\","at":"#), "{text}");
        seen.push(text);
    }
    assert!(seen.windows(2).all(|pair| pair[0] == pair[1]), "every node tells the same: {seen:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_schedule_is_rejected_by_field() {
    let cluster = TestCluster::formed(1).await;
    for (body, field, says) in [
        (r#"{"cron": "0 25 * * *", "spec": {"sleep": 1}}"#, "cron", "field 2 (`25`) is not a valid hour"),
        (r#"{"cron": "0 0 30 2 *", "spec": {"sleep": 1}}"#, "cron", "matches no date"),
        (r#"{"cron": "@daily", "time_zone": "Nowhere", "spec": {"sleep": 1}}"#, "time_zone", "'Nowhere'"),
        (r#"{"every_ms": 10, "spec": {"sleep": 1}}"#, "every_ms", "from 1000"),
        (r#"{"every_ms": 5000, "spec": {"sleep": 1, "run_at_ms": 5}}"#, "spec.run_at_ms", "omit this field"),
        (r#"{"every_ms": 5000, "spec": {"sleep": 1, "depends": [[1, []]]}}"#, "spec.depends", "omit this field"),
        (r#"{"every_ms": 5000, "spec": {"sleep": 1}, "colour": 1}"#, "colour", "no such field"),
    ] {
        let refused = cluster.put(0, "/v1/schedules/n", body).await;
        assert_eq!((refused.status.as_u16(), &refused.json()["error"]["details"]["field"]), (400, &field.into()));
        assert!(refused.text.contains(says), "{}", refused.text);
    }
    cluster.end().await;
}

// With one thread, the proposer cannot begin an entry while the handler is still queuing runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn backfill_of_a_month_takes_few_entries_and_a_retry_adds_no_job() {
    let cluster = TestCluster::formed(1).await;
    let node = cluster.nodes[0].node.as_ref().expect("it runs");
    cluster.until("backfills are supported", async || node.feature_level().rules().runs_own_batches).await;
    let created = cluster.put(0, "/v1/schedules/hourly", r#"{"cron": "0 * * * *", "spec": {"kind": "x"}}"#).await;
    created.ok();

    let january_2020 = r#"{"from": 1577836800000, "to": 1580511600000}"#;
    let path = "/v1/schedules/hourly/backfill";
    let headers = [("idempotency-key", "january")];
    let first = cluster.send(0, Method::POST, path, &headers, january_2020).await;
    let retried = cluster.send(0, Method::POST, path, &headers, january_2020).await;

    assert_eq!(first.ok()["runs"].as_array().map(Vec::len), Some(744));
    assert_eq!(retried.ok(), first.ok());
    assert_eq!(cluster.submit(r#"{"kind": "x"}"#).await, 745);

    let indexes = [&created, &first, &retried].map(|response| {
        let (_, index) = response.header("raftq-index").rsplit_once('.').expect("CLUSTER.N");
        index.parse::<u64>().expect("an index")
    });
    assert!(indexes[1] - indexes[0] <= 10 && indexes[2] - indexes[1] <= 10, "{indexes:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backfill_of_missing_runs_when_retried_lists_the_same_jobs() {
    let cluster = TestCluster::formed(1).await;
    let node = cluster.nodes[0].node.as_ref().expect("it runs");
    cluster.until("runs have outcomes", async || node.feature_level().rules().run_outcomes).await;
    cluster.put(0, "/v1/schedules/hourly", r#"{"cron": "0 * * * *", "spec": {"kind": "x"}}"#).await.ok();
    let path = "/v1/schedules/hourly/backfill";
    cluster.send(0, Method::POST, path, &[], r#"{"from": 7200000, "to": 7200000}"#).await.ok();

    let three_hours = r#"{"from": 3600000, "to": 10800000, "missing": true}"#;
    let headers = [("idempotency-key", "repair")];
    let first = cluster.send(0, Method::POST, path, &headers, three_hours).await;
    let retried = cluster.send(0, Method::POST, path, &headers, three_hours).await;

    assert_eq!(first.ok()["runs"].as_array().map(Vec::len), Some(2));
    assert_eq!(retried.ok(), first.ok());
    cluster.end().await;
}
