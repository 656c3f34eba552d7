//! Continues a request whose entry ran out of budget (docs/internals/design-decisions.md, One budget per entry).
//!
//! The state machine marks unprocessed work with [`StateCause::BudgetSpent`], and the leader proposes the request
//! again. With an idempotency key, the state machine resumes from the stored partial response, so a client's retry
//! after a failover does not repeat completed work. Without a key, the leader proposes only the remainder.

use std::collections::BTreeMap;

use crate::{
    applied::CommandResponse,
    command::{Command, LeaseAction},
    ids::{Index, JobId},
    refusal::{Refusal, StateCause},
};

pub const POSTPONED: Refusal = Refusal::State(StateCause::BudgetSpent);

impl LeaseAction {
    /// Returns whether the call runs even if the budget is spent. The cost of these calls is proportional to their size.
    pub fn is_urgent(&self) -> bool {
        matches!(self.unmodified(), Self::Start { .. } | Self::Touch { .. })
    }
}

impl Command {
    /// Returns whether the command begins even if the budget of the entry's requests is spent. Lease calls are
    /// postponed individually.
    pub fn is_urgent(&self) -> bool {
        match self {
            Self::As(_, command) | Self::Anonymous(command) => command.is_urgent(),
            Self::Leases { items, .. } => !items.is_empty(),
            Self::Tick { .. } => true,
            _ => false,
        }
    }

    /// Returns the command for the work that `partial` has postponed.
    pub fn remainder(&self, partial: &CommandResponse) -> Self {
        match (self, partial) {
            (Self::As(token, command), _) => Self::As(token.clone(), Box::new(command.remainder(partial))),
            (Self::Anonymous(command), _) => Self::Anonymous(Box::new(command.remainder(partial))),
            (Self::Leases { items, claim }, CommandResponse::Leases { results, claimed }) => Self::Leases {
                items: postponed_items(items, results),
                claim: claim.clone().filter(|_| claimed.iter().any(is_postponed)),
            },
            (Self::Chunk { command, ids, versions, .. }, CommandResponse::Chunk { ids: selected, results, next }) => {
                // After a failover, the filter may have selected other jobs than in the first attempt.
                let left = postponed_items(selected, results);
                let mut command = command.clone();
                if let Some(targets) = command.job_ids_mut() {
                    targets.clone_from(&left);
                }
                Self::Chunk { command, versions: versions_of(&left, ids, versions), ids: left, next: *next }
            }
            // Only the restart can be postponed, after the edit has changed the job's version.
            (Self::EditAndRestart { id, step, .. }, CommandResponse::Jobs(_)) => {
                Self::RetryFrom { id: *id, step: step.clone() }
            }
            (Self::IfVersion { command, .. }, CommandResponse::Jobs(_))
                if matches!(**command, Self::EditAndRestart { .. }) =>
            {
                command.remainder(partial)
            }
            (_, CommandResponse::Jobs(results)) => {
                let mut command = self.clone();
                if let Some(ids) = command.job_ids_mut() {
                    *ids = postponed_items(ids, results);
                }
                command
            }
            _ => self.clone(),
        }
    }
}

impl CommandResponse {
    /// Returns whether some of the request's work is postponed.
    pub fn is_partial(&self) -> bool {
        match self {
            Self::Refused(refusal) => *refusal == POSTPONED,
            Self::Claimed(claimed) => claimed.iter().any(is_postponed),
            Self::Leases { results, claimed } => results.iter().any(is_postponed) || claimed.iter().any(is_postponed),
            Self::Jobs(results) | Self::Chunk { results, .. } => results.iter().any(is_postponed),
            _ => false,
        }
    }

    /// Returns whether all of the request's work is postponed.
    pub fn has_not_begun(&self) -> bool {
        matches!(self, Self::Refused(refusal) if *refusal == POSTPONED)
    }

    /// Replaces the postponed results with the results of the [remainder](Command::remainder).
    pub fn completed_by(mut self, rest: Self) -> Self {
        match (&mut self, rest) {
            (Self::Jobs(results), Self::Jobs(rest))
            | (Self::Chunk { results, .. }, Self::Chunk { results: rest, .. }) => fill(results, rest),
            (Self::Jobs(results) | Self::Chunk { results, .. }, Self::Refused(refusal)) => reject(results, &refusal),
            (Self::Leases { results, claimed }, Self::Leases { results: rest, claimed: granted }) => {
                fill(results, rest);
                if claimed.iter().any(is_postponed) {
                    *claimed = granted;
                }
            }
            (Self::Leases { results, claimed }, Self::Refused(refusal)) => {
                reject(results, &refusal);
                reject(claimed, &refusal);
            }
            (_, rest) => return rest,
        }
        self
    }
}

fn is_postponed<T>(result: &Result<T, Refusal>) -> bool {
    matches!(result, Err(refusal) if *refusal == POSTPONED)
}

fn postponed_items<I: Clone, T>(items: &[I], results: &[Result<T, Refusal>]) -> Vec<I> {
    items.iter().zip(results).filter(|(_, result)| is_postponed(result)).map(|(item, _)| item.clone()).collect()
}

/// Returns the versions at which a filter selected the `wanted` jobs. A job that the filter no longer selects gets
/// version 0, and therefore counts as changed.
fn versions_of(wanted: &[JobId], ids: &[JobId], versions: &[Index]) -> Vec<Index> {
    if versions.is_empty() && !ids.is_empty() {
        return Vec::new();
    }
    let by_id: BTreeMap<&JobId, &Index> = ids.iter().zip(versions).collect();
    wanted.iter().map(|id| by_id.get(id).map_or(Index(0), |version| **version)).collect()
}

fn fill<T>(results: &mut [Result<T, Refusal>], rest: Vec<Result<T, Refusal>>) {
    for (gap, result) in results.iter_mut().filter(|result| is_postponed(result)).zip(rest) {
        *gap = result;
    }
}

fn reject<T>(results: &mut [Result<T, Refusal>], refusal: &Refusal) {
    for gap in results.iter_mut().filter(|result| is_postponed(result)) {
        *gap = Err(refusal.clone());
    }
}
