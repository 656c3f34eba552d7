//! How the Rust client's steps interact with futures, middleware and retries, on a `TestNode`.

use std::{
    collections::{HashMap, HashSet},
    future::pending,
    num::ParseIntError,
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::{self, Either, try_join_all};
use raftq_client::{Failure, JobHandle, JobStatus, Kind, NewJob, Next, StepError, Task, Worker, testing::TestNode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::to_raw_value};
use tokio::sync::Notify;

use crate::harness::rust_client::{Double, HOUR, doubler, drain, failure_of, log_of, run_during, start_node, statuses};

/// Its JSON lacks a required field.
#[derive(Serialize, Deserialize)]
struct Undecodable {
    #[serde(skip_serializing)]
    _secret: u8,
}

#[derive(Serialize, Deserialize)]
struct Flow;

impl Kind for Flow {
    const NAME: &'static str = "flow";
    type Output = Value;
}

/// The side effects of a workflow.
#[derive(Clone, Default)]
struct Effects(Arc<Mutex<Vec<String>>>);

struct Fixture {
    node: TestNode,
    worker: Worker,
    job: JobHandle<Value>,
    effects: Effects,
}

impl Effects {
    /// Returns how often the effect has happened.
    fn add(&self, name: &str) -> usize {
        let mut all = self.0.lock().expect("no holder has panicked");
        all.push(name.to_owned());
        all.iter().filter(|other| *other == name).count()
    }

    fn list(&self) -> Vec<String> {
        self.0.lock().expect("no holder has panicked").clone()
    }

    async fn step(&self, task: &Task, name: &str) -> Result<usize, StepError> {
        task.step(name, async || Ok(self.add(name))).await
    }
}

impl Fixture {
    /// Submits a job whose retry would not be due before the test's deadline.
    async fn start<F, R>(handler: F) -> Self
    where
        F: Fn(Task, Effects) -> R + Send + Sync + 'static,
        R: Future<Output = Result<Value, Failure>> + Send + 'static,
    {
        Self::with_backoff(HOUR, handler).await
    }

    async fn with_backoff<F, R>(backoff: Duration, handler: F) -> Self
    where
        F: Fn(Task, Effects) -> R + Send + Sync + 'static,
        R: Future<Output = Result<Value, Failure>> + Send + 'static,
    {
        let node = start_node().await;
        let effects = Effects::default();
        let shared = effects.clone();
        let worker = doubler(node.client()).slots(1).handle(move |Flow, task| handler(task, shared.clone()));
        let job = node.client().submit(Flow).retries(1).backoff(backoff, backoff).await.expect("the job is accepted");
        Self { node, worker, job, effects }
    }

    async fn run_until_suspended(&self) {
        drain(&self.node, &self.worker).await;
        assert_eq!(self.job.info().await.expect("the job exists").status, JobStatus::Blocked);
    }

    async fn skip_wait(&self) {
        self.run_until_suspended().await;
        self.node.advance(HOUR).await.expect("the clock advances");
    }

    async fn result(&self) -> Value {
        run_during(&self.worker, self.job.wait()).await.expect("the job succeeds")
    }

    async fn assert_fails_with(&self, hint: &str) {
        let error = run_during(&self.worker, failure_of(&self.job)).await.error.expect("a failure has an error");
        assert!(error.contains(hint), "{error}");
    }
}

async fn failing_step(task: &Task, name: &str, failure: impl FnOnce() -> Failure) -> Result<(), StepError> {
    task.step(name, async || Err(failure())).await
}

#[tokio::test]
async fn workflow_with_every_step_type_runs_code_once_on_one_slot() {
    let fixture = Fixture::start(async |task, effects| {
        effects.step(&task, "list").await?;
        let doubled = task.all("double", [3, 1, 2].map(Double)).await?;
        let none = task.all("none", Vec::<Double>::new()).await?;
        let typed = task.child("typed", task.client().submit(Double(4)).retries(1)).await?;
        let untyped = task.child("untyped", NewJob::of_kind("double", &5).queue("math")).await?;
        task.sleep("pause", HOUR).await?;
        let first: String = task.wait_for("vote").await?;
        let second = task.wait_for::<String>("again").signal("vote").timeout(HOUR).await;
        Ok(json!([doubled, none, typed, untyped, first, second.is_err_and(|error| error.is_timeout())]))
    })
    .await;

    for value in ["yes", "repeated"] {
        fixture.job.send_signal_with_key("vote", value, "key").await.unwrap();
    }
    fixture.skip_wait().await;
    fixture.skip_wait().await;

    assert_eq!(fixture.result().await, json!([[6, 2, 4], [], 8, 10, "yes", true]));
    assert_eq!(fixture.effects.list().len(), 1);
    assert_eq!(statuses(&fixture.node).await.len(), 5);
    assert_eq!(fixture.job.send_signal("vote", ()).await.unwrap_err().code(), Some("finished"));
}

#[tokio::test]
async fn select_over_waits_that_have_all_ended_keeps_first_winner() {
    let fixture = Fixture::start(async |task, effects| {
        let winner = tokio::select! {
            biased;
            _ = task.wait_for::<()>("late") => "late",
            _ = task.wait_for::<()>("early") => "early",
        };
        effects.add(winner);
        task.sleep("pause", HOUR).await?;
        Ok(json!(winner))
    })
    .await;

    fixture.run_until_suspended().await;
    for name in ["early", "late"] {
        fixture.job.send_signal(name, ()).await.unwrap();
    }

    fixture.skip_wait().await;
    assert_eq!(fixture.result().await, "early");
    assert_eq!(fixture.effects.list(), ["early", "early"]);
}

#[tokio::test]
async fn select_with_dropped_losers_suspends_and_does_not_restart_them() {
    let fixture = Fixture::start(async |task, effects| {
        let hang = async || {
            effects.add("hang");
            pending::<Result<(), _>>().await
        };
        let winner = tokio::select! {
            biased;
            _ = task.sleep("nap", HOUR) => "nap",
            _ = task.step("hang", hang) => "hang",
            _ = effects.step(&task, "first") => "first",
            _ = effects.step(&task, "second") => "second",
        };
        task.sleep("pause", HOUR).await?;
        Ok(json!(winner))
    })
    .await;

    fixture.skip_wait().await;
    assert_eq!(fixture.result().await, "first");
    assert_eq!(fixture.effects.list(), ["hang", "first", "second"]);
}

#[tokio::test]
async fn loser_that_is_kept_but_not_polled_neither_blocks_nor_causes_suspension() {
    let fixture = Fixture::start(async |task, effects| {
        let mut signal = task.wait_for::<u8>("go");
        let hang = pin!(task.step("hang", pending::<Result<(), _>>));
        let quick = pin!(effects.step(&task, "quick"));
        let _losers = future::select(future::select(hang, &mut signal), quick).await;
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
        let next = pin!(effects.step(&task, "next"));
        let has_won = matches!(future::select(&mut signal, next).await, Either::Right(_));
        Ok(json!([has_won, signal.await?]))
    })
    .await;

    fixture.run_until_suspended().await;
    assert_eq!(fixture.effects.list(), ["quick", "next"]);
    fixture.job.send_signal("go", 7).await.unwrap();
    assert_eq!(fixture.result().await, json!([true, 7]));
}

#[tokio::test]
async fn join_of_many_branches_records_all_code_before_suspending() {
    let mut fixture = Fixture::start(async |task, effects| {
        let task = &task;
        let effects = &effects;
        let branches = (0..200).map(|index| async move {
            tokio::task::consume_budget().await;
            effects.step(task, &format!("before-{index}")).await?;
            task.sleep(format!("pause-{index}"), HOUR).await?;
            effects.step(task, &format!("after-{index}")).await
        });
        Ok(json!(try_join_all(branches).await?.iter().sum::<usize>()))
    })
    .await;

    // The combinator hides whether its branches await anything else.
    fixture.worker = fixture.worker.pending_work_timeout(Duration::ZERO);
    fixture.skip_wait().await;
    assert_eq!(fixture.effects.list().len(), 200);

    assert_eq!(fixture.result().await, json!(200));
    assert_eq!(fixture.effects.list().len(), 400);
}

#[tokio::test]
async fn step_errors_use_retries_that_each_recorded_step_resets() {
    let fixture = Fixture::with_backoff(Duration::ZERO, async |task, effects| {
        for name in ["a", "b"] {
            task.step(name, async || if effects.add(name) == 1 { Err("flaky".into()) } else { Ok(()) }).await?;
        }
        let broken = failing_step(&task, "c", || panic!("try {}", effects.add("c"))).await.unwrap_err();
        let declined = failing_step(&task, "d", || Failure::permanent(effects.add("d").to_string())).await.unwrap_err();
        task.sleep("pause", Duration::ZERO).await?;
        Ok(json!([broken.name(), broken.message(), declined.message()]))
    })
    .await;
    assert_eq!(fixture.result().await, json!(["c", "the handler panicked: try 2", "1"]));
    assert_eq!(fixture.effects.list(), ["a", "a", "b", "b", "c", "c", "d"]);
}

#[tokio::test]
async fn step_error_with_retries_left_lets_concurrent_code_finish_but_starts_nothing() {
    let fixture = Fixture::with_backoff(Duration::ZERO, async |task, effects| {
        let failed = Notify::new();
        let flaky = task.step("flaky", async || {
            failed.notify_one();
            if effects.add("flaky") == 1 { Err("flaky".into()) } else { Ok(()) }
        });
        let slow = async {
            task.step("slow", async || {
                failed.notified().await;
                Ok(effects.add("slow"))
            })
            .await?;
            effects.step(&task, "next").await
        };
        let (slow, flaky) = futures::join!(slow, flaky);
        Ok(json!([slow?, flaky?, task.attempt()]))
    })
    .await;

    assert_eq!(fixture.result().await, json!([1, null, 2]));
    assert_eq!(fixture.effects.list(), ["flaky", "slow", "next", "flaky"]);
}

#[tokio::test]
async fn snooze_in_step_is_not_recorded() {
    let fixture = Fixture::start(async |task, effects| {
        let code =
            async || if effects.add("poll") == 1 { Err(Failure::snooze(Duration::ZERO)) } else { Ok(json!("ready")) };
        Ok(task.step("poll", code).await.unwrap_or_default())
    })
    .await;
    assert_eq!(fixture.result().await, "ready");
}

#[tokio::test]
async fn cancel_in_step_starts_no_further_step() {
    for swallows_interrupt in [false, true] {
        let fixture = Fixture::start(move |task, effects| async move {
            let code = async || {
                task.client().job::<()>(task.id()).cancel().await?;
                let reason = task.interrupted().await;
                if swallows_interrupt { Ok(()) } else { Err(reason.into()) }
            };
            let _ignored = task.step("work", code).await;
            Ok(json!(effects.step(&task, "cleanup").await?))
        })
        .await;

        assert_eq!(run_during(&fixture.worker, failure_of(&fixture.job)).await.status, JobStatus::Canceled);
        assert_eq!(fixture.effects.list().len(), 0);
    }
}

#[tokio::test]
async fn misuse_fails_job_permanently_even_if_handler_ignores_errors() {
    let hints = ["used twice", "inside another", "outside the handler", "cannot decode", "reserved", "1 to 200"];
    for (case, hint) in hints.into_iter().enumerate() {
        let fixture = Fixture::start(move |task, effects| async move {
            let spawned = task.clone();
            let shared = effects.clone();
            match case {
                0 => drop(tokio::join!(effects.step(&task, "a"), task.sleep("a", HOUR))),
                1 => drop(task.step("a", async || Ok(effects.step(&task, "b").await.is_ok())).await),
                2 => drop(tokio::spawn(async move { shared.step(&spawned, "a").await }).await),
                3 => drop(task.step("a", async || Ok(Undecodable { _secret: 1 })).await),
                4 => drop(effects.step(&task, "undo(a)").await),
                _ => drop(effects.step(&task, "").await),
            }
            Ok(json!(effects.step(&task, "after").await.is_ok()))
        })
        .await;
        fixture.assert_fails_with(hint).await;
        assert!(fixture.effects.list().is_empty(), "{hint}");
    }
}

#[tokio::test]
async fn step_with_unstorable_result_fails_without_retry_and_is_undone() {
    for hint in ["cannot encode", "exceed"] {
        let fixture = Fixture::start(move |task, effects| async move {
            let undo = move |has_result: bool| {
                effects.add(&format!("undo {has_result}"));
                future::ok(())
            };
            if hint == "exceed" {
                task.step("book", async || Ok("x".repeat(2 << 20))).undo(move |result| undo(result.is_some())).await?;
            } else {
                let code = async || Ok(HashMap::from([((1, 2), 3)]));
                task.step("book", code).undo(move |result| undo(result.is_some())).await?;
            }
            Ok(Value::Null)
        })
        .await;
        fixture.assert_fails_with(hint).await;
        assert_eq!(fixture.effects.list(), ["undo false"]);
    }
}

#[tokio::test]
async fn blocking_handler_that_panics_in_its_undo_run_undoes_typed_results_on_its_thread() {
    let node = start_node().await;
    let effects = Effects::default();
    let shared = effects.clone();
    let worker = doubler(node.client()).handle_blocking(move |Flow, task| {
        let effects = shared.clone();
        let child = task.child("double", Double(4)).undo(async move |doubled| {
            // This would panic in a task of the runtime.
            tokio::runtime::Handle::current().block_on(async { effects.add(&format!("undo {doubled:?}")) });
            Ok(())
        });
        task.block_on(child)??;
        panic!("a bug")
    });
    let job = node.client().submit(Flow).await.unwrap();
    let fixture = Fixture { node, worker, job, effects };

    fixture.assert_fails_with("a bug").await;
    assert_eq!(fixture.effects.list().len(), 0);

    fixture.job.cancel().await.unwrap();
    drain(&fixture.node, &fixture.worker).await;
    assert_eq!(fixture.job.info().await.unwrap().status, JobStatus::Canceled);
    assert_eq!(fixture.effects.list(), ["undo Some(8)"]);
}

#[tokio::test]
async fn middleware_after_failed_step_finds_original_error() {
    let node = start_node().await;
    let worker = Worker::new(node.client())
        .handle(async |Flow, task: Task| Ok(json!(task.step("parse", async || Ok("x".parse::<u8>()?)).await?)))
        .middleware(async |task: Task, next: Next| {
            let failure = next.run(task).await.unwrap_err();
            let found =
                [failure.downcast_ref::<StepError>().is_some(), failure.downcast_ref::<ParseIntError>().is_some()];
            Ok(to_raw_value(&found)?)
        });
    let job = node.client().submit(Flow).await.unwrap();

    assert_eq!(run_during(&worker, job.wait()).await.unwrap(), json!([true, true]));
}

#[tokio::test]
async fn suspension_waits_for_timer_but_not_for_interrupt_and_replay_repeats_no_log_line() {
    let fixture = Fixture::start(async |task, effects| {
        task.log("begin");
        let ask = async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            effects.step(&task, "ask").await
        };
        tokio::select! {
            reason = task.interrupted() => return Err(reason.into()),
            result = future::try_join(task.wait_for::<()>("answer"), ask) => result?,
        };
        task.log("end");
        Ok(Value::Null)
    })
    .await;

    fixture.run_until_suspended().await;
    assert_eq!(fixture.effects.list(), ["ask"]);
    fixture.job.send_signal("answer", ()).await.unwrap();
    assert_eq!(fixture.result().await, Value::Null);
    assert_eq!(log_of(&fixture.job).await, ["begin", "end"]);
}

