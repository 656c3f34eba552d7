//! The Rust client's submissions, groups and schedules on a `TestNode`.

use std::{collections::HashMap, time::Duration};

use futures::future::join_all;
use raftq_client::{
    Batch, Client, ClientError, Failure, GroupOutcome, JobFilter, JobStatus, NewJob, OnConflict, Schedule,
    SubmitOutcome, Task, TraceContext, Worker,
};
use serde_json::json;

use crate::harness::rust_client::{Double, HOUR, doubler, drain, run_during, start_node, statuses};

/// Fails for zero, and runs one job at a time.
fn picky_doubler(client: Client) -> Worker {
    Worker::new(client).slots(1).handle(async |Double(number), _task| match number {
        0 => Err(Failure::permanent("zero")),
        _ => Ok(2 * number),
    })
}

#[test]
fn set_scheduling_options_encodes_their_fields() {
    let job = NewJob::new(&Double(1)).tenant("acme").resource("gpu", 0.5).max_fails(2).limit("smtp", 3);
    let job = job.rate_limit("smtp", 5, Duration::from_secs(10)).after_group_outcome("mail", &[GroupOutcome::Error]);

    let spec = serde_json::to_value(job.spec()).unwrap();

    assert_eq!(spec["tenant"], "acme");
    assert_eq!(spec["max_fails"], 2);
    assert_eq!(spec["resources"], json!({ "gpu": 0.5 }));
    assert_eq!(spec["limits"], json!(["smtp:3", "smtp:5/10s"]));
    assert_eq!(spec["depends"], json!([["group:mail", ["error"]]]));
}

#[test]
fn set_timeout_and_grace_encodes_seconds_only_when_set() {
    let fields = |job: NewJob| ["timeout_s", "grace_s"].map(|name| json!(job.spec()).get(name).cloned());
    assert_eq!(fields(NewJob::new(&Double(1))), [None, None]);
    let job = NewJob::new(&Double(1)).timeout(Duration::from_micros(1500)).grace(Duration::ZERO);
    assert_eq!(fields(job), [Some(json!(0.002)), Some(json!(0.0))]);
}

#[tokio::test]
async fn submit_with_bad_neighbors_fails_only_those_callers() {
    let node = start_node().await;
    let client = node.client();
    let unencodable = NewJob::of_kind("double", &HashMap::from([((1, 2), 3)]));
    let (unencodable, invalid, valid) =
        tokio::join!(client.submit_job(unencodable), client.submit(Double(1)).queue("a b"), client.submit(Double(2)));
    assert!(matches!(unencodable, Err(ClientError::Usage(_))));
    assert_eq!(invalid.unwrap_err().code(), Some("invalid"));
    assert_eq!(valid.unwrap().id().0, 1);
}

#[tokio::test]
async fn submit_dropped_before_sending_creates_no_job() {
    let node = start_node().await;
    let client = node.client();
    assert!(futures::poll!(client.submit(Double(1)).into_future()).is_pending());
    client.submit(Double(2)).delay(HOUR).await.unwrap();
    assert_eq!(statuses(&node).await, [JobStatus::Delayed]);
}

#[tokio::test]
async fn submit_twice_with_key_in_different_traces_creates_one_job() {
    let node = start_node().await;
    for trace in ["a", "b"] {
        let trace = TraceContext::from_iter([("traceparent", trace)]);
        node.client().submit(Double(1)).idempotency_key("order").trace_context(trace).await.unwrap();
    }
    assert_eq!(statuses(&node).await, [JobStatus::Queued]);
}

#[tokio::test]
async fn submit_atomic_batch_with_bad_job_reports_that_job() {
    let node = start_node().await;
    let batch = Batch::new().job(NewJob::new(&Double(1))).job(NewJob::new(&Double(2)).after_label("none")).atomic();
    assert_eq!(node.client().submit_batch(batch).await.unwrap_err().code(), Some("invalid"));
    assert_eq!(statuses(&node).await, []);
}

#[tokio::test]
async fn submit_from_handler_inherits_trace_context() {
    let node = start_node().await;
    let trace = TraceContext::from_iter([("Traceparent", "00-a-b-01"), ("cookie", "secret")]);
    let client = node.client().with_submit_middleware(move |job| job.trace_context(trace.clone()).meta("user", 1));
    client.submit(Double(1)).await.unwrap();
    let worker = Worker::new(node.client())
        .handle(async |_: Double, task: Task| Ok(task.client().submit(Double(0)).delay(HOUR).await?.id().0));

    drain(&node, &worker).await;

    let jobs = client.list_jobs(JobFilter::new()).await.unwrap();
    let metas: Vec<_> = jobs.into_iter().map(|job| json!(job.meta)).collect();
    assert_eq!(metas, [json!({ "traceparent": "00-a-b-01", "user": 1 }), json!({ "traceparent": "00-a-b-01" })]);
}

