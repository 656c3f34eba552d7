//! Writes down what the loops of a run are told, and reads their jobs at each member meanwhile. Afterwards
//! [`crate::judge`] says whether the cluster kept its promises.

use std::time::Duration;

use serde::Deserialize;

use super::{
    connections::{Connections, Manners},
    loop_client::{Keys, LoopClient, Receiver, SendOptions},
    stop::StopSignal,
    target::Target,
};
use crate::{
    api::ErrorBody,
    judge::{self, Ask, History, JobId, Outcome},
};

const PAUSE: Duration = Duration::from_millis(20);
/// Only the newest jobs change while they are read.
const NEWEST: usize = 8;
/// The history of a run may hold as many jobs as are submitted in this time.
const JOBS_OF_S: u64 = 100;

pub struct Witness {
    history: History,
    /// One job of so many is watched, so that there is memory for hours.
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

    /// Notes that a call has succeeded that began at this moment.
    pub fn note(&self, job: JobId, begun: u64, ask: Ask) {
        self.tell(job, begun, ask, Outcome::Done);
    }

    fn tell(&self, job: JobId, begun: u64, ask: Ask, outcome: Outcome) {
        if job.0.is_multiple_of(self.every) {
            self.history.told().job(job, (begun, self.now()), ask, Some(outcome));
        }
    }

    /// Reads at each member until the run ends.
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
    /// The promise that was broken, and what shows it.
    pub fn verdict(&self) -> Result<(), String> {
        judge::judge(&self.history.told())
    }
}

/// What an answer says about a job. Most refusals say nothing.
fn status(answer: Result<&[u8], &ErrorBody>) -> Option<Outcome> {
    match answer {
        Ok(body) => {
            let read: Read = serde_json::from_slice(body).ok()?;
            Outcome::of_status(&read.status)
        }
        Err(error) => (&*error.code == "not_found").then_some(Outcome::Is(None)),
    }
}
