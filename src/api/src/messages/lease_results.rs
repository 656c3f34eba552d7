//! The response to lease calls.

use raftq_types::{applied::LeaseState, job::StopRequest, refusal::Refusal};
use serde::{Deserialize, Serialize};

use super::{
    claim::ClaimedJob,
    steps::StepPage,
    stops::{StopCause, cancel_name, stop_cause},
};
use crate::error::ErrorBody;

/// The results of lease calls.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LeasesAnswer {
    /// One result per item, in order.
    pub results: Vec<LeaseResult>,
    /// The jobs that the claim was granted, if the request had a claim.
    #[serde(default)]
    pub jobs: Vec<ClaimedJob>,
}

/// The result of one call.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LeaseResult {
    /// Whether the call was accepted. Otherwise, `error` has the cause.
    pub ok: bool,
    /// Whether the job must stop, and whether the worker can stop it gracefully.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("enum" = ["none", "term", "kill"])))]
    pub cancel: Option<Box<str>>,
    /// Why the job must stop: `canceled` or `timeout`, or after a record, `recall`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub stop: Option<StopCause>,
    /// The remaining lease duration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// Why the job was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorBody>,
    /// For a record with step outcomes: the first page of the steps that have changed after `since`. The results of the
    /// call's own `run` steps are omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<StepPage>,
    /// For a record with step outcomes: the job's `failures` after the call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
}

impl From<Result<LeaseState, Refusal>> for LeaseResult {
    fn from(result: Result<LeaseState, Refusal>) -> Self {
        match result {
            Ok(state) => {
                let stop = state.cancel.map(StopRequest::Canceled).or(state.timed_out.then_some(StopRequest::Timeout));
                Self {
                    ok: true,
                    cancel: Some(cancel_name(stop).into()),
                    stop: stop.map(stop_cause),
                    lease_ms: Some(state.lease_ms),
                    ..Self::default()
                }
            }
            Err(refusal) => Self { error: Some(refusal.into()), ..Self::default() },
        }
    }
}
