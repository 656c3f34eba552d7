//! Records the responses that the load loops receive, while concurrently reading their jobs from each member.
//! [`raftq_common::checker`] then checks the history against the cluster's guarantees.

use std::time::Duration;

use raftq_api::ErrorBody;
use raftq_common::checker::{self, Ask, History, JobId, Outcome};
use serde::Deserialize;

use super::{
    connections::{Connections, Manners},
    loop_client::{Keys, LoopClient, Receiver, SendOptions},
    stop::StopSignal,
    target::Target,
};

const PAUSE: Duration = Duration::from_millis(20);
/// How many recent jobs to read. Older jobs no longer change.
const NEWEST: usize = 8;
/// The history is limited to about as many jobs as are submitted in this many seconds.
const JOBS_OF_S: u64 = 100;

pub struct Witness {
    history: History,
    /// The sampling interval in job IDs, which bounds memory use in runs that last hours.
    every: u64,
}

#[derive(Deserialize)]
struct Read {
    status: Box<str>,
}

impl Witness {
    pub fn of_run(length: Duration) -> Self {
        Self { history: History::default(), every: 1 + length.as_secs() / JOBS_OF_S }
    }

    pub fn now(&self) -> u64 {
        self.history.now()
    }

    /// Records a successful call that started at `begun`.
    pub fn note(&self, job: JobId, begun: u64, ask: Ask) {
        self.tell(job, begun, ask, Outcome::Done);
    }

    fn tell(&self, job: JobId, begun: u64, ask: Ask, outcome: Outcome) {
        if job.0.is_multiple_of(self.every) {
            self.history.told().job(job, (begun, self.now()), ask, Some(outcome));
        }
    }

    /// Reads from every member until the run stops.
    pub async fn read(&self, target: &Target, stop: &StopSignal, answer_timeout: Duration) {
        let options =
            |member| SendOptions { receiver: Receiver::Member(member), keys: Keys::None, local: false, answer_timeout };
        let members = 0..target.members.len();
        let clients =
            members.map(|member| LoopClient::new(target, options(member), Connections::own(1, Manners::default())));
        futures::future::join_all(clients.map(|client| self.read_through(client, stop))).await;
    }

    async fn read_through(&self, mut client: LoopClient<'_>, stop: &StopSignal) {
        for round in 0.. {
            tokio::time::sleep(PAUSE).await;
            if stop.is_set() {
                return;
            }
            let Some(job) = self.newest(round) else { continue };
            let begun = self.now();
            let answer = client.try_read(&format!("/v1/jobs/{job}")).await;
            if let Some(outcome) = answer.and_then(|answer| status(answer.as_deref())) {
                self.tell(job, begun, Ask::Read, outcome);
            }
        }
    }

    fn newest(&self, round: usize) -> Option<JobId> {
        self.history.told().jobs.keys().rev().nth(round % NEWEST).copied()
    }

    /// # Errors
    /// Returns the violated guarantee and the evidence.
    pub fn verdict(&self) -> Result<(), String> {
        checker::judge(&self.history.told())
    }
}

/// Extracts a job's status from a response. Errors other than `not_found` carry no information about the job.
fn status(answer: Result<&[u8], &ErrorBody>) -> Option<Outcome> {
    match answer {
        Ok(body) => {
            let read: Read = serde_json::from_slice(body).ok()?;
            Outcome::of_status(&read.status)
        }
        Err(error) => (&*error.code == "not_found").then_some(Outcome::Is(None)),
    }
}
