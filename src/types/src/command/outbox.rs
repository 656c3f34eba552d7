//! Outboxes: database tables whose rows become submissions (docs/operations/relay.md).
//!
//! A relay works in rounds. The cluster keeps the rows of the latest round as *unconfirmed*, under a version. The relay
//! removes those rows from the table, reads the next rows, and sends them with that version. A round with any other
//! version changes nothing. An accepted round was therefore read after all earlier rows had left the table, even if
//! requests are delayed or repeated, or several relays run.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    command::BatchItem,
    ids::{Index, JobId, WallMs},
    refusal::Refusal,
};

/// The UUID of a row.
pub type RowId = u128;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutboxChange {
    Round(Round),
    Remove,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The version whose rows have left the table. `None` only creates the outbox if it is missing.
    pub version: Option<Index>,
    /// Oldest first.
    pub rows: Vec<OutboxRow>,
    /// Whether the table has further waiting rows.
    pub has_more: bool,
    /// The number of rejected rows in the table.
    pub rejected: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutboxRow {
    pub id: RowId,
    /// The digest of the spec's text.
    pub digest: u64,
    /// When the application inserted the row, on the cluster's clock.
    pub called_at: WallMs,
    /// The job that was running then. It has usually ended since, so it matters only to the unique key.
    pub sender: Option<JobId>,
    pub job: BatchItem,
}

/// The state of an outbox as of its latest round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbox {
    pub user: Arc<str>,
    pub version: Index,
    pub seen_at: WallMs,
    /// When the round's first row was inserted, if rows still wait in the table.
    pub backlog_since: Option<WallMs>,
    pub rejected: u64,
}

/// What became of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowReceipt {
    pub user: Arc<str>,
    pub digest: u64,
    pub outcome: Result<JobId, Refusal>,
}

/// The rows of a round with their outcomes.
pub type RowOutcomes = Vec<(RowId, Result<JobId, Refusal>)>;
