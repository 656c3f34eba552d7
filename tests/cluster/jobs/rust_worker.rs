//! The Rust client's handlers and middleware on a `TestNode`. clients/conformance tests the rules that all clients share.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, SystemTime},
};

use raftq_client::{Client, ClientError, Failure, JobStatus, NewJob, Next, Options, Task, Worker};
use serde_json::json;
use tokio::sync::Notify;

use crate::harness::rust_client::{
    DEADLINE, Double, HOUR, doubler, drain, failure_of, log_of, run_during, start_node, statuses, until_logged,
};

const SHORT: Duration = Duration::from_millis(1);

#[tokio::test]
async fn handler_with_each_failure_sets_matching_status() {
    let node = start_node().await;
    let client = node.client();
    let worker = Worker::new(client.clone()).handle_blocking(|Double(number), _task| match number {
        0 => Err("try again".into()),
        1 => Err(Failure::permanent("hopeless")),
        2 => Err(Failure::snooze(HOUR)),
        3 => panic!("bug"),
        _ => Ok(number),
    });

    let mut jobs = Vec::new();
    for (number, retries) in [(0, 1), (1, 1), (2, 0), (3, 0), (4, 0)] {
        jobs.push(client.submit(Double(number)).retries(retries).backoff(HOUR, HOUR).await.unwrap());
    }
    drain(&node, &worker).await;

    let delayed = JobStatus::Delayed;
    let suspended = JobStatus::Buried;
    assert_eq!(statuses(&node).await, [delayed, suspended, delayed, suspended, JobStatus::Success]);
    assert_eq!(failure_of(&jobs[1]).await.to_string(), "job 2 did not succeed (failed): hopeless");
    assert_eq!(failure_of(&jobs[3]).await.reason.as_deref(), Some("panic"));
}

#[tokio::test]
async fn handler_with_wrong_payload_fails_permanently() {
    let node = start_node().await;
    let job = node.client().submit_job(NewJob::of_kind("double", &"text")).queue("math").retries(5).await.unwrap();
    drain(&node, &doubler(node.client())).await;
    assert!(failure_of(&job).await.error.unwrap().starts_with("cannot decode the payload"));
}

#[tokio::test]
async fn retry_after_updates_sees_checkpoint_and_keeps_log() {
    let node = start_node().await;
    let worker = Worker::new(node.client()).handle(async |_: Double, task: Task| {
        if let Some(saved) = task.checkpoint()? {
            return Ok(saved);
        }
        (0..600).for_each(|line| task.log(line.to_string()));
        assert!(task.set_progress("x".repeat(5000)).is_err());
        task.set_progress(50)?;
        task.save_checkpoint(7)?;
        Err(Failure::retry_after(Duration::ZERO, "interrupted"))
    });

    let job = node.client().submit(Double(0)).retries(1).await.unwrap();
    assert_eq!(run_during(&worker, job.wait()).await.unwrap(), 7);
    assert_eq!(job.info().await.unwrap().progress, Some(json!(50)));
    assert_eq!(log_of(&job).await.len(), 600);
}

#[tokio::test]
async fn middleware_runs_in_order_and_sees_panic() {
    let node = start_node().await;
    let observations = Arc::new(Mutex::new(Vec::new()));
    let mut worker = Worker::new(node.client()).handle(async |_: Double, _task| panic!("bug"));
    for name in ["outer", "inner"] {
        let observations = Arc::clone(&observations);
        worker = worker.middleware(move |task, next: Next| {
            let observations = Arc::clone(&observations);
            async move {
                next.run(task).await.inspect_err(|error| observations.lock().unwrap().push((name, error.is_panic())))
            }
        });
    }

    node.client().submit(Double(0)).await.unwrap();
    drain(&node, &worker).await;

    assert_eq!(*observations.lock().unwrap(), [("inner", true), ("outer", true)]);
}

#[tokio::test]
async fn claim_job_exposes_its_tenant_retries_and_scheduled_time() {
    let node = start_node().await;
    let start = SystemTime::UNIX_EPOCH + HOUR;
    node.client().submit(Double(1)).tenant("acme").retries(2).run_at(start).await.unwrap();
    let worker = Worker::new(node.client()).handle(move |Double(number), task: Task| async move {
        assert_eq!(task.tenant(), Some("acme"));
        assert_eq!(task.failures(), Some(0));
        assert_eq!(task.retries(), Some(2));
        assert_eq!(task.scheduled_at(), Some(start));
        Ok(number)
    });

    drain(&node, &worker).await;

    assert_eq!(statuses(&node).await, [JobStatus::Success]);
}

#[tokio::test]
async fn snooze_limit_delays_the_job_even_if_the_group_is_rejected() {
    let node = start_node().await;
    let client = node.client();
    client.submit(Double(1)).limit("smtp", 1).await.unwrap();
    client.submit(Double(2)).await.unwrap();
    let worker = Worker::new(client).handle(async |_: Double, _task| Err(Failure::snooze_limit("smtp", HOUR)));
    drain(&node, &worker).await;
    assert_eq!(statuses(&node).await, [JobStatus::Delayed, JobStatus::Delayed]);
}

