//! The messages of a relay, and of a caller that waits for its row ([`raftq_types::outbox`]).

use std::sync::Arc;

use raftq_types::{
    ids::{Index, JobId, WallMs},
    job::StartTime,
    outbox::{OutboxRow, RowId},
    refusal::Refusal,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::submit::decode_submission;
use crate::{error::ErrorBody, json::size};

/// The next rows of an outbox.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RelayRound"))]
pub struct RoundRequest {
    /// The version of a response whose rows had left the table before `rows` were read. Unless it is the outbox's
    /// current version, nothing is submitted.
    pub version: Option<Index>,
    /// Oldest first.
    pub rows: Vec<WaitingRow>,
    /// Whether the table has further waiting rows.
    pub has_more: bool,
    /// The number of rejected rows in the table.
    pub rejected: u64,
}

/// A row that waits in an outbox.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WaitingRow {
    /// A UUID.
    pub id: String,
    /// The spec as JSON text, so that no spec can make the request invalid.
    pub spec: String,
    /// The time since the row was inserted.
    pub age_ms: u64,
    /// The running job that has inserted the row.
    pub sender: Option<JobId>,
}

/// The latest round of an outbox.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RelayedRound"))]
pub struct RoundResponse {
    /// The `version` for the next request.
    pub version: Option<Index>,
    /// The UUIDs of the rows to delete.
    pub submitted: Vec<String>,
    /// The rows to mark as rejected.
    pub rejected: Vec<RejectedRow>,
}

/// A row whose spec the cluster has rejected.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RejectedRow {
    /// A UUID.
    pub id: String,
    pub error: ErrorBody,
}

/// What became of a row of an outbox. Both fields are absent until a relay has sent the row.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "OutboxRow"))]
pub struct RowView {
    /// The job that the row has created, or that had its unique key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobId>,
    /// Why the row was rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorBody>,
}

/// An outbox that was removed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RemovedOutbox {
    pub name: String,
}

/// Parses a UUID, with or without its hyphens.
pub fn parse_row_id(text: &str) -> Result<RowId, Refusal> {
    let digits = Some(text.replace('-', "")).filter(|digits| digits.len() == 32);
    let id = digits.and_then(|digits| RowId::from_str_radix(&digits, 16).ok());
    id.ok_or_else(|| Refusal::invalid("id", "expected a UUID"))
}

/// Formats a UUID without hyphens.
pub fn format_row_id(id: RowId) -> String {
    format!("{id:032x}")
}

impl WaitingRow {
    /// Decodes a row that has arrived at `now`. An invalid spec rejects only its own row.
    pub fn into_model(self, submitter: &str, now: WallMs) -> Result<OutboxRow, Refusal> {
        let called_at = WallMs(now.0.saturating_sub(self.age_ms));
        let job = || {
            size::check(self.spec.as_bytes())?;
            let mut submission = decode_submission(self.spec.as_bytes(), submitter)?;
            if !submission.lone {
                return Err(Refusal::invalid("jobs", "expected one spec; insert a row for each job"));
            }
            let environments = std::mem::take(&mut submission.environments);
            submission.write_environments(&environments)?;

            let mut spec = submission.jobs.remove(0)?;
            if let StartTime::Delay(delay_ms) = spec.when {
                spec.check()?;
                Arc::make_mut(&mut spec).when = StartTime::RunAt(WallMs(called_at.0 + delay_ms));
            }
            Ok(spec)
        };

        let job = job().map_err(Refusal::short);
        Ok(OutboxRow {
            id: parse_row_id(&self.id)?,
            digest: xxh3_64(self.spec.as_bytes()),
            called_at,
            sender: self.sender,
            job,
        })
    }
}
