//! What the tests of the Rust client share.

use std::{fmt::Debug, time::Duration};

use raftq_client::{Client, JobFailure, JobFilter, JobHandle, JobStatus, Kind, WaitError, Worker, testing::TestNode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};

use super::BINARY;

pub const HOUR: Duration = Duration::from_secs(3600);
pub const DEADLINE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Double(pub u64);

impl Kind for Double {
    const NAME: &'static str = "double";
    const QUEUE: &'static str = "math";
    type Output = u64;
}

pub async fn start_node() -> TestNode {
    TestNode::start_binary(BINARY).await.expect("a node")
}

pub fn doubler(client: Client) -> Worker {
    Worker::new(client).handle(async |Double(number), _task| Ok(2 * number))
}

/// Runs a copy of `worker` until `test` has completed, and then shuts it down.
pub async fn run_during<T>(worker: &Worker, test: impl Future<Output = T>) -> T {
    let mut output = None;
    let shutdown = async { output = timeout(DEADLINE, Box::pin(test)).await.ok() };
    Box::pin(worker.clone().run_until(shutdown)).await.expect("the worker runs");
    output.expect("the test completes in time")
}

/// Runs a copy of `worker` until no job is running or ready.
pub async fn drain(node: &TestNode, worker: &Worker) {
    run_during(worker, node.wait_until_idle()).await.expect("the node becomes idle");
}

/// Returns the statuses of the [`Double`] jobs, oldest first.
pub async fn statuses(node: &TestNode) -> Vec<JobStatus> {
    let jobs = node.client().list_jobs(JobFilter::new().queue(Double::QUEUE)).await.expect("a list");
    jobs.iter().map(|job| job.status).collect()
}

pub async fn failure_of<T: DeserializeOwned + Debug>(job: &JobHandle<T>) -> JobFailure {
    match job.wait_timeout(DEADLINE).await {
        Err(WaitError::Failed(failure)) => failure,
        other => panic!("expected a failed job, got {other:?}"),
    }
}

/// Returns the lines that the job's handler has logged.
pub async fn log_of<T>(job: &JobHandle<T>) -> Vec<String> {
    let log = job.log().await.expect("a log");
    log.iter().filter(|line| &*line.kind == "message").map(|line| line.text.to_string()).collect()
}

pub async fn until_logged<T>(job: &JobHandle<T>) {
    let poll = async {
        while log_of(job).await.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(DEADLINE, poll).await.expect("a log line");
}