#[tokio::test]
async fn submit_with_resource_validates_the_amount_and_waits_for_another_worker() {
    let node = start_node().await;
    let client = node.client();
    assert!(matches!(client.submit(Double(1)).resource("gpu", f64::NAN).await, Err(ClientError::Usage(_))));
    client.submit(Double(1)).resource("gpu", 1.0).await.unwrap();
    let plain = client.submit(Double(2)).await.unwrap();

    run_during(&doubler(node.client()), plain.wait()).await.unwrap();

    assert_eq!(statuses(&node).await, [JobStatus::Queued, JobStatus::Success]);
}

#[tokio::test]
async fn submit_concurrently_with_replace_keeps_one_job() {
    let node = start_node().await;
    let client = node.client();
    let submit = |number| client.submit(Double(number)).unique("key").on_conflict(OnConflict::Replace).into_future();

    let jobs = join_all([submit(1), submit(2)]).await;

    let outcomes: Vec<_> = jobs.into_iter().map(|job| job.unwrap().outcome()).collect();
    assert!(outcomes.contains(&SubmitOutcome::Created), "{outcomes:?}");
    assert!(outcomes.contains(&SubmitOutcome::Replaced), "{outcomes:?}");
    assert_eq!(statuses(&node).await, [JobStatus::Queued]);
}

#[tokio::test]
async fn submit_with_retry_failed_retries_the_holder_with_the_new_payload() {
    let node = start_node().await;
    let client = node.client();
    client.submit(Double(0)).unique("key").await.unwrap();
    drain(&node, &picky_doubler(node.client())).await;

    let job = client.submit(Double(4)).unique("key").on_conflict(OnConflict::RetryFailed).await.unwrap();
    drain(&node, &picky_doubler(node.client())).await;

    assert_eq!(job.outcome(), SubmitOutcome::Retried);
    assert_eq!(job.wait().await.unwrap(), 8);
}

#[tokio::test]
async fn fail_in_group_with_max_fails_holds_the_rest_and_runs_the_error_callback() {
    let node = start_node().await;
    let client = node.client();
    for number in [0, 1] {
        client.submit(Double(number)).group("batch").max_fails(1).await.unwrap();
    }
    client.submit(Double(2)).after_group_outcome("batch", &[raftq::client::JobState::Failed]).await.unwrap();
    client.submit(Double(3)).after_group_outcome("batch", &[GroupOutcome::Success]).await.unwrap();

    drain(&node, &picky_doubler(node.client())).await;

    assert_eq!(statuses(&node).await, [JobStatus::Buried, JobStatus::Buried, JobStatus::Success, JobStatus::Blocked]);

    let group = client.wait_for_group("batch").await.unwrap();
    assert_eq!(group.counts.failed, 1);
    assert_eq!(group.counts.on_hold, 1);
    assert_eq!(group.outcome, Some(GroupOutcome::Error));

    assert_eq!(client.group("other").await.unwrap_err().code(), Some("not_found"));
}

#[tokio::test]
async fn wait_for_group_behind_outside_jobs_ends_when_no_member_can_run() {
    let node = start_node().await;
    let client = node.client();
    for number in [0, 1] {
        let input = client.submit(Double(number)).await.unwrap();
        client.submit(Double(2)).group("batch").after(input.id()).await.unwrap();
    }

    let work = async {
        assert!(client.group("batch").await.unwrap().settled);
        drain(&node, &picky_doubler(node.client())).await;
    };
    let (group, ()) = tokio::join!(client.wait_for_group("batch"), work);

    let counts = group.unwrap().counts;
    assert_eq!(counts.succeeded, 1);
    assert_eq!(counts.waiting, 1);
}

#[tokio::test]
async fn schedule_through_its_life_is_listed_run_and_deleted() {
    let node = start_node().await;
    let client = node.client();

    client.set_schedule("a/b", Schedule::every(HOUR, NewJob::new(&Double(3)))).await.unwrap();
    client.pause_schedule("a/b").await.unwrap();
    let listed = client.schedules().await.unwrap();
    assert_eq!(listed[0].name.as_str(), "a/b");
    assert!(listed[0].paused);

    let job = client.run_schedule("a/b").await.unwrap();
    assert_eq!(run_during(&doubler(node.client()), job.wait()).await.unwrap(), 6);

    client.delete_schedule("a/b").await.unwrap();
    assert_eq!(client.resume_schedule("a/b").await.unwrap_err().code(), Some("not_found"));
}
