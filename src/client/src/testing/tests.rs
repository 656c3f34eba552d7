//! Tests the typed API and the worker against the test cluster. clients/conformance tests them against real nodes.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Notify;

use super::TestCluster;
use crate::{
    Batch, ClientError, Failure, JobFailure, JobHandle, JobStatus, Kind, NewJob, Next, Schedule, Task, TraceContext,
    WaitError, Worker,
};

pub(super) const HOUR: Duration = Duration::from_secs(3600);
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Double(pub u64);

impl Kind for Double {
    const NAME: &'static str = "double";
    const QUEUE: &'static str = "math";
    type Output = u64;
}

pub(super) fn doubler(cluster: &TestCluster) -> Worker {
    Worker::new(cluster.client()).handle(async |Double(number), _task| Ok(2 * number))
}

pub(super) fn statuses(cluster: &TestCluster) -> Vec<JobStatus> {
    cluster.jobs::<Double>().iter().map(|job| job.status).collect()
}

pub(super) async fn failure_of<T: serde::de::DeserializeOwned + std::fmt::Debug>(job: &JobHandle<T>) -> JobFailure {
    match job.wait_timeout(TIMEOUT).await {
        Err(WaitError::Failed(failure)) => failure,
        other => panic!("expected a failed job, got {other:?}"),
    }
}

#[tokio::test]
async fn submit_concurrently_shares_requests_and_returns_own_results() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    let jobs = join_all((0..20).map(|number| client.submit(Double(number)).into_future())).await;
    assert_eq!(cluster.node.submission_count(), 1);
    cluster.drain(&doubler(&cluster)).await.unwrap();
    for (number, job) in (0..).zip(jobs) {
        assert_eq!(job.unwrap().wait().await.unwrap(), 2 * number);
    }
}

#[tokio::test]
async fn submit_with_bad_neighbors_fails_only_those_callers() {
    let client = TestCluster::new().client();
    let unencodable = NewJob::of_kind("double", &HashMap::from([((1, 2), 3)]));
    let (unencodable, invalid, valid) =
        tokio::join!(client.submit_job(unencodable), client.submit(Double(1)).queue("a b"), client.submit(Double(2)));
    assert!(matches!(unencodable, Err(ClientError::Usage(_))));
    assert_eq!(invalid.unwrap_err().code(), Some("invalid"));
    assert_eq!(valid.unwrap().id().0, 1);
}

#[tokio::test]
async fn submit_dropped_before_sending_creates_no_job() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    assert!(futures::poll!(client.submit(Double(1)).into_future()).is_pending());
    client.submit(Double(2)).await.unwrap();
    assert_eq!(cluster.jobs().into_iter().map(|job| job.args).collect::<Vec<Double>>(), [Double(2)]);
}

#[tokio::test]
async fn submit_twice_with_key_in_different_traces_creates_one_job() {
    let cluster = TestCluster::new();
    for trace in ["a", "b"] {
        let trace = TraceContext::from_iter([("traceparent", trace)]);
        cluster.client().submit(Double(1)).idempotency_key("order").trace_context(trace).await.unwrap();
    }
    assert_eq!(statuses(&cluster), [JobStatus::Queued]);
}

#[tokio::test]
async fn submit_atomic_batch_with_bad_job_reports_that_job() {
    let cluster = TestCluster::new();
    let batch = Batch::new().job(NewJob::new(&Double(1))).job(NewJob::new(&Double(2)).after_label("none")).atomic();
    assert_eq!(cluster.client().submit_batch(batch).await.unwrap_err().code(), Some("invalid"));
    assert_eq!(statuses(&cluster), []);
}

