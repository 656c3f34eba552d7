//! The requests with which the cluster asks a worker to stop or return jobs.

use raftq_types::{
    ids::{JobId, LeaseId},
    job::{CancelSignal, StopRequest},
};
use serde::{Deserialize, Serialize};

/// Why a worker must stop a job: `canceled`, `timeout`, or `recall` for a prefetched job that has not begun. Ignore
/// other values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StopCause {
    Canceled,
    Timeout,
    Recall,
    /// A cause that a newer version added.
    #[serde(other)]
    Unknown,
}

/// The open stop requests for a worker's leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StopList"))]
pub struct StopListResponse {
    /// Identifies this list. The empty list has version 0.
    pub version: u64,
    pub stops: Vec<StopView>,
}

/// A request to stop or return one job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Stop"))]
pub struct StopView {
    pub job: JobId,
    pub lease: LeaseId,
    /// `canceled`, `timeout`, or `recall` for a prefetched job that has not begun. Ignore other values.
    #[cfg_attr(test, schemars(with = "String"))]
    pub stop: StopCause,
    /// How forcefully to stop the job.
    #[cfg_attr(test, schemars(extend("enum" = ["none", "term", "kill"])))]
    pub cancel: Box<str>,
}

impl StopView {
    pub fn new(job: JobId, lease: LeaseId, request: StopRequest) -> Self {
        Self { job, lease, stop: stop_cause(request), cancel: cancel_name(Some(request)).into() }
    }
}

pub(super) fn stop_cause(request: StopRequest) -> StopCause {
    match request {
        StopRequest::Canceled(_) => StopCause::Canceled,
        StopRequest::Timeout => StopCause::Timeout,
        StopRequest::Recall => StopCause::Recall,
    }
}

/// Released workers know only this field, so it also reports a timeout.
pub(super) fn cancel_name(request: Option<StopRequest>) -> &'static str {
    match request {
        None | Some(StopRequest::Recall) => "none",
        Some(StopRequest::Canceled(CancelSignal::Term) | StopRequest::Timeout) => "term",
        Some(StopRequest::Canceled(CancelSignal::Kill)) => "kill",
    }
}
