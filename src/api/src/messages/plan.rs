//! The comparison of a table with a group's jobs.

use std::sync::Arc;

use raftq_types::spec::derived_key::is_digest;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::files::{FileRecord, OwnedFiles};
use crate::{Depends, JobId};

/// Rows of a table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlanRequest {
    #[cfg_attr(test, schemars(length(max = raftq_types::limits::JOBS_PER_REQUEST_MAX)))]
    pub rows: Vec<RowVersion>,
    /// What the rows are. The default is `table`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<KeyKind>,
    /// The groups that will gain a member or a new batch before these rows are submitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed_groups: Vec<Arc<str>>,
    /// The groups that will lose members. For these, `listed` includes the jobs of the runs that a backfill repeats.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pruned_groups: Vec<Arc<str>>,
    /// Requests the `files` of these dependencies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files_of: Vec<Depends>,
    /// Lets each list in `files` end once it has all of these paths. By default, the lists are complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sought_files: Vec<Arc<str>>,
    /// Requests a page of `listed`, after this ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub list_after: Option<JobId>,
    /// Requests the `dependents` of these jobs. For a `pipeline`, a dependency on a group does not count.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependents_of: Vec<JobId>,
    /// The submitting directory. A row never finds the job of another directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<Arc<str>>,
}

/// One version of a row.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RowVersion {
    /// The row's identity among the user's rows in the group. Without a revision, this is a job's unique key.
    pub key: Arc<str>,
    /// Any text that changes with what the row runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Whether `key` is a job's unique key even if the row has a revision.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unique_key: bool,
    /// Whether the row's job must be replaced because of its files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
    /// The row's dependencies. A job with other inputs is replaced, unless the row has neither dependencies nor a
    /// revision.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends: Vec<Depends>,
    /// The name by which other rows depend on this row. In a pipeline, it is the row's identity instead of `key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Box<str>>,
    /// The row's groups. Its identity belongs to the first, which by default is the group in the path.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Arc<str>>,
    /// The row's tenant. Each tenant has its own job for a derived key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Arc<str>>,
}

/// What submitting the rows with `once` would do.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlanResponse {
    /// One entry per row, in order.
    pub rows: Vec<RowPlan>,
    /// The number of jobs in the user's current batch.
    pub members: u64,
    /// How many of those jobs were deleted.
    pub deleted: u64,
    /// Whether a user has ended that batch.
    pub reset: bool,
    /// Whether that batch belongs to the run of a schedule that sends the request. Omitted if false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_run: Option<bool>,
    /// Always true. The CLI of 0.16.0 sends `keys` and `directory` only if it is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records_keys: Option<bool>,
    /// The directory to which the keyed work of that batch belongs. Only for a request that has nothing but a `kind`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<Arc<str>>,
    /// The directory of the running job that sends such a request. Empty if that job has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_directory: Option<Arc<str>>,
    /// The members of that batch that are of the requested `kind`, without their descendants.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listed: Vec<ExistingJob>,
    /// The `list_after` of the next page. Omitted after the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<JobId>,
    /// The user's live jobs that can read a result of the jobs in `dependents_of`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<ExistingJob>,
    /// For each entry of `files_of`, the files that its jobs write, and those of all jobs on which they depend.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<Vec<Arc<str>>>,
    /// Always true. The CLI of 0.16.0 sends `files` only if it is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records_files: Option<bool>,
}

/// What submitting one row would do.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RowPlan {
    pub action: RowAction,
    /// The unique key with which to submit the row.
    pub unique: Arc<str>,
    /// The row's current job, or null for a new row.
    pub id: Option<JobId>,
    /// The index of that job.
    pub index: Option<i64>,
    /// Whether that job has finished.
    pub finished: bool,
    /// Whether that job is in the user's current batch.
    pub member: bool,
    /// Whether that job would be replaced if one of its inputs got a new job.
    pub repeatable: bool,
    /// Whether that job is a finished member that needs nothing from a submission. Omitted if false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settled: Option<bool>,
    /// Why that job would be replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<ReplaceReason>,
    /// That job, if it is running, its row has changed, or other jobs might leave with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Box<ExistingJob>>,
    /// The groups that still count that job, although the row no longer names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_groups: Vec<Arc<str>>,
    /// Whether that job has succeeded. Omitted if false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succeeded: Option<bool>,
    /// That job's record of its files, if it has one and is the user's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Box<FileRecord>>,
    /// The files of the keyed jobs that that job has submitted, unless it would be replaced anyway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owned_files: Option<Box<OwnedFiles>>,
}

/// A job that a submission may replace or remove.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ExistingJob {
    pub id: JobId,
    pub unique: Option<Arc<str>>,
    /// The job's `as`.
    pub name: Option<Box<str>>,
    pub index: Option<i64>,
    pub groups: Vec<Arc<str>>,
    pub running: bool,
    /// How many of the jobs that this job has submitted would leave with it, up to 100,000.
    pub owned: u64,
    /// How many of those jobs are running.
    pub owned_running: u64,
    /// Whether the job has failed or was canceled.
    pub unsuccessful: bool,
    /// The job's key.
    pub key: Option<Box<str>>,
    /// The running job that has submitted this job with its key.
    pub sender: Option<JobId>,
    /// Whether the job depends on one of its own groups.
    pub awaits_own_group: bool,
    /// Whether the job belongs to a run that the sender repeats.
    pub of_earlier_run: bool,
    /// The job's parameters, if its row has changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub params: Option<Box<RawValue>>,
    /// A digest of the environment that the user's own job has inherited, if its row has changed.
    pub environment: Option<String>,
}

/// What a key identifies. Each kind has its own keys, so that pruning one leaves the others alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[non_exhaustive]
pub enum KeyKind {
    #[default]
    Table,
    Pipeline,
    Job,
}

impl KeyKind {
    /// Returns how the unique keys of this kind begin.
    #[doc(hidden)]
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Table => "row-",
            Self::Pipeline => "step-",
            Self::Job => "job-",
        }
    }

    /// Returns the kind of a member of a batch. A row without `--key` also belongs to a table.
    #[doc(hidden)]
    pub fn of_member(unique: Option<&str>, has_params: bool) -> Option<Self> {
        let digest = |kind: &Self| unique?.strip_prefix(kind.prefix());
        let named = [Self::Pipeline, Self::Job].into_iter().find(|kind| digest(kind).is_some_and(is_digest));
        named.or(has_params.then_some(Self::Table))
    }
}

/// Whether the row has another revision, has other inputs, has left a group, or has a job that did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[non_exhaustive]
pub enum ReplaceReason {
    Revision,
    Inputs,
    Groups,
    Unsuccessful,
}

/// Whether a row keeps its job, retries its failed job, gets its first job, or gets another job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum RowAction {
    Keep,
    Retry,
    #[default]
    Add,
    Replace,
}
