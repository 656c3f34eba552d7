//! The `workflow` handler, which follows a list of instructions.

use std::{path::PathBuf, time::Duration};

use raftq_client::{Failure, NewJob, StepError, Task};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{output::emit, requests::Job};

#[derive(Serialize, Deserialize)]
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
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Action {
    Run(Run),
    All { all: String, jobs: Vec<Job> },
    Sleep { sleep: String, ms: u64 },
    Wait { wait: String, signal: Option<String>, timeout_ms: Option<u64> },
    Inputs { inputs: bool },
}

#[derive(Default, Serialize, Deserialize)]
struct Run {
    #[serde(rename = "run")]
    name: String,
    fail: Option<String>,
    unless: Option<PathBuf>,
    /// An `Option` would not distinguish a null `result` from an absent one.
    #[serde(flatten)]
    other_fields: Map<String, Value>,
}

pub async fn follow(Workflow(instructions): Workflow, task: Task) -> Result<Value, Failure> {
    let mut results = Vec::new();
    for Instruction { action, catch, compensate, swallow } in instructions {
        results.push(match action.execute(&task).await {
            Ok(Ok(result)) => result,
            Ok(Err(error)) if catch => describe(&error),
            _ if swallow => Value::Null,
            Ok(Err(error)) => {
                if let Some(name) = compensate {
                    Run { name, ..Run::default() }.execute(&task).await?;
                }
                return Err(error.into());
            }
            Err(failure) => return Err(failure),
        });
    }
    Ok(results.into())
}

impl Action {
    async fn execute(self, task: &Task) -> Result<Result<Value, StepError>, Failure> {
        Ok(match self {
            Self::Run(run) => run.execute(task).await,
            Self::All { all, jobs } => {
                let jobs: Vec<NewJob> = jobs.into_iter().map(NewJob::from).collect();
                task.all(all, jobs).await.map(Value::from)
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
            Self::Inputs { .. } => Ok(task.inputs().values::<Value>().await?.into()),
        })
    }
}

impl Run {
    async fn execute(self, task: &Task) -> Result<Value, StepError> {
        task.step(&self.name, || std::future::ready(self.run_code(task))).await
    }

    fn run_code(&self, task: &Task) -> Result<Value, Failure> {
        emit(json!({ "event": "step", "job": task.id(), "name": self.name, "lease": task.lease() }));
        let is_fixed = self.unless.as_ref().is_some_and(|path| path.exists());
        match self.fail.as_deref().filter(|_| !is_fixed) {
            Some("permanent") => Err(Failure::permanent("the step failed")),
            Some(_) => Err("the step failed".into()),
            None => Ok(self.other_fields.get("result").cloned().unwrap_or_else(|| json!(task.lease()))),
        }
    }
}

fn describe(error: &StepError) -> Value {
    let children: Vec<_> = error.children().iter().map(|child| child.status).collect();
    json!({ "failed": error.name(), "timed_out": error.is_timeout(), "children": children })
}
