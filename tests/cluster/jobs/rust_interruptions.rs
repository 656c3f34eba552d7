//! In the Rust client, work that a shutdown or a time limit has interrupted is not a success.

use std::time::Duration;

use raftq_client::{Failure, JobStatus, Task, Worker};
use tokio::runtime::Handle;

use crate::harness::rust_client::{DEADLINE, Double, HOUR, failure_of, run_during, start_node, until_logged};

const SHORT: Duration = Duration::from_millis(1);
const PARTIAL: u64 = 3;
const COMPLETE: u64 = 20;

/// The first attempt returns a partial result once it is interrupted.
async fn swallow_interrupt(task: &Task) -> Result<u64, Failure> {
    if task.attempt() > 1 {
        return Ok(COMPLETE);
    }
    task.log("started");
    task.interrupted().await;
    Ok(PARTIAL)
}

fn swallowing_workers(worker: Worker) -> [Worker; 3] {
    let worker = worker.grace_period(Duration::ZERO).stop_timeout(DEADLINE);
    [
        worker.clone().handle(async |_: Double, task: Task| swallow_interrupt(&task).await),
        worker.clone().handle_blocking(|_: Double, task| Handle::current().block_on(swallow_interrupt(&task))),
        worker.handle(async |_: Double, task: Task| Ok(task.step("send", || swallow_interrupt(&task)).await?)),
    ]
}

#[tokio::test]
async fn return_after_shutdown_requeues_job_without_using_retry() -> anyhow::Result<()> {
    let node = start_node().await;
    for worker in swallowing_workers(Worker::new(node.client())) {
        let job = node.client().submit(Double(0)).await?;

        run_during(&worker, until_logged(&job)).await;

        assert_eq!(job.info().await?.status, JobStatus::Queued);
        assert_eq!(run_during(&worker, job.wait()).await?, COMPLETE);
    }
    Ok(())
}

#[tokio::test]
async fn return_after_time_limit_fails_job() -> anyhow::Result<()> {
    let node = start_node().await;
    for worker in swallowing_workers(Worker::new(node.client())) {
        let job = node.client().submit(Double(0)).timeout(HOUR).grace(2 * HOUR).await?;

        let failure = run_during(&worker, async {
            until_logged(&job).await;
            node.advance(HOUR + SHORT).await.unwrap();
            failure_of(&job).await
        });

        assert!(failure.await.error.is_some_and(|error| error.contains("time limit")));
    }
    Ok(())
}

#[tokio::test]
async fn return_within_grace_period_of_shutdown_succeeds() -> anyhow::Result<()> {
    let node = start_node().await;
    let (shutdown, has_begun) = tokio::sync::watch::channel(false);
    let worker = Worker::new(node.client()).grace_period(HOUR).handle(move |_: Double, task: Task| {
        let mut has_begun = has_begun.clone();
        async move {
            task.log("started");
            has_begun.changed().await?;
            Ok(COMPLETE)
        }
    });
    let job = node.client().submit(Double(0)).await?;

    run_during(&worker, async {
        until_logged(&job).await;
        shutdown.send_replace(true);
    })
    .await;

    assert_eq!(job.wait_timeout(DEADLINE).await?, COMPLETE);
    Ok(())
}
