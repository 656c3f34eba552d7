//! Records the responses that the load loops receive, while concurrently reading their jobs from each member.
//! [`raftq_checker`] then checks the history against the cluster's guarantees.

use std::time::Duration;

use raftq_api::{
    ErrorBody, JobRecord,
    endpoints::{Endpoint, ShowJob},
};
use raftq_checker::{self as checker, CallOutcome, History, JobId, Operation};
use raftq_types::error_code::ErrorCode;

use super::{
    connections::{ConnectionOptions, LoopConnections},
    loop_client::{Destination, KeyMode, LoopClient, SendOptions},
    stop::StopSignal,
    target::TargetCluster,
};

const READ_INTERVAL: Duration = Duration::from_millis(20);
/// How many recent jobs to read. Older jobs no longer change.
const RECENT_JOBS: usize = 8;
/// The history is limited to about as many jobs as are submitted in this many seconds.
const HISTORY_SPAN_S: u64 = 100;

pub struct HistoryRecorder {
    history: History,
    /// The sampling interval in job IDs, which bounds memory use in runs that last hours.
    every: u64,
}

impl HistoryRecorder {
    pub fn for_duration(length: Duration) -> Self {
        Self { history: History::default(), every: 1 + length.as_secs() / HISTORY_SPAN_S }
    }

    pub fn now(&self) -> u64 {
        self.history.now()
    }

    /// Records a successful call that started at `started_at`.
    pub fn record_success(&self, job: JobId, started_at: u64, operation: Operation) {
        self.record(job, started_at, operation, CallOutcome::Done);
    }

    fn record(&self, job: JobId, started_at: u64, operation: Operation, outcome: CallOutcome) {
        if job.0.is_multiple_of(self.every) {
            self.history.observations().record_job_call(job, (started_at, self.now()), operation, Some(outcome));
        }
    }

    /// Reads from every member until the run stops.
    pub async fn read(&self, target: &TargetCluster, stop: &StopSignal, response_timeout: Duration) {
        let options = |member| SendOptions {
            receiver: Destination::Member(member),
            keys: KeyMode::None,
            local: false,
            response_timeout,
        };
        let members = 0..target.members.len();
        let clients = members.map(|member| {
            LoopClient::new(target, options(member), LoopConnections::dedicated(1, ConnectionOptions::default()))
        });
        futures::future::join_all(clients.map(|client| self.read_from(client, stop))).await;
    }

    async fn read_from(&self, mut client: LoopClient<'_>, stop: &StopSignal) {
        for round in 0.. {
            tokio::time::sleep(READ_INTERVAL).await;
            if stop.is_set() {
                return;
            }
            let Some(job) = self.recent_job(round) else { continue };
            let started_at = self.now();
            let response = client.try_read(&ShowJob(job).path()).await;
            if let Some(outcome) = response.and_then(|response| status(response.as_deref())) {
                self.record(job, started_at, Operation::Read, outcome);
            }
        }
    }

    fn recent_job(&self, round: usize) -> Option<JobId> {
        self.history.observations().jobs.keys().rev().nth(round % RECENT_JOBS).copied()
    }

    /// # Errors
    /// Returns the violated guarantee and the evidence.
    pub fn check_history(&self) -> Result<(), String> {
        checker::check_guarantees(&self.history.observations())
    }
}

/// Extracts a job's status from a response. Errors other than `not_found` carry no information about the job.
fn status(response: Result<&[u8], &ErrorBody>) -> Option<CallOutcome> {
    match response {
        Ok(body) => {
            let job: JobRecord = serde_json::from_slice(body).ok()?;
            CallOutcome::from_status(job.status.name())
        }
        Err(error) => (error.code == ErrorCode::NotFound).then_some(CallOutcome::Is(None)),
    }
}
