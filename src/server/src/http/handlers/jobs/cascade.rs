//! Reports the dependents that a cancellation cascades to.
//!
//! The list must be computed before the cancel, because the state forgets the dependents of a finished job. A retried
//! request can no longer compute the list, so the handler appends it to the IDs of a [`Command::Chunk`], which the state
//! machine stores with the response. The command ignores the appended IDs.

use std::collections::BTreeSet;

use raftq_raft::Consistency;
use raftq_types::{
    applied::JobBrief,
    command::{CancelHow, Command},
    ids::{Index, JobId},
    limits::JOBS_PER_REQUEST_MAX,
    refusal::Refusal,
};

use crate::{
    http::{error::ApiError, request::ApiRequest},
    views::jobs::dependents::canceled_with,
};

/// The dependents of the jobs that a command cancels.
#[derive(Default)]
pub struct Cascade {
    pub dependents: Vec<JobId>,
    /// Whether the list is stored with the response.
    pub is_stored: bool,
}

impl Cascade {
    /// Predicts the dependents. The list is empty unless the command is a cancel.
    pub async fn predict(call: &ApiRequest, command: &Command) -> Result<Self, ApiError> {
        let Command::Cancel { ids, how, .. } = command else { return Ok(Self::default()) };
        let dependents = read_dependents(call, ids.clone(), *how).await?;
        let is_stored = (1..=JOBS_PER_REQUEST_MAX).contains(&dependents.len());
        Ok(Self { dependents, is_stored })
    }

    /// Builds the chunk that applies `command` to `ids` and stores the dependents.
    pub fn chunk(&self, command: Command, mut ids: Vec<JobId>, versions: Vec<Index>, next: Option<JobId>) -> Command {
        if self.is_stored {
            ids.extend(&self.dependents);
        }
        Command::Chunk { command: Box::new(command), ids, versions, next }
    }

    /// Returns the dependents for the response to a chunk. The dependents of rejected jobs are omitted.
    pub async fn confirm(self, call: &ApiRequest, ids: &[JobId], results: &[Result<JobBrief, Refusal>]) -> Vec<JobId> {
        let mut dependents = match ids.get(results.len()..) {
            Some(stored @ [_, ..]) => stored.to_vec(),
            _ => self.dependents,
        };
        let rejected = ids.iter().zip(results).filter(|(_, result)| result.is_err()).map(|(id, _)| *id);
        let rejected: Vec<JobId> = rejected.collect();
        if !dependents.is_empty() && !rejected.is_empty() {
            // The cancel has been applied, so a failed read must not fail the request.
            let waiting = read_dependents(call, rejected, CancelHow::Kill).await.unwrap_or_default();
            let waiting: BTreeSet<JobId> = waiting.into_iter().collect();
            dependents.retain(|id| !waiting.contains(id));
        }
        dependents
    }
}

async fn read_dependents(call: &ApiRequest, ids: Vec<JobId>, how: CancelHow) -> Result<Vec<JobId>, ApiError> {
    // The leader's state already contains every acknowledged write, so a cancel needs no extra round trip.
    let view = if call.http.is_leader() {
        call.view_at(Consistency::Local, 0, call.context.deadline).await?
    } else {
        call.view().await?
    };
    let redaction = call.redaction();
    call.run_reader(view, move |view| Ok(canceled_with(view, &ids, how, &redaction))).await
}
