//! Defines and manages schedules, which the cluster runs (docs/guides/schedules.md).

use std::time::Duration;

use raftq_api::{
    JobId, Missed, Overlap, RunAnswer, ScheduleRequest, WallMs,
    endpoints::{AddSchedule, ListSchedules, PauseSchedule, RemoveSchedule, ResumeSchedule, RunSchedule},
};
use serde::Deserialize;

use super::{JobHandle, NewJob, submit::basic_outcome};
use crate::{Client, ClientError, request::millis};

/// A job that the cluster submits repeatedly.
#[derive(Clone, Debug)]
#[must_use]
pub struct Schedule {
    request: ScheduleRequest,
    job: NewJob,
}

/// The state of a schedule.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct ScheduleInfo {
    pub name: String,
    pub cron: Option<String>,
    pub time_zone: Option<String>,
    pub every_ms: Option<u64>,
    pub paused: bool,
    /// The time of the next run, unless the schedule is paused or was just defined.
    pub next_at: Option<WallMs>,
    pub last_job: Option<JobId>,
}

#[derive(Deserialize)]
struct ScheduleList {
    schedules: Vec<ScheduleInfo>,
}

impl Schedule {
    /// Submits `job` at the times of a cron expression, such as `30 7 * * MON`.
    pub fn cron(expression: &str, job: NewJob) -> Self {
        Self { request: ScheduleRequest { cron: Some(expression.into()), ..ScheduleRequest::default() }, job }
    }

    /// Submits `job` at a fixed interval of at least one second.
    pub fn every(interval: Duration, job: NewJob) -> Self {
        Self { request: ScheduleRequest { every_ms: Some(millis(interval)), ..ScheduleRequest::default() }, job }
    }

    /// Sets the time zone of the cron expression, such as `Europe/Berlin`. The default is UTC.
    pub fn time_zone(mut self, name: &str) -> Self {
        self.request.time_zone = Some(name.into());
        self
    }

    /// Sets what happens to runs that were due during an outage.
    pub fn missed(mut self, missed: Missed) -> Self {
        self.request.missed = missed;
        self
    }

    /// Sets what happens if the previous run has not finished.
    pub fn overlap(mut self, overlap: Overlap) -> Self {
        self.request.overlap = overlap;
        self
    }
}

impl Client {
    /// Creates or replaces a schedule. Submit middleware does not apply, because the cluster submits the jobs.
    pub async fn set_schedule(&self, name: &str, schedule: Schedule) -> Result<(), ClientError> {
        if schedule.job.key().is_some() {
            let message = "cannot define the schedule: its job has an idempotency key; use a unique key instead";
            return Err(ClientError::Usage(message.into()));
        }
        let request = ScheduleRequest { spec: Some(Box::new(schedule.job.into_spec()?)), ..schedule.request };
        self.endpoint(AddSchedule(name.to_owned())).body(&request).execute().await
    }

    /// Lists the schedules.
    pub async fn schedules(&self) -> Result<Vec<ScheduleInfo>, ClientError> {
        Ok(self.endpoint(ListSchedules).fetch::<ScheduleList>().await?.schedules)
    }

    /// Submits a schedule's job now.
    pub async fn run_schedule(&self, name: &str) -> Result<JobHandle, ClientError> {
        let run: RunAnswer = self.endpoint(RunSchedule(name.to_owned())).fetch().await?;
        Ok(JobHandle { outcome: basic_outcome(run.existed), ..self.job(run.id) })
    }

    /// Stops a schedule from submitting jobs.
    pub async fn pause_schedule(&self, name: &str) -> Result<(), ClientError> {
        self.endpoint(PauseSchedule(name.to_owned())).execute().await
    }

    /// Resumes a schedule from the current time.
    pub async fn resume_schedule(&self, name: &str) -> Result<(), ClientError> {
        self.endpoint(ResumeSchedule(name.to_owned())).execute().await
    }

    /// Deletes a schedule, but not the jobs that the schedule submitted.
    pub async fn delete_schedule(&self, name: &str) -> Result<(), ClientError> {
        self.endpoint(RemoveSchedule(name.to_owned())).send_raw().await.map(drop)
    }
}
