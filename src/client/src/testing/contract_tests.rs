//! Tests the parts of the worker contract that are specific to this client's handlers and to the test cluster.

use std::{
    future::pending,
    sync::{Arc, Mutex, mpsc},
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{sync::Notify, time::timeout};

use super::{
    TestCluster,
    tests::{Double, HOUR, TIMEOUT, failure_of, statuses},
};
use crate::{Failure, Interrupt, JobStatus, Method, NewJob, Task, Worker};

const SHORT: Duration = Duration::from_millis(1);

async fn drain(cluster: &TestCluster, worker: &Worker) {
    timeout(TIMEOUT, cluster.drain(worker)).await.expect("the jobs end").unwrap();
}

#[test]
fn set_timeout_and_grace_encodes_seconds_only_when_set() {
    let fields = |job: NewJob| ["timeout_s", "grace_s"].map(|name| json!(job.spec()).get(name).cloned());
    assert_eq!(fields(NewJob::new(&Double(1))), [None, None]);
    let job = NewJob::new(&Double(1)).timeout(Duration::from_micros(1500)).grace(Duration::ZERO);
    assert_eq!(fields(job), [Some(json!(0.002)), Some(json!(0.0))]);
}

#[tokio::test]
async fn advance_past_time_limit_interrupts_handler_and_accepts_its_result() {
    let cluster = TestCluster::new();
    let clock = cluster.clone();
    let worker = Worker::new(cluster.client()).handle(move |_: Double, task: Task| {
        clock.advance(HOUR);
        async move { Ok(u64::from(task.interrupted().await == Interrupt::TimedOut)) }
    });
    let job = cluster.client().submit(Double(0)).timeout(HOUR).grace(HOUR).await.unwrap();

    drain(&cluster, &worker).await;

    assert_eq!(job.wait().await.unwrap(), 1);
    assert!(cluster.node.inspect(|queue| queue.warnings.reported.is_empty()));
}

#[tokio::test]
async fn time_limit_with_handler_that_ignores_it_drops_future_after_grace_and_uses_retry() {
    let cluster = TestCluster::new();
    let worker = Worker::new(cluster.client()).stop_timeout(Duration::MAX).handle(async |_: Double, _| pending().await);
    let job = cluster.client().submit(Double(0)).timeout(SHORT).grace(SHORT).at_most_once().retries(1).await.unwrap();

    drain(&cluster, &worker).await;
    assert_eq!(statuses(&cluster), [JobStatus::Delayed]);

    cluster.advance(HOUR);
    drain(&cluster, &worker).await;
    assert_eq!(failure_of(&job).await.reason.as_deref(), Some("time"));
}

#[tokio::test]
async fn blocking_handler_that_outlasts_grace_period_still_delivers_result() {
    let cluster = TestCluster::new();
    let (finish, finished) = mpsc::channel();
    let finished = Mutex::new(finished);
    let started = Arc::new(Notify::new());
    let notify = Arc::clone(&started);

    let worker = Worker::new(cluster.client()).handle_blocking(move |_: Double, task| {
        notify.notify_one();
        tokio::runtime::Handle::current().block_on(task.interrupted());
        task.log("overdue");
        Ok(finished.lock().unwrap().recv()?)
    });

    let job = cluster.client().submit(Double(0)).timeout(HOUR).grace(Duration::ZERO).await.unwrap();
    tokio::join!(drain(&cluster, &worker), async {
        started.notified().await;
        cluster.advance(HOUR);
        cluster.node.wait_until(|queue| !queue.jobs[0].log.is_empty()).await;
        finish.send(7).unwrap();
    });
    assert_eq!(job.wait().await.unwrap(), 7);
}

#[tokio::test]
async fn cancel_once_gives_handler_grace_period_of_job() {
    let cluster = TestCluster::new();
    let node = Arc::clone(&cluster.node);
    let worker = Worker::new(cluster.client()).stop_timeout(Duration::ZERO).handle(move |_: Double, task: Task| {
        let node = Arc::clone(&node);
        async move {
            task.client().job::<u64>(task.id()).cancel().await?;
            let interrupt = task.interrupted().await;
            task.log("cleaning up");
            node.wait_until(|queue| !queue.jobs[0].log.is_empty()).await;
            task.log("done");
            Err(interrupt.into())
        }
    });

    let job = cluster.client().submit(Double(0)).grace(HOUR).await.unwrap();
    drain(&cluster, &worker).await;
    assert_eq!(job.log().await.unwrap().len(), 2);
    assert_eq!(failure_of(&job).await.reason.as_deref(), Some("killed"));
}

#[tokio::test]
async fn cancel_twice_skips_grace_period_of_job() {
    let cluster = TestCluster::new();
    let worker = Worker::new(cluster.client()).slots(1).stop_timeout(SHORT).handle(async |_: Double, task: Task| {
        let job = task.client().job::<u64>(task.id());
        job.cancel().await?;
        task.interrupted().await;
        job.cancel().await?;
        pending().await
    });
    cluster.client().submit(Double(0)).grace(HOUR).await.unwrap();

    drain(&cluster, &worker).await;

    assert_eq!(statuses(&cluster), [JobStatus::Canceled]);
}

#[tokio::test]
async fn shutdown_fails_interrupted_at_most_once_job_but_not_one_that_snoozes() {
    let cluster = TestCluster::new();
    let worker = Worker::new(cluster.client()).grace_period(Duration::ZERO).stop_timeout(TIMEOUT);
    let worker = worker.handle(async |Double(number), task: Task| {
        task.log("started");
        let interrupt = task.interrupted().await;
        Err(if number == 0 { interrupt.into() } else { Failure::snooze(HOUR) })
    });

    let interrupted = cluster.client().submit(Double(0)).at_most_once().await.unwrap();
    cluster.client().submit(Double(1)).at_most_once().await.unwrap();

    worker.run_until(cluster.node.wait_until(|queue| queue.jobs.iter().all(|job| !job.log.is_empty()))).await.unwrap();

    assert_eq!(statuses(&cluster), [JobStatus::Buried, JobStatus::Delayed]);
    assert_eq!(failure_of(&interrupted).await.reason.as_deref(), Some("lost_contact"));
}

#[tokio::test]
async fn shutdown_of_idle_worker_withdraws_its_offer() {
    let cluster = TestCluster::new();
    let worker = Worker::new(cluster.client()).handle(async |_: Double, _task| Ok(0));
    worker.run_until(cluster.node.wait_until(|queue| !queue.offers.is_empty())).await.unwrap();
    assert!(cluster.node.inspect(|queue| queue.offers.is_empty()));
}

#[tokio::test]
async fn offer_starts_only_rerunnable_job_and_unstarted_release_uses_no_attempt() {
    let cluster = TestCluster::new();
    let client = cluster.client();
    client.submit(Double(0)).await.unwrap();
    client.submit(Double(1)).at_most_once().await.unwrap();

    let claim = json!({ "worker": { "id": "w" }, "queues": ["math"], "max": 2, "start_rerunnable": true });
    let response: Value = client.request(Method::POST, "/v1/claim", &claim).await.unwrap();
    assert_eq!(statuses(&cluster), [JobStatus::Running, JobStatus::Reserved]);

    let calls = response["jobs"].as_array().unwrap().iter().flat_map(|grant| {
        let job = &grant["job"]["id"];
        let lease = &grant["lease"];
        let release = json!({ "job": job, "lease": lease, "do": "release", "cause": "unstarted" });
        [json!({ "job": job, "lease": lease, "do": "start" }), release]
    });
    let _: Value =
        client.request(Method::POST, "/v1/leases", &json!({ "items": calls.collect::<Vec<_>>() })).await.unwrap();
    assert_eq!(statuses(&cluster), [JobStatus::Queued; 2]);
    assert!(cluster.node.inspect(|queue| queue.jobs.iter().all(|job| job.attempts == 0)));
}
