//! The request and response of `POST /v1/jobs/rerun`.

use raftq_types::ids::JobId;
#[cfg(test)]
use raftq_types::limits;
use serde::{Deserialize, Serialize};

use crate::ErrorBody;

/// Submits copies of several jobs in one log entry. Dependencies among the jobs also apply to the copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RerunJobs"))]
pub struct RerunJobsRequest {
    /// A job that is listed twice runs twice.
    #[cfg_attr(test, schemars(length(min = 1, max = limits::JOBS_PER_REQUEST_MAX)))]
    pub ids: Vec<JobId>,
    /// Only checks the jobs. The results then have no `id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
}

/// One result per requested ID, in the order of the request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RerunResults"))]
pub struct RerunJobsResponse {
    /// One result per requested ID, in order.
    pub results: Vec<RerunResult>,
}

/// The result for one job. A job that depends on a rejected job is also rejected.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RerunResult {
    /// The original job.
    pub of: JobId,
    pub ok: bool,
    /// The copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<JobId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorBody>,
}
