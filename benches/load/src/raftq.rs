//! The workloads for raftq, written as application code: one shared client with default settings, and one call per job.
//!
//! The client merges concurrent calls into batches and sends each request with an idempotency key.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use raftq_client::{Client, Kind, Worker, api::endpoints::ShowStats};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, oneshot};

use crate::{
    LoadConfig, PAYLOAD_BYTES, Workload,
    closed_loop::{self, Operation, Summary},
};

#[derive(Clone, Serialize, Deserialize)]
struct Payload(String);

impl Kind for Payload {
    const NAME: &'static str = "load";
    type Output = ();
}

#[derive(Clone)]
struct Submitter {
    client: Client,
    payload: Payload,
    /// Receives a permit for each job that the worker handles. Absent if there is no worker.
    handled_jobs: Option<Arc<Semaphore>>,
}

impl Operation for Submitter {
    async fn perform(&mut self) -> Result<()> {
        self.client.submit(self.payload.clone()).await.context("cannot submit a job")?;
        if let Some(handled_jobs) = &self.handled_jobs {
            handled_jobs.acquire().await?.forget();
        }
        Ok(())
    }
}

/// Measures a cluster that has no other load. The jobs remain in the cluster.
pub async fn measure(config: &LoadConfig) -> Result<Summary> {
    let client = Client::builder().servers([&config.address]).build()?;
    let submitter = Submitter { client, payload: Payload("x".repeat(PAYLOAD_BYTES)), handled_jobs: None };
    match config.workload {
        Workload::Submit => closed_loop::run(config, vec![submitter; config.concurrency.into()]).await,
        Workload::Complete => measure_with_worker(config, submitter).await,
        Workload::Workers => bail!("cannot run independent workers with a shared client: use `raftq bench life`"),
    }
}

async fn measure_with_worker(config: &LoadConfig, mut submitter: Submitter) -> Result<Summary> {
    let client = submitter.client.clone();
    let handled_jobs = Arc::new(Semaphore::new(0));
    submitter.handled_jobs = Some(Arc::clone(&handled_jobs));
    // A slot is occupied until the job's outcome is replicated, so the loops cannot run ahead of the completions.
    let worker = Worker::new(client.clone()).slots(config.concurrency.into()).handle(move |_: Payload, _task| {
        handled_jobs.add_permits(1);
        std::future::ready(Ok(()))
    });

    let successes_before = count_successes(&client).await?;
    let (stop, stopped) = oneshot::channel::<()>();
    let load = async {
        let summary = closed_loop::run(config, vec![submitter; config.concurrency.into()]).await;
        drop(stop);
        summary
    };
    let work = async { worker.run_until(stopped).await.context("cannot run the worker") };
    let (summary, ()) = tokio::try_join!(load, work)?;

    let successes = count_successes(&client).await? - successes_before;
    let jobs = summary.measured_jobs;
    ensure!(successes >= jobs, "invalid measurement: the worker handled {jobs} jobs, but only {successes} succeeded");
    Ok(summary)
}

async fn count_successes(client: &Client) -> Result<usize> {
    let stats = client.endpoint(ShowStats).send().await.context("cannot read the statistics")?;
    Ok(usize::try_from(stats.totals.success)?)
}