#[tokio::test]
async fn drain_with_delayed_dependency_runs_jobs_after_advance() {
    let cluster = TestCluster::new();
    let first = cluster.client().submit(Double(1)).delay(HOUR).await.unwrap();
    cluster.client().submit(Double(2)).after(first.id()).await.unwrap();

    cluster.drain(&doubler(&cluster)).await.unwrap();
    assert_eq!(statuses(&cluster), [JobStatus::Delayed, JobStatus::Blocked]);

    cluster.advance(HOUR);
    cluster.drain(&doubler(&cluster)).await.unwrap();
    assert_eq!(statuses(&cluster), [JobStatus::Success; 2]);
}

#[tokio::test]
async fn handler_with_each_failure_sets_matching_status() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    let worker = Worker::new(client.clone()).handle_blocking(|Double(number), _task| match number {
        0 => Err("try again".into()),
        1 => Err(Failure::permanent("hopeless")),
        2 => Err(Failure::snooze(HOUR)),
        3 => panic!("bug"),
        _ => Ok(number),
    });

    let mut jobs = Vec::new();
    for (number, retries) in [(0, 1), (1, 1), (2, 0), (3, 0), (4, 0)] {
        jobs.push(client.submit(Double(number)).retries(retries).await.unwrap());
    }
    cluster.drain(&worker).await.unwrap();

    let delayed = JobStatus::Delayed;
    let buried = JobStatus::Buried;
    assert_eq!(statuses(&cluster), [delayed, buried, delayed, buried, JobStatus::Success]);
    assert_eq!(failure_of(&jobs[1]).await.to_string(), "job 2 did not succeed (buried): hopeless");
    assert_eq!(failure_of(&jobs[3]).await.reason.as_deref(), Some("panic"));
}

#[tokio::test]
async fn handler_with_wrong_payload_fails_permanently() {
    let cluster = TestCluster::new();
    let job = cluster.client().submit_job(NewJob::of_kind("double", &"text")).queue("math").retries(5).await.unwrap();
    cluster.drain(&doubler(&cluster)).await.unwrap();
    assert!(failure_of(&job).await.error.unwrap().starts_with("cannot decode the payload"));
}

#[tokio::test]
async fn retry_after_updates_sees_checkpoint_and_keeps_log() {
    let cluster = TestCluster::new();
    let worker = Worker::new(cluster.client()).handle(async |_: Double, task: Task| {
        if let Some(saved) = task.checkpoint()? {
            return Ok(saved);
        }
        (0..600).for_each(|line| task.log(line.to_string()));
        assert!(task.set_progress("x".repeat(5000)).is_err());
        task.set_progress(50)?;
        task.save_checkpoint(7)?;
        Err(Failure::retry_after(Duration::ZERO, "interrupted"))
    });

    let job = cluster.client().submit(Double(0)).retries(1).await.unwrap();
    cluster.drain(&worker).await.unwrap();
    assert_eq!(job.wait().await.unwrap(), 7);
    assert_eq!(job.info().await.unwrap().progress, Some(json!(50)));
    assert_eq!(job.log().await.unwrap().len(), 600);
}

#[tokio::test]
async fn middleware_runs_in_order_and_sees_panic() {
    let cluster = TestCluster::new();
    let observations = Arc::new(Mutex::new(Vec::new()));
    let mut worker = Worker::new(cluster.client()).handle(async |_: Double, _task| panic!("bug"));
    for name in ["outer", "inner"] {
        let observations = Arc::clone(&observations);
        worker = worker.middleware(move |task, next: Next| {
            let observations = Arc::clone(&observations);
            async move {
                next.run(task).await.inspect_err(|error| observations.lock().unwrap().push((name, error.is_panic())))
            }
        });
    }

    cluster.client().submit(Double(0)).await.unwrap();
    cluster.drain(&worker).await.unwrap();

    assert_eq!(*observations.lock().unwrap(), [("inner", true), ("outer", true)]);
}

