//! Schedules are defined, read, run by hand and deleted. The leader's tasks don't run here, so no slot submits a job.

use super::*;

const NIGHTLY: &str = r#"{"cron": "30 2 * * *", "time_zone": "Europe/Berlin", "overlap": "skip",
                          "spec": {"argv": ["./extract"], "cwd": "/srv", "queue": "etl", "retries": 2}}"#;
const HALF_HOUR_MS: u64 = 1_800_000;

fn hourly_with_environment() -> Value {
    json!({ "every_ms": 3_600_000, "spec": { "kind": "x", "environment": { "A": "b" }, "reason": "ops" } })
}

/// Starts a node with the schedule `n`.
async fn cluster_with_schedule() -> TestCluster {
    let cluster = TestCluster::formed(1).await;
    cluster.put(0, "/v1/schedules/n", NIGHTLY).await.ok();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn create_schedule_returns_definition_and_next_slots() {
    let cluster = TestCluster::formed(1).await;

    let schedule = cluster.put(0, "/v1/schedules/night%20ly", NIGHTLY).await.ok();

    assert_eq!(schedule["name"], "night ly");
    assert_eq!(schedule["cron"], "30 2 * * *");
    assert_eq!(schedule["time_zone"], "Europe/Berlin");
    assert_eq!(schedule["missed"], "once");
    assert_eq!(schedule["overlap"], "skip");
    assert_eq!(schedule["paused"], false);
    assert_eq!(schedule["last"], Value::Null);
    assert_eq!(schedule["submitted"], 0);
    assert_eq!(schedule["spec"]["queue"], "etl");
    assert_eq!(schedule["spec"]["retries"], 2);

    let slots: Vec<u64> = schedule["next"].items().iter().map(ExpectJson::number).collect();
    assert_eq!(slots.len(), 5);
    assert!(slots.is_sorted(), "{slots:?}");
    assert!(slots.iter().all(|slot| slot.is_multiple_of(HALF_HOUR_MS)), "{slots:?}");
    assert_eq!(cluster.get(0, "/v1/schedules/night%20ly").await.ok()["next"], schedule["next"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_is_listed_without_its_spec_until_it_is_deleted() {
    let cluster = TestCluster::formed(1).await;
    cluster.put(0, "/v1/schedules/night%20ly", NIGHTLY).await.ok();

    let list = cluster.get(0, "/v1/schedules").await.ok();
    assert_eq!(list["schedules"][0]["name"], "night ly");
    assert_eq!(list["schedules"][0]["spec"], Value::Null);

    cluster.delete(0, "/v1/schedules/night%20ly").await.ok();
    assert_eq!(cluster.get(0, "/v1/schedules").await.ok(), json!({ "schedules": [] }));
    cluster.get(0, "/v1/schedules/night%20ly").await.assert_error(404, "not_found");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_schedule_outlasts_replacement_until_resume() {
    let cluster = cluster_with_schedule().await;

    let paused = cluster.post(0, "/v1/schedules/n/pause", "").await.ok();
    assert_eq!(paused["paused"], true);
    assert_eq!(paused["next"], json!([]));

    let replaced = cluster.put_json("/v1/schedules/n", &hourly_with_environment()).await.ok();
    assert_eq!(replaced["paused"], true);
    assert_eq!(replaced["every_ms"], 3_600_000);

    let resumed = cluster.post(0, "/v1/schedules/n/resume", "").await.ok();
    assert_eq!(resumed["paused"], false);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_whole_schedule_returns_a_spec_that_can_be_put_back() {
    let cluster = cluster_with_schedule().await;

    // Only a whole read includes the environment.
    let replaced = cluster.put_json("/v1/schedules/n", &hourly_with_environment()).await.ok();
    let whole = cluster.get(0, "/v1/schedules/n?whole=true").await.ok();
    assert_eq!(replaced["spec"]["environment"], Value::Null);
    assert_eq!(whole["spec"]["environment"], json!({ "A": "b" }));

    cluster.put_json("/v1/schedules/n", &json!({ "every_ms": 3_600_000, "spec": whole["spec"] })).await.ok();
    assert_eq!(cluster.get(0, "/v1/schedules/n?whole=true").await.ok()["spec"], whole["spec"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn create_schedule_if_absent_with_taken_name_conflicts() {
    let cluster = TestCluster::formed(1).await;
    let mut definition = hourly_with_environment();
    cluster.put_json("/v1/schedules/n", &definition).await.ok();
    definition["if_absent"] = true.into();

    let response = cluster.put_json("/v1/schedules/n", &definition).await;

    response.assert_error(409, "conflict");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn run_paused_schedule_submits_a_job_that_names_it() {
    let cluster = TestCluster::formed(1).await;
    cluster.put_json("/v1/schedules/n", &hourly_with_environment()).await.ok();
    cluster.post(0, "/v1/schedules/n/pause", "").await.ok();

    let response = cluster.post(0, "/v1/schedules/n/run", "").await.ok();

    assert_eq!(response["existed"], false);
    let job = cluster.job(response["id"].number()).await;
    assert_eq!(job["name"], "n");
    assert_eq!(job["comment"], "submitted by schedule n");
    assert_contains(&job["reasons"].to_string(), "schedule n, asked for by");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_action_during_drain_or_on_missing_schedule_is_rejected() {
    let cluster = TestCluster::formed(1).await;
    cluster.put_json("/v1/schedules/n", &hourly_with_environment()).await.ok();
    cluster.put(0, "/v1/drain", r#"{"drained": true}"#).await.ok();

    cluster.post(0, "/v1/schedules/n/run", "").await.assert_error(503, "drained");
    for action in ["pause", "resume", "run"] {
        cluster.post(0, &format!("/v1/schedules/other/{action}"), "").await.assert_error(404, "not_found");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_emits_events_and_metrics() {
    let cluster = TestCluster::formed(3).await;
    // The name is `n"x\`, which both formats must escape.
    let path = "/v1/schedules/n%22x%5C";
    cluster.put(0, path, NIGHTLY).await.ok();
    for action in ["pause", "pause", "resume", "run"] {
        cluster.post(0, &format!("{path}/{action}"), "").await.ok();
    }

    // A run by hand does not count as a slot.
    let metrics = cluster.get(cluster.leader(), "/metrics").await;
    metrics.assert_contains("raftq_schedules{state=\"active\"} 1\n");
    metrics.assert_contains("raftq_schedules{state=\"paused\"} 0\n");
    metrics.assert_contains(r#"raftq_schedule_slots_total{schedule="n\"x\\",outcome="submitted"} 0"#);

    // The second pause has no event.
    cluster.delete(0, path).await.ok();
    let read_events = async |at: usize| {
        cluster.read_events(at, "/v1/events?from=0.0", |text| text.contains("schedule_removed")).await
    };
    let events = read_events(0).await;
    let expected = ["schedule_defined", "schedule_paused", "schedule_resumed", "posted", "schedule_removed"];
    assert_eq!(event_types(&events), expected, "{events}");
    assert_contains(&events, r#"data: {"schedule":"n\"x\\","at":"#);

    // The other nodes send the same stream.
    assert_eq!(read_events(1).await, events);
    assert_eq!(read_events(2).await, events);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_schedule_is_rejected_by_field() {
    let cluster = TestCluster::formed(1).await;

    for (body, field, message) in [
        (r#"{"cron": "0 25 * * *", "spec": {"sleep": 1}}"#, "cron", "field 2 (`25`) is not a valid hour"),
        (r#"{"cron": "0 0 30 2 *", "spec": {"sleep": 1}}"#, "cron", "matches no date"),
        (r#"{"cron": "@daily", "time_zone": "Nowhere", "spec": {"sleep": 1}}"#, "time_zone", "'Nowhere'"),
        (r#"{"every_ms": 10, "spec": {"sleep": 1}}"#, "every_ms", "from 1000"),
        (r#"{"every_ms": 5000, "spec": {"sleep": 1, "run_at_ms": 5}}"#, "spec.run_at_ms", "omit this field"),
        (r#"{"every_ms": 5000, "spec": {"sleep": 1, "depends": [[1, []]]}}"#, "spec.depends", "omit this field"),
        (r#"{"every_ms": 5000, "spec": {"sleep": 1}, "colour": 1}"#, "colour", "no such field"),
    ] {
        let response = cluster.put(0, "/v1/schedules/n", body).await;

        response.assert_invalid(field);
        response.assert_contains(message);
    }
    cluster.put(0, "/v1/schedules/%2E%2E", r#"{"every_ms": 5000, "spec": {"sleep": 1}}"#).await.assert_invalid("name");
    cluster.end().await;
}

// With one thread, the proposer cannot begin an entry while the handler is still queuing runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn backfill_of_a_month_takes_few_entries_and_a_retry_adds_no_job() {
    let cluster = TestCluster::formed(1).await;
    let created = cluster.put(0, "/v1/schedules/hourly", r#"{"cron": "0 * * * *", "spec": {"kind": "x"}}"#).await;
    created.ok();
    let january_2020 = r#"{"from": 1577836800000, "to": 1580511600000}"#;

    let first = cluster.post_with_key("/v1/schedules/hourly/backfill", "january", january_2020).await;
    let retried = cluster.post_with_key("/v1/schedules/hourly/backfill", "january", january_2020).await;

    assert_eq!(first.ok()["runs"].items().len(), 744);
    assert_eq!(retried.ok(), first.ok());
    assert_eq!(cluster.submit(r#"{"kind": "x"}"#).await, 745);

    let first_entries = first.log_index() - created.log_index();
    let retry_entries = retried.log_index() - first.log_index();
    assert!(first_entries <= 10, "the backfill took {first_entries} entries");
    assert!(retry_entries <= 10, "the retry took {retry_entries} entries");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backfill_of_missing_runs_when_retried_lists_the_same_jobs() {
    let cluster = TestCluster::formed(1).await;
    cluster.put(0, "/v1/schedules/hourly", r#"{"cron": "0 * * * *", "spec": {"kind": "x"}}"#).await.ok();
    let path = "/v1/schedules/hourly/backfill";
    cluster.post(0, path, r#"{"from": 7200000, "to": 7200000}"#).await.ok();
    let three_hours = r#"{"from": 3600000, "to": 10800000, "missing": true}"#;

    let first = cluster.post_with_key(path, "repair", three_hours).await.ok();
    let retried = cluster.post_with_key(path, "repair", three_hours).await.ok();

    assert_eq!(first["runs"].items().len(), 2);
    assert_eq!(retried, first);
    cluster.end().await;
}
