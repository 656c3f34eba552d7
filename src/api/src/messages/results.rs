//! The results of many jobs: those of a group, or those that a job depends on.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::job_status::JobStatus;
#[cfg(test)]
use crate::openapi::schema;
use crate::{JobId, JobState, MaybeKnown};

/// A part of a list of results.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ResultPage {
    pub results: Vec<ResultRecord>,
    /// The number of group members that are not listed because they were deleted, or are in the user's own batch but
    /// hidden from the token. Add up the numbers of all pages.
    pub deleted: u64,
    /// The `after` parameter for the next page, or null after the last page.
    pub next: Option<String>,
    /// Whether the list is that of a group that does not exist. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub unknown_group: bool,
    /// Whether the list is that of a batch without any members, not even hidden ones. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub empty_batch: bool,
}

/// The result or error of one job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "JobResult"))]
pub struct ResultRecord {
    pub id: JobId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Box<str>>,
    /// The group through which a job depends on this job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Null if the job was deleted, or the token cannot see it.
    pub status: Option<JobStatus>,
    /// Absent if `status` is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MaybeKnown<JobState>>,
    /// The result of the last op, if the job has succeeded. Absent if null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// The reason of the last attempt, if the job has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fail_reason: Option<Box<str>>,
    /// The job's `error_line`, if the job has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The same line as `error`, under the name that attempts and the children of steps use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The job's position in its array or table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<i64>,
    /// The job's row of a table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub params: Option<Box<RawValue>>,
}
