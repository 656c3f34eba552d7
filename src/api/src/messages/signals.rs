//! Signals for workflows, addressed by job ID or by unique key.

use std::sync::Arc;

#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    command::Command,
    ids::JobId,
    job::{self, JobState},
    refusal::Refusal,
    workflow::Signal,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::job_status::MaybeKnown;
#[cfg(test)]
use crate::openapi::schema;
use crate::{
    Spec,
    json::{decode::decode, raw::validate_optional_json},
};

/// A message for a job's step that waits for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Signal"))]
pub struct SignalRequest {
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Arc<str>,
    /// Any JSON value of at most 2 MiB. The default is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Box<RawValue>>,
    /// The job accepts only the first signal with this key, for as long as the job exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1, max = limits::NAME_BYTES_MAX)))]
    pub key: Option<Box<str>>,
    /// Delivers the signal only to this step of this job. Unless the step is waiting for the signal, the request is
    /// rejected with `conflict`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub step: Option<Arc<str>>,
    /// The op that `step` belongs to. The default is the current op.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub op: Option<u32>,
}

impl SignalRequest {
    /// Converts the request to the core's type.
    #[doc(hidden)]
    pub fn into_command(mut self, id: JobId) -> Result<Command, Refusal> {
        match (self.step.take(), self.op) {
            (Some(step), op) => Ok(Command::SignalStep { id, op, step, signal: self.into_signal()? }),
            (None, None) => Ok(Command::Signal { id, signal: self.into_signal()? }),
            (None, Some(_)) => Err(Refusal::invalid("op", "requires `step`")),
        }
    }

    fn into_signal(self) -> Result<Signal, Refusal> {
        let signal = Signal { name: self.name, value: validate_optional_json("value", self.value)?, key: self.key };
        signal.check().map(|()| signal)
    }
}

/// A signal for the unfinished job that has a unique key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "UniqueSignal"))]
pub struct UniqueSignalRequest {
    /// The job's unique key.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub unique: Arc<str>,
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Arc<str>,
    /// Any JSON value of at most 2 MiB. The default is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Box<RawValue>>,
    /// Each job accepts only the first signal with this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1, max = limits::NAME_BYTES_MAX)))]
    pub key: Option<Box<str>>,
    /// The job to submit under the unique key, if no unfinished job has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::Spec>"))]
    pub job: Option<Box<RawValue>>,
}

/// The job that received a signal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SignaledJob"))]
pub struct UniqueSignalResponse {
    pub id: JobId,
    /// Whether this request submitted the job.
    pub created: bool,
    /// False if the job had already received `key`.
    pub changed: bool,
    /// For a signal: the state of the job that has accepted it. A failed job reads no signal until it is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MaybeKnown<JobState>>,
    /// For a signal: the `after` parameter with which to read the reply from the job's stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream_after: Option<u64>,
}

impl UniqueSignalRequest {
    /// Converts the request to the core's type.
    #[doc(hidden)]
    pub fn into_command(self) -> Result<Command, Refusal> {
        let Self { unique, name, value, key, job } = self;
        raftq_types::limits::check_name("unique", &unique)?;
        let signal = SignalRequest { name, value, key, ..SignalRequest::default() }.into_signal()?;
        let job = job.map(|raw| decode_job(&raw, &unique)).transpose().map_err(|refusal| refusal.within("job"))?;
        Ok(Command::SignalByKey { unique, signal, job })
    }
}

fn decode_job(raw: &RawValue, unique: &Arc<str>) -> Result<Arc<job::Spec>, Refusal> {
    let mut spec = decode::<Spec>(raw.get().as_bytes())?;
    if spec.unique.get_or_insert_with(|| unique.clone()) != unique {
        return Err(Refusal::invalid("unique", "expected the signal's unique key, or none"));
    }

    let spec = spec.into_queue().map_err(Refusal::short)?;
    let field = match spec.on_conflict {
        Some(job::OnConflict::Replace | job::OnConflict::AddIfFailed) => "on_conflict",
        _ if spec.unique_until_start => "unique_until",
        _ => return Ok(Arc::new(spec)),
    };
    let message =
        "this policy would start a second job under the signal's key, without the first one's state; remove it";
    Err(Refusal::invalid(field, message))
}
