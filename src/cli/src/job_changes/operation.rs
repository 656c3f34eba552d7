//! The changes that commands make to jobs, and the request for each change.

use std::collections::BTreeMap;

use raftq_api::{
    BulkDo, BulkRequest, CancelRequest, DeleteRequest, HoldRequest, JobId, JobRecord, JobStatus, RetryRequest,
    endpoints::{ArchiveJob, CancelJob, DeleteJob, EditJob, EditRequest, HoldJob, RetryJob, UnholdJob},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{context::CliContext, error::CliError, requests::job_json::JobJson};

/// A change to a job. It serializes as the `do` field of a bulk request.
#[derive(Serialize)]
#[serde(tag = "verb", rename_all = "lowercase")]
pub enum Operation {
    #[serde(rename = "retry")]
    AcceptCode(RetryRequest),
    Archive,
    Cancel(CancelRequest),
    Delete(DeleteRequest),
    Edit(EditRequest),
    /// A separate edit for each job, which the bulk route cannot express.
    #[serde(skip)]
    EditEach(BTreeMap<JobId, EditRequest>),
    Hold(HoldRequest),
    Retry,
    #[serde(rename = "retry")]
    RetryFrom(RetryRequest),
    Unhold,
}

/// The result of an operation for one job, from either the job's own route or the bulk route.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct OperationResult {
    pub job: Option<JobJson>,
    /// More of the job's fields, if its status did not suffice.
    #[serde(skip)]
    pub details: Option<JobRecord>,
    pub changed: Option<bool>,
    /// The other jobs that a cancel also ended.
    pub dependents: Vec<JobId>,
    /// The job as which a deleted job's workflow continues.
    pub latest_continuation: Option<JobId>,
}

impl Operation {
    /// Returns the request that applies the operation to the jobs that `select` describes.
    pub fn bulk_request(&self, select: Map<String, Value>) -> BulkRequest {
        let action = match self {
            Self::Edit(patch) => json!({ "verb": "edit", "set": patch }),
            _ => json!(self),
        };
        let Value::Object(action) = action else { unreachable!("a tagged enum serializes as an object") };
        BulkRequest { act: BulkDo::With(action), select, limit: None, after: None, dry_run: false, list_ids: false }
    }

    /// Applies the operation to one job.
    pub async fn send(&self, context: &CliContext, id: JobId) -> Result<OperationResult, CliError> {
        let call = match self {
            Self::Archive => context.request(ArchiveJob(id)).into_call(),
            Self::Cancel(request) => context.request(CancelJob(id)).body(request).into_call(),
            Self::Delete(request) => context.request(DeleteJob(id)).body(request).into_call(),
            Self::Edit(request) => context.request(EditJob(id)).body(request).into_call(),
            Self::EditEach(requests) => context.request(EditJob(id)).body(&requests[&id]).into_call(),
            Self::Hold(request) => context.request(HoldJob(id)).body(request).into_call(),
            Self::Retry => context.request(RetryJob(id)).into_call(),
            Self::RetryFrom(request) | Self::AcceptCode(request) => {
                context.request(RetryJob(id)).body(request).into_call()
            }
            Self::Unhold => context.request(UnholdJob(id)).into_call(),
        };
        context.send_json(call?).await
    }
}

impl OperationResult {
    /// Returns the job's status after the operation, if the node reported it.
    pub fn status(&self) -> Option<&JobStatus> {
        self.job.as_ref().map(|job| &job.status)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn bulk_request_puts_the_arguments_beside_the_verb() {
        let cancel = CancelRequest { kill: true, ..CancelRequest::default() };
        for (operation, expected) in [
            (Operation::Unhold, json!({ "verb": "unhold" })),
            (Operation::Hold(HoldRequest::default()), json!({ "verb": "hold" })),
            (Operation::Cancel(cancel), json!({ "verb": "cancel", "kill": true, "after_op": false })),
        ] {
            assert_eq!(json!(operation.bulk_request(Map::new()))["do"], expected);
        }
    }
}
