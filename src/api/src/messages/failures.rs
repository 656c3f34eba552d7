//! The response of `GET /v1/failures`.

#[cfg(test)]
use crate::openapi::schema;
use crate::{JobState, MaybeKnown};
#[cfg(test)]
use raftq_types::job::Status;
use serde::{Deserialize, Serialize};

#[cfg(test)]
const FAILURE_STATUSES: [Status; 3] = [Status::Suspended, Status::Error, Status::Delayed];

/// Failed jobs in groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Failures"))]
pub struct FailuresResponse {
    /// The groups that block the most jobs come first.
    pub groups: Vec<FailureGroupView>,
    /// Only some of the failed jobs up to this ID were examined. Null if the scan was complete. As `after` in a bulk
    /// request for a group, this value excludes those jobs.
    pub after: Option<String>,
    /// The number of groups beyond the first 50, which are not listed. Omitted if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted_groups: Option<u64>,
    /// True if there were too many dependencies to follow, so that `blocks` is a lower bound. Otherwise omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocks_capped: Option<bool>,
}

/// Jobs that failed in the same way. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FailureGroup"))]
pub struct FailureGroupView {
    pub count: u64,
    /// The number of jobs that wait for these jobs, directly or indirectly.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub blocks: u64,
    /// `failed` or `retrying`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<MaybeKnown<JobState>>,
    #[cfg_attr(test, schemars(extend("enum" = FAILURE_STATUSES.map(Status::name))))]
    pub status: String,
    pub fail_reason: String,
    pub exit_code: Option<i32>,
    /// For example, `ended by signal 9`. Present only if a signal terminated the jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<String>,
    /// Present only if a signal terminated the jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal_number: Option<i32>,
    /// The example's error line.
    pub error_line: Option<String>,
    /// At most 5 of their queues.
    pub queues: Vec<String>,
    /// The ID of the newest job that blocks other jobs, or else of the newest job.
    pub example: u64,
    pub first_at: u64,
    pub last_at: u64,
    /// Selects the group's jobs in a list request or a bulk request.
    pub select: FailureSelector,
    /// The text that the error lines share, with `#` for each part that varies. Omitted if all lines are equal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub common_text: Option<String>,
    /// The 3 most frequent variants of `common_text`. Omitted if all lines are equal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub variants: Vec<FailureVariant>,
}

/// The jobs of a failure group whose error lines agree in the part that varies least, such as a status code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FailureVariant {
    pub count: u64,
    /// The text that their error lines share, with `#` for each part that varies.
    pub text: String,
    /// A filter expression that narrows the group's `select` to these jobs.
    pub filter: String,
}

/// Selects the jobs of a failure group in `POST /v1/jobs/bulk` and `GET /v1/jobs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct FailureSelector {
    /// The state of the jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    pub status: String,
    pub filter: String,
    /// This field and the following fields repeat the parameters of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub words: Option<String>,
}