#[tokio::test]
async fn child_with_hash_set_and_map_has_the_same_arguments_in_a_replay() {
    let fixture = Fixture::start(async |task, _| {
        let set: HashSet<u8> = (0..100).collect();
        let map: HashMap<u8, u8> = (0..100).map(|key| (key, key)).collect();
        let unserved = NewJob::of_kind("unserved", &(set, map)).delay(HOUR * 24);
        tokio::select! {
            result = task.child("a", unserved) => Ok(result?),
            result = task.sleep("deadline", HOUR) => Ok(json!(result.is_ok())),
        }
    })
    .await;

    fixture.skip_wait().await;
    assert_eq!(fixture.result().await, true);
}

#[tokio::test]
async fn blocking_handler_and_middleware_that_swallow_suspension_cannot_undo_it() {
    let node = start_node().await;
    let effects = Effects::default();
    let in_handler = effects.clone();
    let in_middleware = effects.clone();
    let worker = Worker::new(node.client()).handle_blocking(move |Flow, task| {
        task.block_on(in_handler.step(&task, "before"))??;
        let _ignored = task.block_on(task.sleep("pause", HOUR));
        Ok(json!(task.block_on(in_handler.step(&task, "after"))??))
    });

    let worker = worker.middleware(move |task, next: Next| {
        let effects = in_middleware.clone();
        async move {
            let result = next.run(task).await;
            effects.add(if result.as_ref().is_err_and(Failure::is_suspension) { "suspended" } else { "ended" });
            Ok(result.unwrap_or_default())
        }
    });

    let job = node.client().submit(Flow).await.unwrap();
    let fixture = Fixture { node, worker, job, effects };
    fixture.skip_wait().await;
    assert_eq!(fixture.result().await, 1);
    assert_eq!(fixture.effects.list(), ["before", "suspended", "after", "ended"]);
}
