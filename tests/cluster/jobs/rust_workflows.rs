//! The Rust client's workflows on a `TestNode`.

use std::{
    future::{pending, ready},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::Context;
use raftq_client::{
    Batch, Client, Failure, GroupOutcome, JobHandle, JobState, JobStatus, Kind, NewJob, OnFailure, ResultError, Task,
    WaitError, Worker,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::harness::rust_client::{DEADLINE, start_node};

const SHORT: Duration = Duration::from_millis(100);
/// More than one page of results, and than one request of the waiter.
const MANY: u64 = 1001;

/// Whether the deployed code has renamed a step of [`Flow::RenamedUndo`].
static IS_RENAMED: AtomicBool = AtomicBool::new(false);

/// Fails in its first attempt if the number is 0.
#[derive(Serialize, Deserialize)]
struct Square(u64);

#[derive(Serialize, Deserialize)]
enum Flow {
    Order,
    Race,
    FailingChild,
    Cycle,
    InvalidChild,
    Sum,
    FanOut,
    TimerRace,
    ChangedRace,
    TryJoin,
    Channel,
    LongTimer,
    ExpiredTimer,
    RenamedUndo,
}

impl Kind for Square {
    const NAME: &'static str = "square";
    type Output = u64;
}

impl Kind for Flow {
    const NAME: &'static str = "flow";
    type Output = Value;
}

async fn run_flow(flow: Flow, task: Task) -> Result<Value, Failure> {
    Ok(match flow {
        Flow::Order => {
            let code = async || if task.attempt() == 1 { Err("flaky".into()) } else { Ok(task.attempt()) };
            let attempt = task.step("charge", code).await?;
            let (squares, ()) =
                tokio::try_join!(task.all("pack", [2, 3].map(Square)), task.sleep("pause", Duration::ZERO))?;
            let approval: String = task.wait_for("approval").await?;
            let silence = task.wait_for::<()>("silence").timeout(Duration::from_millis(1)).await;
            json!([attempt, squares, approval, silence.is_err_and(|error| error.is_timeout())])
        }
        Flow::Race => {
            let winner = tokio::select! {
                biased;
                _ = task.wait_for::<Value>("objection") => "signal",
                _ = task.step("hang", pending::<Result<(), _>>) => "hang",
                _ = task.step("quick", async || Ok(())) => "quick",
            };
            task.sleep("pause", Duration::from_millis(1)).await?;
            json!(winner)
        }
        Flow::TimerRace | Flow::ChangedRace => {
            // Only the first run is slow, so a replay that ran the step again would take the other branch.
            let card = task.step("card", async || if task.attempt() > 1 { Ok(()) } else { pending().await });
            let outcome = match flow {
                Flow::ChangedRace if task.attempt() > 1 => json!(card.await.is_ok()),
                _ => json!(tokio::time::timeout(SHORT, card).await.is_ok_and(|paid| paid.is_ok())),
            };

            task.step("invoice", async || Ok(())).await?;
            if task.attempt() == 1 {
                return Err(Failure::snooze(Duration::ZERO));
            }
            outcome
        }
        Flow::TryJoin => {
            let is_first = task.attempt() == 1;
            let failing = task.step("failing", async || if is_first { Err("broken".into()) } else { Ok(1) });
            let sibling = task.step("sibling", async || if is_first { pending().await } else { Ok(2) });
            json!(tokio::try_join!(failing, sibling)?)
        }
        Flow::Channel => {
            let (sender, receiver) = tokio::sync::oneshot::channel();
            let forward = async { task.wait_for::<u8>("number").await.map(|number| sender.send(number)) };
            json!(tokio::join!(forward, receiver).1?)
        }
        Flow::LongTimer => json!(tokio::time::timeout(5 * SHORT, task.wait_for::<()>("approval")).await.is_ok()),
        Flow::ExpiredTimer => {
            let is_paid = tokio::select! {
                biased;
                paid = task.step("card", async || Ok(())) => paid.is_ok(),
                () = ready(()), if task.attempt() > 1 => false,
            };
            task.step("invoice", async || Ok(())).await?;
            if task.attempt() == 1 {
                return Err("flaky".into());
            }
            json!(is_paid)
        }
        Flow::RenamedUndo => {
            for name in if IS_RENAMED.load(Ordering::SeqCst) { ["reserve", "pay"] } else { ["reserve", "charge"] } {
                task.step(name, async || Ok(())).undo(async |_| Ok(())).await?;
            }
            task.wait_for("approval").await?
        }
        Flow::FailingChild => json!(task.all("parts", [2, 0].map(Square)).await.context("cannot build")?),
        Flow::Cycle => task.child("loop", NewJob::new(&Square(1)).after(task.id())).await?,
        Flow::InvalidChild => task.child("bad", NewJob::new(&Square(1)).queue("a b")).await?,
        Flow::Sum => json!(task.inputs().values::<u64>().await?.iter().sum::<u64>()),
        Flow::FanOut => {
            let large = task.step("large", async || Ok("x".repeat(1 << 20))).await?;
            let squares = task.all("parts", (1..=MANY).map(Square)).await?;
            json!([large.len(), squares.into_iter().eq((1..=MANY).map(|number| number * number))])
        }
    })
}

async fn with_worker(
    client: &Client,
    slots: u32,
    test: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let worker = Worker::new(client.clone()).slots(slots).pending_work_timeout(SHORT);
    let worker = worker.handle(run_flow).handle(async |Square(number), task: Task| {
        if number == 0 && task.attempt() == 1 { Err("zero".into()) } else { Ok(number * number) }
    });
    let mut result = None;
    Box::pin(worker.run_until(async { result = Some(tokio::time::timeout(DEADLINE, test).await) })).await?;
    result.context("the worker stopped early")??
}

async fn error_of(job: &JobHandle) -> String {
    match job.wait().await {
        Err(WaitError::Failed(failure)) => failure.error.expect("an error"),
        other => panic!("expected a failed job, got {other:?}"),
    }
}

async fn wait_for_summary(client: &Client, job: &JobHandle, condition: fn(&Value) -> bool) -> anyhow::Result<Value> {
    loop {
        let summary = client.get(&format!("/v1/jobs/{}/steps/summary", job.id())).await?;
        if condition(&summary) {
            return Ok(summary);
        }
        tokio::time::sleep(SHORT).await;
    }
}

fn is_diverged(summary: &Value) -> bool {
    !summary["diverged"].is_null()
}

async fn check_rules(client: &Client) -> anyhow::Result<()> {
    for (flow, expected) in [(Flow::Order, json!([2, [4, 9], "yes", true])), (Flow::Race, json!("quick"))] {
        let job = client.submit(flow).retries(1).backoff(Duration::ZERO, Duration::ZERO).delay(DEADLINE * 1000).await?;
        job.send_signal("approval", "yes").await?;
        job.retry().await?;
        assert_eq!(job.wait().await?, expected);
    }

    let parent = client.submit(Flow::FailingChild).retries(3).await?;
    let error = error_of(&parent).await;
    assert!(error.contains("step 'parts' failed: 1 of 2 children failed"), "{error}");
    assert!(error.ends_with("zero"), "{error}");
    parent.retry().await?;
    assert_eq!(parent.wait().await?, json!([4, 0]));

    for flow in [Flow::Cycle, Flow::InvalidChild] {
        let error = error_of(&client.submit(flow).retries(3).await?).await;
        assert!(error.starts_with("cannot record step"), "{error}");
    }

    let first = client.submit(Square(2)).await?;
    client.submit(Square(3)).group("parts").await?;
    let sum = client.submit(Flow::Sum).after(first.id()).after_group_outcome("parts", GroupOutcome::ANY).await?;
    assert_eq!(sum.wait().await?, 13);
    let failed = client.submit_job(NewJob::new(&Square(0))).group("parts").on_failure(OnFailure::Error).await?;
    assert_eq!(error_of(&failed).await, "zero");
    let values = client.group_results("parts").values::<Option<u64>>().await;
    assert!(matches!(values, Err(ResultError::Failed(failure)) if failure.status == JobStatus::Error));
    Ok(())
}

/// Rust gives up steps by dropping them, which the conformance suite covers only for a plain race.
async fn check_dropped_steps(client: &Client) -> anyhow::Result<()> {
    assert_eq!(client.submit(Flow::TimerRace).await?.wait().await?, false);
    assert_eq!(client.submit(Flow::LongTimer).await?.wait().await?, false);
    for (flow, step) in [(Flow::ChangedRace, "invoice"), (Flow::ExpiredTimer, "card")] {
        let job = client.submit(flow).retries(1).backoff(Duration::ZERO, Duration::ZERO).await?;
        assert_eq!(wait_for_summary(client, &job, is_diverged).await?["diverged"]["steps"], json!([step]));
        job.cancel().await?;
    }

    let job = client.submit(Flow::TryJoin).unique("join").await?;
    assert!(error_of(&job).await.ends_with("broken"));
    assert_eq!(client.signal("join", "note", ()).await?.recipient_state(), Some(JobState::Failed));
    job.retry().await?;
    assert_eq!(job.wait().await?, json!([1, 2]), "the failure has not abandoned the sibling");

    client.submit(Flow::Channel).unique("channel").await?;
    assert_eq!(client.signal("channel", "number", 7).await?.wait().await?, 7);
    Ok(())
}

#[tokio::test]
async fn run_workflows_on_node_with_one_slot_follows_rules() -> anyhow::Result<()> {
    let node = start_node().await;
    let client = node.client();
    with_worker(&client, 1, Box::pin(check_rules(&client))).await?;
    with_worker(&client, 1, Box::pin(check_dropped_steps(&client))).await
}

#[tokio::test]
async fn cancel_after_accepted_rename_undoes_the_new_step_and_the_rest_after_a_rollback() -> anyhow::Result<()> {
    let node = start_node().await;
    let client = node.client();
    let test = async {
        let job = client.submit(Flow::RenamedUndo).await?;
        while job.info().await?.status != JobStatus::Blocked {
            tokio::time::sleep(SHORT).await;
        }
        IS_RENAMED.store(true, Ordering::SeqCst);
        job.send_signal("wake", ()).await?;
        wait_for_summary(&client, &job, is_diverged).await?;
        job.accept_code().await?;
        wait_for_summary(&client, &job, |summary| summary["pending_undos"] == 3).await?;

        job.cancel().await?;
        let summary = wait_for_summary(&client, &job, is_diverged).await?;
        assert_eq!([&summary["diverged"]["steps"], &summary["pending_undos"]], [&json!(["charge"]), &json!(2)]);
        assert!(summary["diverged"]["message"].to_string().contains("cancel --force"), "{summary}");

        IS_RENAMED.store(false, Ordering::SeqCst);
        assert!(job.wait().await.is_err());
        assert_eq!(job.info().await?.status, JobStatus::Canceled);
        Ok(())
    };
    with_worker(&client, 1, Box::pin(test)).await
}

#[tokio::test]
async fn read_more_results_than_fit_in_one_page_returns_all_in_order() -> anyhow::Result<()> {
    let node = start_node().await;
    let client = node.client();
    let test = async {
        assert_eq!(client.submit(Flow::FanOut).await?.wait().await?, json!([1 << 20, true]));
        let batch: Batch = (1..=MANY).map(|number| NewJob::new(&Square(number)).group("many")).collect();
        let jobs = client.submit_batch(batch).await?.into_iter().collect::<Result<Vec<_>, _>>()?;
        let expected: Vec<u64> = (1..=MANY).map(|number| number * number).collect();
        let waits: Vec<_> = jobs.iter().cloned().map(|job| tokio::spawn(async move { job.wait().await })).collect();
        for (wait, expected) in waits.into_iter().zip(&expected) {
            assert_eq!(wait.await??, *expected);
        }
        assert_eq!(client.group_results("many").values::<u64>().await?, expected);

        jobs[0].delete().await?;
        assert!(matches!(jobs[0].wait().await, Err(WaitError::Client(error)) if error.code() == Some("not_found")));
        Ok(())
    };
    with_worker(&client, 200, Box::pin(test)).await
}
