//! The Rust client's typed API on a `TestNode`.

use std::{io::ErrorKind, net::TcpStream, time::Duration};

use raftq_client::{
    Batch, Client, Failure, GroupOutcome, JobFilter, JobHandle, JobState, JobStatus, Kind, NewJob, OnFailure,
    WaitError, Worker,
    api::{Depends, FinalStatuses, JobRef},
    testing::TestNode,
};
use serde::{Deserialize, Serialize};

use crate::harness::rust_client::{DEADLINE, HOUR, start_node};

#[derive(Serialize, Deserialize)]
enum Step {
    Succeed,
    Fail,
    Snooze,
}

impl Kind for Step {
    const NAME: &'static str = "step";
    const QUEUE: &'static str = "steps";
    type Output = ();
}

async fn final_status(job: &JobHandle<()>) -> JobStatus {
    match job.wait_timeout(DEADLINE).await {
        Ok(()) => JobStatus::Success,
        Err(WaitError::Failed(failure)) => failure.status,
        Err(error) => panic!("{error}"),
    }
}

async fn run_failure_scenarios(client: Client) -> anyhow::Result<Vec<JobStatus>> {
    let finished = client.submit(Step::Fail).group("album").on_failure(OnFailure::Error).await?;
    let after_group = client.submit(Step::Succeed).after_group_outcome("album", GroupOutcome::ANY).await?;
    let suspended = client.submit(Step::Fail).await?;
    let accept = FinalStatuses { error: true, ..FinalStatuses::default() };
    let on_error = Depends { on: JobRef::Id(suspended.id()), accept };
    let cleanup = client.submit(Step::Succeed).customize(|spec| spec.depends.push(on_error)).await?;
    let canceled = client.submit(Step::Succeed).delay(HOUR).await?;
    let after_canceled = client.submit(Step::Succeed).after(canceled.id()).await?;
    canceled.cancel().await?;
    let snoozed_once = client.submit(Step::Snooze).at_most_once().await?;

    let worker = Worker::new(client).handle(async |step, task| match step {
        Step::Snooze if task.attempt() == 1 => Err(Failure::snooze(Duration::ZERO)),
        Step::Succeed | Step::Snooze => Ok(()),
        Step::Fail => Err("broken".into()),
    });
    let mut statuses = Vec::new();
    let collect = async {
        for job in [finished, after_group, suspended, cleanup, after_canceled, snoozed_once] {
            statuses.push(final_status(&job).await);
        }
    };
    Box::pin(worker.run_until(collect)).await?;
    Ok(statuses)
}

#[tokio::test]
async fn fail_jobs_gives_dependents_matching_statuses() -> anyhow::Result<()> {
    use JobStatus::{Buried, Canceled, Error, Success};
    let node = start_node().await;
    assert_eq!(run_failure_scenarios(node.client()).await?, [Error, Success, Buried, Success, Canceled, Success]);
    Ok(())
}

#[tokio::test]
async fn list_and_count_across_pages_apply_the_filter() -> anyhow::Result<()> {
    let node = start_node().await;
    let client = node.client();
    let batch: Batch = (0..1001).map(|_| NewJob::new(&Step::Succeed).group("a&b")).collect();
    client.submit_batch(batch).await?;
    let last = client.submit(Step::Fail).delay(HOUR).meta("user", 7).await?;

    let all = JobFilter::new().queue(Step::QUEUE);
    let delayed = all.clone().status(JobStatus::Delayed).status(JobStatus::Buried);
    for (filter, expected) in [
        (all.clone(), 1002),
        (all.clone().limit(1001), 1001),
        (all.clone().limit(0), 0),
        (all.clone().group("a&b"), 1001),
        (all.clone().expression(r#"kind = "other""#), 0),
        (delayed, 1),
        (all.clone().state(JobState::Scheduled).state(JobState::Failed), 1),
    ] {
        let found = (client.list_jobs(filter.clone()).await?.len(), client.count_jobs(filter.clone()).await?);
        assert_eq!(found, (expected, expected), "{filter:?}");
    }
    let newest = client.list_jobs(all.clone().newest_first().limit(1)).await?;
    assert_eq!(format!("{newest:?}"), format!("{:?}", [last.info().await?]));
    assert_eq!(newest[0].state, Some(JobState::Scheduled));
    assert!(newest[0].title.is_some());

    last.delete().await?;
    assert_eq!(client.count_jobs(all.clone()).await?, 1001);
    assert_eq!(client.list_jobs(all.expression("=")).await.expect_err("no expression").code(), Some("invalid"));
    Ok(())
}

#[test]
fn test_node_outlives_starting_thread_and_stops_on_drop() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let node = std::thread::scope(|scope| scope.spawn(|| runtime.block_on(start_node())).join().unwrap());
    assert_eq!(runtime.block_on(node.client().count_jobs(JobFilter::new()))?, 0);

    let mut connection = TcpStream::connect(node.address().trim_start_matches("http://"))?;
    drop(node);

    connection.set_read_timeout(Some(DEADLINE))?;
    let end = std::io::Read::read(&mut connection, &mut [0]).map_err(|error| error.kind());
    assert!(matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset)), "{end:?}");
    Ok(())
}

#[tokio::test]
async fn start_test_node_with_unusable_binary_explains_the_failure() {
    for (binary, hint) in [("/nonexistent/raftq", "set RAFTQ_BIN"), ("false", "it exited")] {
        let error = TestNode::start_binary(binary).await.err().expect("no node");
        assert!(error.to_string().contains(hint), "{error}");
    }
}

#[tokio::test]
async fn hold_is_lifted_only_by_unhold() -> anyhow::Result<()> {
    let node = start_node().await;
    let job = node.client().submit(Step::Succeed).await?;

    job.hold().await?;
    assert!(job.wait().await.unwrap_err().to_string().contains("(on hold)"));
    assert!(job.retry().await.unwrap_err().to_string().contains("raftq unhold"));
    job.unhold().await?;
    assert_eq!(job.info().await?.state, Some(JobState::Waiting));

    job.cancel().await?;
    assert!(job.rerun().await?.id() > job.id());
    Ok(())
}

#[tokio::test]
async fn wait_behind_failed_job_ends_and_names_that_job() -> anyhow::Result<()> {
    let node = start_node().await;
    let client = node.client();
    client.start_batch("album").await?;
    assert!(client.submit(Step::Succeed).after_group("album").await.is_err());
    let member = client.submit(Step::Fail).group("album").after_group("album").await?;
    let callback = client.submit(Step::Succeed).after_group_outcome("album", &[GroupOutcome::Success]).await?;

    let worker = Worker::new(client).handle(async |_: Step, _| Err("broken".into()));
    let mut error = String::new();
    Box::pin(worker.run_until(async { error = callback.wait_timeout(DEADLINE).await.unwrap_err().to_string() }))
        .await?;

    assert!(error.ends_with(&format!("waits for job {}, which has failed", member.id())), "{error}");
    Ok(())
}
