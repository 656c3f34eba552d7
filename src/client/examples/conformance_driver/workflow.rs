//! The `workflow` handler, which follows a list of instructions.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use futures::{
    FutureExt,
    future::{BoxFuture, pending, select, select_all, try_join},
};
use raftq_client::{Failure, NewJob, StepError, StepErrorKind, StepFuture, StepOptions, Task};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{output::emit, requests::Job};

pub const POLL_INTERVAL: Duration = Duration::from_millis(10);
pub const EXIT_STATUS: i32 = 70;

#[derive(Default, Serialize, Deserialize)]
pub struct Workflow(Vec<Instruction>);

#[derive(Serialize, Deserialize)]
struct Instruction {
    #[serde(flatten)]
    action: Action,
    #[serde(default)]
    catch: bool,
    compensate: Option<String>,
    #[serde(default)]
    swallow: bool,
    note: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Action {
    Step(Box<Step>),
    Race {
        race: Vec<Step>,
    },
    Parallel {
        parallel: (Workflow, Workflow),
    },
    Try {
        r#try: Workflow,
        #[serde(default)]
        except: Workflow,
    },
    Branch {
        #[serde(flatten)]
        condition: Condition,
        #[serde(default)]
        then: Workflow,
        #[serde(default)]
        r#else: Workflow,
    },
    Submit {
        submit: Box<Job>,
    },
    Bug {
        bug: String,
    },
    Spawn {
        spawn: Workflow,
        until: PathBuf,
    },
    Emit {
        emit: String,
    },
    Pause {
        pause: PathBuf,
    },
    Log {
        log: String,
    },
    Inputs {
        inputs: bool,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Condition {
    File { r#if: PathBuf },
    Changed { changed: String },
    Version { version: u32 },
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Step {
    Run(Box<Run>),
    All { all: String, jobs: Vec<Job>, undo: Option<Box<Code>> },
    Sleep { sleep: String, ms: u64 },
    Wait { wait: String, signal: Option<String>, timeout_ms: Option<u64> },
}

#[derive(Default, Serialize, Deserialize)]
struct Run {
    #[serde(rename = "run")]
    name: String,
    timeout_ms: Option<u64>,
    retries: Option<u32>,
    undo: Option<Code>,
    #[serde(flatten)]
    code: Code,
}

/// What the code of a step or an undo does.
#[derive(Default, Serialize, Deserialize)]
struct Code {
    submit: Option<Job>,
    hold: Option<PathBuf>,
    fail: Option<String>,
    unless: Option<PathBuf>,
    reason: Option<String>,
    /// Has `result` and `data`, for which an `Option` would not distinguish null from an absent field.
    #[serde(flatten)]
    other_fields: Map<String, Value>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum RunResult {
    Json(Value),
    /// JSON has no object whose keys are pairs.
    Unencodable(BTreeMap<(u8, u8), u8>),
}

#[derive(Debug, thiserror::Error)]
#[error("the step failed")]
struct ScriptedError;

/// Emits an event unless the step's code finishes first.
struct InterruptionEvent(Option<Value>);

pub async fn run(workflow: Workflow, task: Task) -> Result<Value, Failure> {
    follow(workflow, &task).await
}

fn follow(Workflow(instructions): Workflow, task: &Task) -> BoxFuture<'_, Result<Value, Failure>> {
    Box::pin(async move {
        let mut results = Vec::new();
        for Instruction { action, catch, compensate, swallow, note } in instructions {
            let result = match action.execute(task).await.or_else(into_step_error) {
                Ok(Ok(result)) => result,
                Ok(Err(error)) if catch => {
                    emit_caught(task, &error)?;
                    describe(&error)
                }
                _ if swallow => Value::Null,
                Ok(Err(error)) => {
                    if let Some(name) = compensate {
                        emit_caught(task, &error)?;
                        Run { name, ..Run::default() }.execute(task).await?;
                    }
                    return Err(error.into());
                }
                Err(failure) => return Err(failure),
            };

            if let Some(label) = note {
                emit(
                    json!({ "event": "noted", "job": task.id(), "lease": task.lease(), "label": label, "value": result }),
                );
            }
            results.push(result);
        }
        Ok(results.into())
    })
}

/// Recovers the error of a step that has failed in a nested list.
fn into_step_error(failure: Failure) -> Result<Result<Value, StepError>, Failure> {
    failure.downcast_ref::<StepError>().cloned().map(Err).ok_or(failure)
}

impl Action {
    async fn execute(self, task: &Task) -> Result<Result<Value, StepError>, Failure> {
        Ok(match self {
            Self::Step(step) => step.execute(task).await,
            Self::Race { race } => {
                let names: Vec<String> = race.iter().map(|step| step.name().to_owned()).collect();
                // Like `select!`, for a list whose length is not fixed.
                let (outcome, winner, _losers) =
                    select_all(race.into_iter().map(|step| Box::pin(step.execute(task)))).await;
                outcome.map(|value| json!({ "winner": names[winner], "value": value }))
            }
            Self::Parallel { parallel: (first, second) } => {
                Ok(json!(try_join(follow(first, task), follow(second, task)).await?))
            }
            Self::Try { r#try, except } => {
                let outcome = follow(r#try, task).await.map(Ok).or_else(into_step_error)?;
                if let Err(error) = &outcome {
                    emit_caught(task, error)?;
                    follow(except, task).await?;
                }
                outcome
            }
            Self::Branch { condition, then, r#else } => {
                Ok(follow(if condition.holds(task) { then } else { r#else }, task).await?)
            }
            Self::Submit { submit } => {
                task.client().submit_job(*submit).await?;
                Ok(Value::Null)
            }
            Self::Bug { bug } => return Err(bug.into()),
            Self::Spawn { spawn, until } => {
                // A branch cannot outlive its scope, so the end of the pause abandons its steps.
                let branch = follow(spawn, task).then(|_| pending());
                select(branch, pin!(wait_for_file(&until, task))).await.factor_first().0?;
                Ok(Value::Null)
            }
            Self::Emit { emit } => {
                // The library has no streams. A replay treats a log line like an emitted value.
                task.log(&emit);
                Ok(Value::Null)
            }
            Self::Pause { pause } => {
                wait_for_file(&pause, task).await?;
                Ok(Value::Null)
            }
            Self::Log { log } => {
                task.log(&log);
                task.set_progress(log)?;
                Ok(Value::Null)
            }
            Self::Inputs { .. } => Ok(task.inputs().values::<Value>().await?.into()),
        })
    }
}

impl Condition {
    fn holds(self, task: &Task) -> bool {
        match self {
            Self::File { r#if } => r#if.exists(),
            Self::Changed { changed } => task.changed(&changed),
            Self::Version { version } => {
                std::env::var("CONFORMANCE_VERSION").ok().and_then(|own| own.parse().ok()).unwrap_or(0) >= version
            }
        }
    }
}

impl Step {
    fn name(&self) -> &str {
        match self {
            Self::Run(run) => &run.name,
            Self::All { all: name, .. } | Self::Sleep { sleep: name, .. } | Self::Wait { wait: name, .. } => name,
        }
    }

    async fn execute(self, task: &Task) -> Result<Value, StepError> {
        match self {
            Self::Run(run) => run.execute(task).await,
            Self::All { all, jobs, undo } => {
                let jobs: Vec<NewJob> = jobs.into_iter().map(NewJob::from).collect();
                with_undo(task.all(&all, jobs), task, &all, undo.map(|code| *code)).await.map(Value::from)
            }
            Self::Sleep { sleep, ms } => task.sleep(sleep, Duration::from_millis(ms)).await.map(Value::from),
            Self::Wait { wait, signal, timeout_ms } => {
                let mut wait = task.wait_for(wait);
                if let Some(signal) = signal {
                    wait = wait.signal(&signal);
                }
                if let Some(timeout_ms) = timeout_ms {
                    wait = wait.timeout(Duration::from_millis(timeout_ms));
                }
                wait.await
            }
        }
    }
}

impl Run {
    async fn execute(self, task: &Task) -> Result<Value, StepError> {
        let mut options = StepOptions::new();
        if let Some(timeout_ms) = self.timeout_ms {
            options = options.timeout(Duration::from_millis(timeout_ms));
        }
        if let Some(retries) = self.retries {
            options = options.retries(retries);
        }
        let code = async || {
            emit(json!({ "event": "step", "job": task.id(), "name": self.name, "lease": task.lease() }));
            self.code.run(&self.name, task).await
        };
        let step = task.step_with(&self.name, options, code);
        with_undo(step, task, &self.name, self.undo).await.map(|result| json!(result))
    }
}

impl Code {
    async fn run(&self, name: &str, task: &Task) -> Result<RunResult, Failure> {
        if let Some(job) = &self.submit {
            task.client().submit_job(job.clone()).await?;
        }
        if let Some(path) = &self.hold {
            let mut event =
                InterruptionEvent(Some(json!({ "event": "step_interrupted", "job": task.id(), "name": name })));
            wait_for_file(path, task).await?;
            event.0.take();
        }

        let is_fixed = self.unless.as_ref().is_some_and(|path| path.exists());
        let mut failure = match self.fail.as_deref().filter(|_| !is_fixed) {
            Some("exit") => std::process::exit(EXIT_STATUS),
            Some("oversized") => return Ok(RunResult::Json("x".repeat(3 << 20).into())),
            Some("unencodable") => return Ok(RunResult::Unencodable([((0, 0), 0)].into())),
            Some("permanent") => Failure::permanent(ScriptedError),
            Some(_) => ScriptedError.into(),
            None => {
                let result = self.other_fields.get("result").cloned();
                return Ok(RunResult::Json(result.unwrap_or_else(|| json!(task.lease()))));
            }
        };

        if let Some(reason) = &self.reason {
            failure = failure.with_reason(reason);
        }
        if let Some(data) = self.other_fields.get("data") {
            failure = failure.with_data(data);
        }
        Err(failure)
    }
}

impl Drop for InterruptionEvent {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(emit);
    }
}

fn with_undo<T, F>(step: StepFuture<T, F>, task: &Task, name: &str, undo: Option<Code>) -> StepFuture<T, F>
where
    T: Serialize + Send + 'static,
{
    let Some(code) = undo else { return step };
    let (task, name) = (task.clone(), name.to_owned());
    step.undo(async move |result| {
        emit(json!({ "event": "undo", "job": task.id(), "name": name, "lease": task.lease(), "result": result }));
        code.run(&format!("undo({name})"), &task).await.map(drop)
    })
}

async fn wait_for_file(path: &Path, task: &Task) -> Result<(), Failure> {
    while !path.exists() {
        task.check_interrupt()?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn emit_caught(task: &Task, error: &StepError) -> Result<(), Failure> {
    let class = match error.kind() {
        StepErrorKind::TimedOut => "timeout",
        _ => "failed",
    };
    emit(json!({
        "event": "caught",
        "class": class,
        "job": task.id(),
        "name": error.name(),
        "error": error.message(),
        "error_type": error.error_type(),
        "reason": error.reason(),
        "data": error.data::<Value>()?,
    }));
    Ok(())
}

fn describe(error: &StepError) -> Value {
    let children: Vec<_> = error.children().iter().map(|child| child.status).collect();
    json!({ "failed": error.name(), "timed_out": error.is_timeout(), "children": children })
}