#[tokio::test]
async fn submit_from_handler_inherits_trace_context() {
    let cluster = TestCluster::new();
    let trace = TraceContext::from_iter([("Traceparent", "00-a-b-01"), ("cookie", "secret")]);
    let client = cluster.client().with_submit_middleware(move |job| job.trace_context(trace.clone()).meta("user", 1));
    client.submit(Double(1)).await.unwrap();
    let worker = Worker::new(cluster.client())
        .handle(async |_: Double, task: Task| Ok(task.client().submit(Double(0)).delay(HOUR).await?.id().0));

    cluster.drain(&worker).await.unwrap();

    let metas: Vec<_> = cluster.jobs::<Double>().into_iter().map(|job| json!(job.spec.meta)).collect();
    assert_eq!(metas, [json!({ "traceparent": "00-a-b-01", "user": 1 }), json!({ "traceparent": "00-a-b-01" })]);
}

#[tokio::test]
async fn cancel_with_handler_that_ignores_interrupt_drops_its_future() {
    let cluster = TestCluster::new();
    let worker = Worker::new(cluster.client()).stop_timeout(Duration::ZERO).handle(async |_: Double, task: Task| {
        task.client().job::<u64>(task.id()).cancel().await?;
        std::future::pending().await
    });
    let job = cluster.client().submit(Double(0)).await.unwrap();
    cluster.drain(&worker).await.unwrap();
    assert_eq!(failure_of(&job).await.status, JobStatus::Canceled);
}

#[tokio::test]
async fn shutdown_with_running_blocking_handler_requeues_job() {
    let cluster = TestCluster::new();
    let started = Arc::new(Notify::new());
    let notify = Arc::clone(&started);
    let worker = Worker::new(cluster.client()).grace_period(Duration::ZERO).stop_timeout(TIMEOUT);
    let worker = worker.handle_blocking(move |_: Double, task| {
        notify.notify_one();
        Err(tokio::runtime::Handle::current().block_on(task.interrupted()).into())
    });

    cluster.client().submit(Double(0)).await.unwrap();
    worker.run_until(started.notified()).await.unwrap();

    assert_eq!(statuses(&cluster), [JobStatus::Queued]);
}

#[tokio::test(flavor = "current_thread")]
async fn handler_that_blocks_only_runtime_thread_keeps_renewing() {
    let cluster = TestCluster::new();
    let node = Arc::clone(&cluster.node);
    let worker = Worker::new(cluster.client()).handle(move |_: Double, task: Task| {
        task.log("blocked");
        let deadline = std::time::Instant::now() + TIMEOUT;
        while node.inspect(|queue| queue.jobs[0].log.is_empty()) {
            assert!(std::time::Instant::now() < deadline, "no renewal arrived");
            std::thread::sleep(Duration::from_millis(1));
        }
        async { Ok(0) }
    });

    cluster.client().submit(Double(0)).await.unwrap();
    cluster.drain(&worker).await.unwrap();

    assert_eq!(statuses(&cluster), [JobStatus::Success]);
}

#[tokio::test]
async fn run_with_invalid_configuration_returns_usage_error() {
    let cluster = TestCluster::new();
    let twice = doubler(&cluster).handle(async |_: Double, _task| Ok(0));
    for worker in [Worker::new(cluster.client()), doubler(&cluster).slots(0), twice, doubler(&TestCluster::new())] {
        assert!(matches!(cluster.drain(&worker).await, Err(ClientError::Usage(_))));
    }
}

#[tokio::test]
async fn schedule_through_its_life_is_listed_run_and_deleted() {
    let cluster = TestCluster::new();
    let client = cluster.client();

    client.set_schedule("a/b", Schedule::every(HOUR, NewJob::new(&Double(3)))).await.unwrap();
    client.pause_schedule("a/b").await.unwrap();
    let listed = client.schedules().await.unwrap();
    assert_eq!(listed[0].name.as_str(), "a/b");
    assert!(listed[0].paused);

    client.run_schedule("a/b").await.unwrap();
    assert_eq!(cluster.jobs::<Double>()[0].args, Double(3));

    client.delete_schedule("a/b").await.unwrap();
    assert_eq!(client.resume_schedule("a/b").await.unwrap_err().code(), Some("not_found"));
}
