//! Tests conflict policies, groups, limits and resources against the test cluster.

use std::time::{Duration, SystemTime};

use futures::future::join_all;
use serde_json::json;

use super::{
    TestCluster,
    tests::{Double, HOUR, doubler, statuses},
};
use crate::{
    ClientError, Failure, GroupOutcome, JobStatus, NewJob, OnConflict, OnFailure, SubmitOutcome, Task, Worker,
};

/// Fails for zero, and runs one job at a time.
fn picky_doubler(cluster: &TestCluster) -> Worker {
    Worker::new(cluster.client()).slots(1).handle(async |Double(number), _task| match number {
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

#[tokio::test]
async fn submit_with_resource_validates_the_amount_and_waits_for_another_worker() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    assert!(matches!(client.submit(Double(1)).resource("gpu", f64::NAN).await, Err(ClientError::Usage(_))));
    client.submit(Double(1)).resource("gpu", 1.0).await.unwrap();
    cluster.drain(&doubler(&cluster)).await.unwrap();
    assert_eq!(statuses(&cluster), [JobStatus::Queued]);
}

#[tokio::test]
async fn submit_concurrently_with_replace_sends_separate_requests_and_keeps_one_job() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    let submit = |number| client.submit(Double(number)).unique("key").on_conflict(OnConflict::Replace).into_future();

    let jobs = join_all([submit(1), submit(2)]).await;

    let outcomes: Vec<_> = jobs.into_iter().map(|job| job.unwrap().outcome()).collect();
    assert_eq!(outcomes, [SubmitOutcome::Created, SubmitOutcome::Replaced]);
    assert_eq!(cluster.node.submission_count(), 2);
    assert_eq!(cluster.jobs().into_iter().map(|job| job.args).collect::<Vec<Double>>(), [Double(2)]);
}

#[tokio::test]
async fn submit_with_retry_failed_retries_the_holder_with_the_new_payload() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    client.submit(Double(0)).unique("key").await.unwrap();
    cluster.drain(&picky_doubler(&cluster)).await.unwrap();

    let job = client.submit(Double(4)).unique("key").on_conflict(OnConflict::RetryFailed).await.unwrap();
    cluster.drain(&picky_doubler(&cluster)).await.unwrap();

    assert_eq!(job.outcome(), SubmitOutcome::Retried);
    assert_eq!(job.wait().await.unwrap(), 8);
}

#[tokio::test]
async fn fail_in_group_with_max_fails_holds_the_rest_and_runs_the_error_callback() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    for number in [0, 1] {
        client.submit(Double(number)).group("batch").max_fails(1).await.unwrap();
    }
    client.submit(Double(2)).after_group_outcome("batch", &[GroupOutcome::Error]).await.unwrap();
    client.submit(Double(3)).after_group_outcome("batch", &[GroupOutcome::Success]).await.unwrap();

    cluster.drain(&picky_doubler(&cluster)).await.unwrap();

    assert_eq!(statuses(&cluster), [JobStatus::Buried, JobStatus::Buried, JobStatus::Success, JobStatus::Blocked]);

    let group = client.wait_for_group("batch").await.unwrap();
    assert_eq!(group.counts.failed, 1);
    assert_eq!(group.counts.on_hold, 1);
    assert_eq!(group.outcome, Some(GroupOutcome::Error));

    assert_eq!(client.group("other").await.unwrap_err().code(), Some("not_found"));
}

#[tokio::test]
async fn snooze_limit_delays_the_job_even_if_the_group_is_rejected() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    client.submit(Double(1)).limit("smtp", 1).await.unwrap();
    client.submit(Double(2)).await.unwrap();
    let worker = Worker::new(client).handle(async |_: Double, _task| Err(Failure::snooze_limit("smtp", HOUR)));
    cluster.drain(&worker).await.unwrap();
    assert_eq!(statuses(&cluster), [JobStatus::Delayed, JobStatus::Delayed]);
}

#[tokio::test]
async fn submit_with_ignored_options_warns_once_about_each() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    client.submit(Double(1)).retries(1).delay(HOUR).at_most_once().on_failure(OnFailure::Error).await.unwrap();
    assert!(cluster.node.inspect(|queue| queue.warnings.reported.is_empty()));
    for _ in 0..2 {
        client.submit(Double(1)).limit("smtp", 1).customize(|spec| spec.lost_limit = Some(1)).await.unwrap();
    }
    let warnings = cluster.node.inspect(|queue| Vec::from_iter(queue.warnings.reported.clone()));
    assert!(matches!(&warnings[..], [first, second] if first.contains("`limits`") && second.contains("`lost_limit`")));
}

#[tokio::test]
async fn claim_job_exposes_its_tenant_retries_and_scheduled_time() {
    let cluster = TestCluster::new();
    let start = SystemTime::UNIX_EPOCH + HOUR;
    cluster.client().submit(Double(1)).tenant("acme").retries(2).run_at(start).await.unwrap();
    let worker = Worker::new(cluster.client()).handle(move |Double(number), task: Task| async move {
        assert_eq!(task.tenant(), Some("acme"));
        assert_eq!(task.failures(), Some(0));
        assert_eq!(task.retries(), Some(2));
        assert_eq!(task.scheduled_at(), Some(start));
        Ok(number)
    });

    cluster.drain(&worker).await.unwrap();

    assert_eq!(statuses(&cluster), [JobStatus::Success]);
}
