//! The kinds that every driver runs.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use raftq_client::{Client, Failure, Interrupt, Kind, Next, Task, Worker};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};

use crate::{
    output::emit,
    workflow::{self, EXIT_STATUS, POLL_INTERVAL, Workflow},
};

#[derive(Serialize, Deserialize)]
struct Echo(Value);

#[derive(Serialize, Deserialize)]
struct Fail {
    message: String,
    #[serde(default)]
    permanent: bool,
    cause: Option<String>,
    members: Option<Vec<String>>,
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct ChainedError {
    message: String,
    source: std::io::Error,
}

#[derive(Serialize, Deserialize)]
struct Crash(Value);

#[derive(Serialize, Deserialize)]
struct Exit(Value);

#[derive(Serialize, Deserialize)]
struct Snooze {
    delay_ms: u64,
    times: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct Hold {
    path: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Report {
    progress: Value,
    log: String,
    path: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Block {
    path: PathBuf,
}

macro_rules! kinds {
    ($($payload:ty => $name:literal),*) => {
        $(impl Kind for $payload {
            const NAME: &'static str = $name;
            type Output = Value;
        })*
    };
}

kinds!(Echo => "echo", Fail => "fail", Crash => "crash", Snooze => "snooze");
kinds!(Hold => "hold", Report => "report", Block => "block", Exit => "exit", Workflow => "workflow");

#[expect(clippy::exit, reason = "the `exit` handler simulates a crash of the process")]
pub fn worker(client: Client) -> Worker {
    Worker::new(client)
        .middleware(emit_events)
        .handle(async |Echo(args), _task| Ok(args))
        .handle(async |job: Fail, _task| Err(job.into_failure()))
        .handle(async |_: Crash, _task| panic!("the job asked for a crash"))
        .handle(async |_: Exit, _task| std::process::exit(EXIT_STATUS))
        .handle(async |job: Snooze, task: Task| match job.times {
            Some(times) if task.attempt() > times => Ok(Value::Null),
            _ => Err(Failure::snooze(Duration::from_millis(job.delay_ms))),
        })
        .handle(async |job: Hold, task| hold(&job.path, &task).await)
        .handle(async |job: Report, task: Task| {
            task.set_progress(job.progress)?;
            task.log(job.log);
            hold(&job.path, &task).await
        })
        .handle(workflow::run)
        // This deliberately blocks a thread of the runtime, which is harder on the worker than `handle_blocking`.
        .handle(async |job: Block, _task| {
            while !job.path.exists() {
                std::thread::sleep(POLL_INTERVAL);
            }
            Ok(Value::Null)
        })
}

impl Fail {
    fn into_failure(self) -> Failure {
        let message = self.message;
        match (self.cause, self.members) {
            (Some(cause), _) => ChainedError { message, source: std::io::Error::other(cause) }.into(),
            (None, Some(members)) => format!("{message}: {}", members.join("; ")).into(),
            (None, None) if self.permanent => Failure::permanent(message),
            (None, None) => message.into(),
        }
    }
}

async fn emit_events(task: Task, next: Next) -> Result<Box<RawValue>, Failure> {
    let job = task.id();
    let meta = Some(task.meta()).filter(|meta| !meta.is_empty());
    emit(json!({ "event": "started", "job": job, "attempt": task.attempt(), "lease": task.lease(), "meta": meta }));
    next.run(task).await.inspect(|_| emit(json!({ "event": "ended", "job": job })))
}

async fn hold(path: &Path, task: &Task) -> Result<Value, Failure> {
    while !path.exists() {
        if let Ok(interrupt) = tokio::time::timeout(POLL_INTERVAL, task.interrupted()).await {
            let cause = match interrupt {
                Interrupt::Canceled => "canceled",
                Interrupt::LeaseLost => "lost",
                Interrupt::TimedOut => "timeout",
                _ => "shutdown",
            };
            emit(json!({ "event": "interrupted", "job": task.id(), "cause": cause }));
            return Err(interrupt.into());
        }
    }
    Ok(Value::Null)
}
