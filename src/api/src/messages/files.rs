//! The record of a keyed job's files.

use std::sync::Arc;

use raftq_types::job::TrackedFiles;
use serde::{Deserialize, Serialize};

use crate::JobId;

/// The files of a job with a revision, as its submitter has found them. The cluster does not read them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FileRecord {
    /// A job is replaced if it has a record with other inputs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<InputVersion>,
    /// The absolute paths of the files that the job writes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<Arc<str>>,
    /// A job that must be replaced, because one of its outputs is missing, or a job that it has submitted is outdated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete_job: Option<JobId>,
}

/// The files of the keyed jobs that a keyed job has submitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OwnedFiles {
    /// The inputs in their records.
    pub inputs: Vec<InputVersion>,
    /// The outputs of the jobs that have succeeded.
    pub outputs: Vec<Arc<str>>,
    /// The outputs of all jobs, and the files that receive their standard output and error.
    pub written: Vec<Arc<str>>,
}

/// One version of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InputVersion {
    /// The absolute path.
    pub path: Arc<str>,
    /// Any text that changes with the file's content.
    pub digest: Arc<str>,
}

impl From<&FileRecord> for TrackedFiles {
    fn from(record: &FileRecord) -> Self {
        let mut inputs: Vec<(Box<str>, Box<str>)> =
            record.inputs.iter().map(|input| ((*input.path).into(), (*input.digest).into())).collect();
        inputs.sort_unstable();

        let outputs = record.outputs.iter().map(|path| (**path).into()).collect();
        Self { inputs, outputs, incomplete_job: record.incomplete_job }
    }
}

impl From<&TrackedFiles> for FileRecord {
    fn from(files: &TrackedFiles) -> Self {
        let inputs = files.inputs.iter();
        Self {
            inputs: inputs
                .map(|(path, digest)| InputVersion { path: (**path).into(), digest: (**digest).into() })
                .collect(),
            outputs: files.outputs.iter().map(|path| (**path).into()).collect(),
            incomplete_job: None,
        }
    }
}
