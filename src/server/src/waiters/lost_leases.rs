//! Withdraws the waiting claims of a worker whose lease has expired.
//!
//! Such a worker is probably frozen or cut off, but its connection can stay open. Its claim would receive the requeued
//! job, and lose it a second time. A worker that is in fact alive just sends a new claim.

use std::{collections::BTreeSet, time::Duration};

use raftq_core::{
    State,
    rows::{RowReader, TypedRows, keys},
};
use raftq_raft::{AppliedBatch, Node};
use raftq_types::{
    applied::Effect,
    ids::{JobId, LeaseId},
    job::Job,
};

use super::ClaimQueue;

/// A younger claim shows that its sender is alive. It typically comes from a restarted worker that is reporting its dead
/// predecessor, and released versions with `--exit-when-idle` would take an empty response as a reason to exit.
const RECENT_CLAIM_AGE: Duration = Duration::from_millis(300);

/// Call this before the batch's jobs are dispatched.
pub(super) fn withdraw_claims_of_holders(node: &Node, claims: &ClaimQueue, batch: &AppliedBatch) {
    let effects = batch.entries.iter().flat_map(|entry| &entry.effects);
    let expired: Vec<(JobId, LeaseId)> = effects.filter_map(expired_lease).collect();
    if expired.is_empty() || claims.count() == 0 {
        return;
    }

    let workers: BTreeSet<Box<str>> = node.with_state(|reading| {
        expired.iter().filter_map(|&(job, lease)| last_holder(reading.state(), reading, job, lease)).collect()
    });
    for worker in workers {
        claims.withdraw_older_than(&worker, RECENT_CLAIM_AGE);
    }
}

fn expired_lease(effect: &Effect) -> Option<(JobId, LeaseId)> {
    match effect {
        Effect::LeaseEnded { job, lease, expired: true } => Some((*job, *lease)),
        _ => None,
    }
}

fn last_holder(state: &State, rows: &dyn RowReader, id: JobId, lease: LeaseId) -> Option<Box<str>> {
    let holder = |job: &Job| Some(job.last_of(lease)?.worker.clone());
    match state.job(id) {
        Some(job) => holder(job),
        // The loss has ended the job.
        None => holder(&rows.read(keys::Ended(id))?.job),
    }
}
