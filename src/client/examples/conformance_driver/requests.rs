//! Executes the suite's requests with the client's public API.

use std::time::Duration;

use raftq_client::{
    Batch, Client, ClientBuilder, ClientError, JobHandle, NewJob, Schedule,
    api::{Depends, JobId},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio_util::sync::CancellationToken;

use crate::{
    handlers,
    output::{DriverError, emit},
};

#[derive(Clone)]
pub struct Driver {
    pub builder: ClientBuilder,
    /// The suite expects a configuration error, such as a malformed token, as the response to a call.
    pub client: Result<Client, ClientError>,
    pub stop: CancellationToken,
    pub stopped: CancellationToken,
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Request {
    Ping,
    Submit { job: Job, key: Option<String>, token: Option<String> },
    SubmitBatch { jobs: Vec<Job>, atomic: bool, once: bool },
    Get { job: JobId },
    Wait { job: JobId, timeout_ms: u64 },
    Cancel { job: JobId },
    Signal { job: JobId, name: String, value: Value, key: Option<String> },
    SignalUnique { unique: String, name: String, value: Value, job: Option<Job> },
    Retry { job: JobId, from_step: Option<String> },
    GroupResults { group: String },
    Schedule { name: String, cron: String, job: Job },
    Work(WorkerSettings),
    Stop,
}

#[derive(Deserialize)]
pub struct WorkerSettings {
    queue: String,
    slots: u32,
    grace_ms: u64,
    pending_work_ms: Option<u64>,
    contact_ms: Option<u64>,
    exit_when_stuck_ms: Option<u64>,
    history_cache_mib: Option<usize>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    kind: String,
    queue: String,
    args: Value,
    retries: Option<u32>,
    delay_ms: Option<u64>,
    unique: Option<String>,
    meta: Option<Map<String, Value>>,
    depends: Vec<Depends>,
    rerun_on_loss: Option<bool>,
    timeout_s: Option<f64>,
    grace_s: Option<f64>,
    expire_ms: Option<u64>,
}

impl Driver {
    pub async fn execute(self, request: Request) -> Result<Value, DriverError> {
        match request {
            Request::Ping => {}
            Request::Submit { job, key, token } => {
                let client = token.map_or(self.client, |token| self.builder.token(token).build())?;
                let mut job = NewJob::from(job);
                if let Some(key) = key {
                    job = job.idempotency_key(&key);
                }
                return Ok(describe(&client.submit_job(job).await?));
            }
            Request::SubmitBatch { jobs, atomic, once } => {
                let batch: Batch = jobs.into_iter().map(NewJob::from).collect();
                let batch = if atomic { batch.atomic() } else { batch };
                let batch = if once { batch.once() } else { batch };
                let results = self.client?.submit_batch(batch).await?.into_iter().map(|result| match result {
                    Ok(job) => describe(&job),
                    Err(error) => json!({ "error": DriverError::from(error) }),
                });
                return Ok(json!({ "results": results.collect::<Vec<_>>() }));
            }
            Request::Get { job } => {
                return Ok(json!({ "status": self.client?.job::<Value>(job).info().await?.status }));
            }
            Request::Wait { job, timeout_ms } => {
                let result: Value = self.client?.job(job).wait_timeout(Duration::from_millis(timeout_ms)).await?;
                return Ok(json!({ "result": result }));
            }
            Request::Cancel { job } => self.client?.job::<Value>(job).cancel().await?,
            Request::Signal { job, name, value, key: Some(key) } => {
                self.client?.job::<Value>(job).send_signal_with_key(&name, value, &key).await?;
            }
            Request::Signal { job, name, value, key: None } => {
                self.client?.job::<Value>(job).send_signal(&name, value).await?;
            }
            Request::SignalUnique { unique, name, value, job } => {
                let mut signal = self.client?.signal(&unique, &name, value);
                if let Some(job) = job {
                    signal = signal.or_submit(job.into());
                }
                let job = signal.await?;
                return Ok(json!({ "job": job.id(), "created": !job.existed() }));
            }
            Request::Retry { job, from_step: Some(step) } => self.client?.job::<Value>(job).retry_from(&step).await?,
            Request::Retry { job, from_step: None } => self.client?.job::<Value>(job).accept_code().await?,
            Request::GroupResults { group } => {
                return Ok(json!({ "results": self.client?.group_results(&group).values::<Value>().await? }));
            }
            Request::Schedule { name, cron, job } => {
                self.client?.set_schedule(&name, Schedule::cron(&cron, job.into())).await?;
            }
            Request::Work(WorkerSettings {
                queue,
                slots,
                grace_ms,
                pending_work_ms,
                contact_ms,
                exit_when_stuck_ms,
                history_cache_mib,
            }) => {
                let grace_period = Duration::from_millis(grace_ms);
                let mut worker = handlers::worker(self.client?).queue(&queue).slots(slots).grace_period(grace_period);
                if let Some(ms) = pending_work_ms {
                    worker = worker.pending_work_timeout(Duration::from_millis(ms));
                }
                if let Some(ms) = contact_ms {
                    worker = worker.contact_timeout(Duration::from_millis(ms));
                }
                if let Some(ms) = exit_when_stuck_ms {
                    worker = worker.exit_when_stuck(Duration::from_millis(ms));
                }
                if let Some(mib) = history_cache_mib {
                    worker = worker.history_cache_bytes(mib << 20);
                }

                tokio::spawn(async move {
                    emit(match worker.run_until(self.stop.cancelled()).await {
                        Ok(()) => json!({ "event": "stopped" }),
                        Err(error) => json!({ "event": "stopped", "error": DriverError::from(error) }),
                    });
                    self.stopped.cancel();
                });
            }
            Request::Stop => self.stop.cancel(),
        }
        Ok(json!({}))
    }
}

impl From<Job> for NewJob {
    fn from(job: Job) -> Self {
        let mut new_job = NewJob::of_kind(&job.kind, &job.args).queue(&job.queue).customize(|spec| {
            spec.retries = job.retries;
            spec.delay_ms = job.delay_ms;
            spec.unique = job.unique.map(Into::into);
            spec.depends = job.depends;
        });

        if job.rerun_on_loss == Some(false) {
            new_job = new_job.at_most_once();
        }
        if let Some(seconds) = job.timeout_s {
            new_job = new_job.timeout(Duration::from_secs_f64(seconds));
        }
        if let Some(seconds) = job.grace_s {
            new_job = new_job.grace(Duration::from_secs_f64(seconds));
        }
        if let Some(ms) = job.expire_ms {
            new_job = new_job.expire(Duration::from_millis(ms));
        }
        job.meta.into_iter().flatten().fold(new_job, |new_job, (name, value)| new_job.meta(&name, value))
    }
}

fn describe(job: &JobHandle) -> Value {
    json!({ "job": job.id(), "existed": job.existed() })
}
