//! Signals a workflow by its unique key, so that an application need not store job IDs.

use std::marker::PhantomData;

use futures::future::BoxFuture;
use raftq_api::{
    JobId, JobState, MaybeKnown, SubmitOutcome, UniqueSignalRequest, UniqueSignalResponse, endpoints::SignalByKey,
};
use serde::Serialize;

use super::{JobHandle, NewJob, handle::random_signal_key, new_job::encoding_error};
use crate::{Client, ClientError, encoding::encode_exact, running_job::admit_submission};

/// A signal from [`Client::signal`]. Awaiting it returns the job that has received it.
#[must_use = "a signal is not sent until you await it"]
pub struct UniqueSignal {
    client: Client,
    request: Result<UniqueSignalRequest, ClientError>,
}

impl Client {
    /// Prepares a signal for the unfinished job with this [unique key](NewJob::unique). Without such a job, the call
    /// fails with the code `not_found`, unless you use [`UniqueSignal::or_submit`].
    pub fn signal(&self, unique: &str, name: &str, value: impl Serialize) -> UniqueSignal {
        let value = encode_exact(&value).map_err(|error| encoding_error("the signal's value", &error));
        let request = value.map(|value| UniqueSignalRequest {
            unique: unique.into(),
            name: name.into(),
            value: Some(value),
            key: Some(random_signal_key().into()),
            job: None,
        });
        UniqueSignal { client: self.clone(), request }
    }
}

impl UniqueSignal {
    /// Submits `job` under the unique key if no job has it, and signals that job in the same write.
    /// [`JobHandle::existed`] tells which has happened.
    pub fn or_submit(self, job: NewJob) -> Self {
        let Self { client, request } = self;
        let request =
            request.and_then(|request| Ok(UniqueSignalRequest { job: Some(client.encode_child(job)?), ..request }));
        Self { client, request }
    }

    /// Makes the signal safe to repeat: a job accepts only the first signal with this key.
    pub fn key(mut self, key: &str) -> Self {
        if let Ok(request) = &mut self.request {
            request.key = Some(key.into());
        }
        self
    }
}

impl IntoFuture for UniqueSignal {
    type Output = Result<JobHandle, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { client, request } = self;
        Box::pin(async move {
            admit_submission()?;
            let call = client.endpoint(SignalByKey).body(&request?);
            let response: UniqueSignalResponse = call.fetch().await?;
            let recipient_state = note_recipient(response.id, response.state);
            let outcome = if response.created { SubmitOutcome::Created } else { SubmitOutcome::Existing };
            Ok(JobHandle { client, id: response.id, outcome, recipient_state, output: PhantomData })
        })
    }
}

/// The only part of a signal's response that a handle needs.
#[derive(serde::Deserialize)]
pub(super) struct SignalRecipient {
    pub state: Option<MaybeKnown<JobState>>,
}

/// Returns the recipient's state, and warns if nothing is going to read the signal.
pub(super) fn note_recipient(job: JobId, state: Option<MaybeKnown<JobState>>) -> Option<JobState> {
    let state = state?.known()?;
    if state == JobState::Failed {
        tracing::warn!(job = job.0, "the signal's recipient has failed, and reads the signal only after a retry");
    }
    Some(state)
}
