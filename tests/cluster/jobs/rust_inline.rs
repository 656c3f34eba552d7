//! The Rust client's inline test mode, which either agrees with a node or names `TestNode`.

use std::{fmt::Display, time::Duration};

use raftq_client::{
    Batch, Client, ClientError, Failure, JobHandle, JobStatus, Kind, NewJob, Next, Task, Worker, testing::TestCluster,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::harness::rust_client::{Double, HOUR, doubler, drain, start_node};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Act {
    Describe,
    Submit,
    Fail,
    FailPermanently,
    Panic,
    Snooze,
    FailAsLost,
    IgnoreStep,
    IgnoreSignal,
    ReturnLarge,
}

impl Kind for Act {
    const NAME: &'static str = "act";
    type Output = Value;
}

async fn act(act: Act, task: Task) -> Result<Value, Failure> {
    Ok(match act {
        Act::Describe => {
            json!([
                task.id(),
                task.queue(),
                task.attempt(),
                task.failures(),
                task.retries(),
                task.tenant(),
                task.meta()
            ])
        }
        Act::Submit => json!(task.client().submit(Double(4)).await?.existed()),
        Act::Fail => json!("x".parse::<u8>()?),
        Act::FailPermanently => return Err(Failure::permanent("no\nfunds").with_reason("declined")),
        Act::Panic => panic!("bug"),
        Act::Snooze => return Err(Failure::snooze(Duration::ZERO)),
        Act::FailAsLost => return Err(Failure::from("gone").with_reason("lost_contact")),
        Act::IgnoreStep => json!(task.step("a", async || Ok(())).await.is_ok()),
        Act::IgnoreSignal => json!(task.client().signal("key", "go", ()).await.is_ok()),
        Act::ReturnLarge => json!("x".repeat(1 << 20)),
    })
}

fn worker(client: Client) -> Worker {
    doubler(client).handle(act).middleware(async |task: Task, next: Next| {
        task.log("started");
        next.run(task).await
    })
}

async fn submit_plain_jobs(client: &Client) -> Vec<Result<JobHandle, ClientError>> {
    let batch = Batch::new()
        .job(NewJob::new(&Act::Describe))
        .job(NewJob::new(&Act::Describe).retries(2).tenant("acme").meta("user", 7).group("g").name("n").at_most_once())
        .job(NewJob::new(&Act::Fail))
        .job(NewJob::new(&Act::FailPermanently).retries(3))
        .job(NewJob::new(&Act::Panic))
        .job(NewJob::of_kind(Act::NAME, &"unknown").retries(3))
        .job(NewJob::new(&Act::Submit))
        .job(NewJob::new(&Act::Describe).queue("a b"));
    client.submit_batch(batch).await.expect("the batch is accepted")
}

async fn outcomes(client: &Client, jobs: Vec<Result<JobHandle, ClientError>>) -> Vec<String> {
    let mut outcomes = Vec::new();
    let nested = client.job(raftq_client::api::JobId(jobs.len() as u64));
    for job in jobs.into_iter().chain([Ok(nested)]) {
        outcomes.push(match job {
            Ok(job) => format!("{:?}", job.wait().await),
            Err(error) => format!("{:?}", error.code()),
        });
    }
    outcomes
}

#[track_caller]
fn assert_names_test_node<T>(result: Result<T, impl Display>, feature: &str) {
    let error = result.err().unwrap_or_else(|| panic!("{feature} is accepted")).to_string();
    assert!(error.contains(feature) && error.contains("TestNode"), "{error}");
}

#[tokio::test]
async fn drain_plain_jobs_gives_same_outcomes_as_node() -> anyhow::Result<()> {
    let node = start_node().await;
    let real_jobs = submit_plain_jobs(&node.client()).await;
    drain(&node, &worker(node.client())).await;

    let cluster = TestCluster::new();
    let inline_jobs = submit_plain_jobs(&cluster.client()).await;
    cluster.drain(&worker(cluster.client())).await?;

    assert_eq!(outcomes(&cluster.client(), inline_jobs).await, outcomes(&node.client(), real_jobs).await);
    Ok(())
}

#[tokio::test]
async fn drain_leaves_jobs_of_other_workers_queued() -> anyhow::Result<()> {
    let cluster = TestCluster::new();
    cluster.client().submit(Double(1)).await?;
    cluster.client().submit(Double(2)).queue("other").await?;

    cluster.drain(&doubler(cluster.client())).await?;

    let jobs: Vec<_> = cluster.jobs::<Double>().into_iter().map(|job| (job.args, job.status)).collect();
    assert_eq!(jobs, [(Double(1), JobStatus::Success), (Double(2), JobStatus::Queued)]);
    Ok(())
}

#[tokio::test]
async fn submit_atomic_batch_with_invalid_job_records_nothing() {
    let cluster = TestCluster::new();
    let batch = Batch::new().job(NewJob::new(&Double(1))).job(NewJob::new(&Double(2)).queue("a b")).atomic();

    assert_eq!(cluster.client().submit_batch(batch).await.unwrap_err().code(), Some("invalid"));
    assert!(cluster.jobs::<Double>().is_empty());
}

#[tokio::test]
async fn submit_with_option_that_needs_node_is_rejected() {
    let cluster = TestCluster::new();
    let job = || cluster.client().submit(Double(1));

    assert_names_test_node(job().delay(HOUR).await, "`delay_ms`");
    assert_names_test_node(job().unique("key").await, "`unique`");
    assert_names_test_node(job().group("g").after_group("g").await, "`depends`");
    assert_names_test_node(job().limit("smtp", 1).await, "`limits`");
    assert_names_test_node(job().timeout(HOUR).await, "`timeout_s`");
    assert_names_test_node(job().expire(HOUR).await, "`expire_ms`");
    assert_names_test_node(job().idempotency_key("key").await, "idempotency keys");
    assert!(cluster.jobs::<Double>().is_empty());
}

#[tokio::test]
async fn call_that_needs_node_is_rejected() -> anyhow::Result<()> {
    let cluster = TestCluster::new();
    let job = cluster.client().submit(Double(1)).await?;

    assert_names_test_node(job.wait().await, "waiting for job 1");
    assert_names_test_node(job.send_signal("go", ()).await, "this call");
    assert_names_test_node(job.cancel().await, "this call");
    assert_names_test_node(doubler(cluster.client()).run().await, "a worker");
    Ok(())
}

#[tokio::test]
async fn drain_job_that_needs_node_fails_and_gives_job_no_outcome() -> anyhow::Result<()> {
    for (act, feature) in [
        (Act::Fail, "the retry after the error 'invalid digit"),
        (Act::Snooze, "snoozing"),
        (Act::IgnoreStep, "steps"),
        (Act::IgnoreSignal, "this call"),
        (Act::ReturnLarge, "a result"),
        (Act::FailAsLost, "`lost_contact`"),
    ] {
        let cluster = TestCluster::new();
        let job = cluster.client().submit(act).retries(u32::from(matches!(act, Act::Fail))).await?;

        assert_names_test_node(cluster.drain(&worker(cluster.client())).await, feature);
        assert_names_test_node(job.wait().await, feature);
    }
    Ok(())
}

#[tokio::test]
async fn drain_with_worker_of_another_cluster_is_rejected() {
    let result = TestCluster::new().drain(&doubler(TestCluster::new().client())).await;
    assert!(result.unwrap_err().to_string().contains("another cluster"));
}