#[tokio::test]
async fn run_with_invalid_configuration_returns_usage_error() {
    let node = start_node().await;
    let twice = doubler(node.client()).handle(async |_: Double, _task| Ok(0));
    for worker in [Worker::new(node.client()), doubler(node.client()).slots(0), twice] {
        assert!(matches!(worker.run().await, Err(ClientError::Usage(_))));
    }
}

#[tokio::test(flavor = "current_thread")]
async fn handler_that_blocks_only_runtime_thread_keeps_renewing() {
    let node = start_node().await;
    let options = Options::new(vec![node.address().to_owned()]);
    let worker = Worker::new(node.client()).handle(move |_: Double, task: Task| {
        task.log("blocked");
        let job = Client::new(options.clone()).unwrap().job::<u64>(task.id());
        let observer = thread::spawn(move || tokio::runtime::Runtime::new().unwrap().block_on(until_logged(&job)));
        observer.join().expect("a renewal arrives");
        async { Ok(0) }
    });

    node.client().submit(Double(0)).await.unwrap();
    drain(&node, &worker).await;

    assert_eq!(statuses(&node).await, [JobStatus::Success]);
}

#[tokio::test]
async fn time_limit_with_handler_that_ignores_it_drops_future_after_grace_and_uses_retry() {
    let node = start_node().await;
    let worker = Worker::new(node.client()).stop_timeout(Duration::MAX).handle(async |_: Double, _| pending().await);
    let job = node.client().submit(Double(0)).timeout(SHORT).grace(SHORT).retries(1).backoff(HOUR, HOUR).await.unwrap();

    drain(&node, &worker).await;
    assert_eq!(statuses(&node).await, [JobStatus::Delayed]);

    node.advance(2 * HOUR).await.unwrap(); // The backoff has jitter.
    assert_eq!(run_during(&worker, failure_of(&job)).await.reason.as_deref(), Some("time"));
}

#[tokio::test]
async fn cancel_with_handler_that_ignores_interrupt_drops_its_future() {
    let node = start_node().await;
    let worker = Worker::new(node.client()).stop_timeout(Duration::ZERO).handle(async |_: Double, task: Task| {
        task.client().job::<u64>(task.id()).cancel().await?;
        pending().await
    });
    let job = node.client().submit(Double(0)).await.unwrap();
    drain(&node, &worker).await;
    assert_eq!(failure_of(&job).await.status, JobStatus::Canceled);
}

#[tokio::test]
async fn cancel_once_gives_handler_grace_period_of_job() {
    let node = start_node().await;
    let worker = Worker::new(node.client()).stop_timeout(Duration::ZERO).handle(async |_: Double, task: Task| {
        let job = task.client().job::<u64>(task.id());
        job.cancel().await?;
        let interrupt = task.interrupted().await;
        task.log("cleaning up");
        until_logged(&job).await;
        task.log("done");
        Err(interrupt.into())
    });
    let job = node.client().submit(Double(0)).grace(HOUR).await.unwrap();

    let failure = run_during(&worker, failure_of(&job)).await;

    assert_eq!(failure.status, JobStatus::Canceled);
    assert_eq!(log_of(&job).await, ["cleaning up", "done"]);
}

#[tokio::test]
async fn cancel_twice_skips_grace_period_of_job() {
    let node = start_node().await;
    let worker = Worker::new(node.client()).slots(1).stop_timeout(SHORT).handle(async |_: Double, task: Task| {
        let job = task.client().job::<u64>(task.id());
        job.cancel().await?;
        task.interrupted().await;
        job.cancel().await?;
        pending().await
    });
    node.client().submit(Double(0)).grace(HOUR).await.unwrap();

    drain(&node, &worker).await;

    assert_eq!(statuses(&node).await, [JobStatus::Canceled]);
}

#[tokio::test]
async fn shutdown_with_running_blocking_handler_requeues_job() {
    let node = start_node().await;
    let started = Arc::new(Notify::new());
    let notify = Arc::clone(&started);
    let worker = Worker::new(node.client()).grace_period(Duration::ZERO).stop_timeout(DEADLINE);
    let worker = worker.handle_blocking(move |_: Double, task| {
        notify.notify_one();
        Err(tokio::runtime::Handle::current().block_on(task.interrupted()).into())
    });

    node.client().submit(Double(0)).await.unwrap();
    worker.run_until(started.notified()).await.unwrap();

    assert_eq!(statuses(&node).await, [JobStatus::Queued]);
}

#[tokio::test]
async fn shutdown_fails_interrupted_at_most_once_job_but_not_one_that_snoozes() {
    let node = start_node().await;
    let worker = Worker::new(node.client()).grace_period(Duration::ZERO).stop_timeout(DEADLINE);
    let worker = worker.handle(async |Double(number), task: Task| {
        task.log("started");
        let interrupt = task.interrupted().await;
        Err(if number == 0 { interrupt.into() } else { Failure::snooze(HOUR) })
    });

    let interrupted = node.client().submit(Double(0)).at_most_once().await.unwrap();
    let snoozed = node.client().submit(Double(1)).at_most_once().await.unwrap();

    run_during(&worker, async { tokio::join!(until_logged(&interrupted), until_logged(&snoozed)) }).await;

    assert_eq!(statuses(&node).await, [JobStatus::Buried, JobStatus::Delayed]);
    assert_eq!(failure_of(&interrupted).await.reason.as_deref(), Some("lost_contact"));
}
