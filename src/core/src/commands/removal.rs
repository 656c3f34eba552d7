//! Finish calls that also delete their job in the same entry.
//!
//! A retry of that call finds no job that remembers the lease. Recent removals are therefore stored in a ring of rows,
//! where each removal overwrites the previous removal whose lease maps to the same slot. The ring uses no memory and
//! needs no expiration.

use raftq_types::{
    command::{LeaseActionModifier, LeaseItem},
    ids::LeaseId,
    job::Job,
    limits,
};

use crate::{
    commands::delete,
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::{Removal, keys},
};

/// Deletes the job unless it has another op to run. Dependents are woken as for any finished job.
pub fn remove_if_ended(context: &mut ApplyContext, target: AuthorizedJob, lease: LeaseId) {
    let id = target.id();
    if context.live_job(id).is_some() {
        return;
    }

    // Readers still need the link to a successor, and unread signals must stay visible.
    let is_needed = |job: Box<Job>| job.successor().is_some() || job.has_unread_signals();
    if context.state.rules().receipts && context.finished_job(id).is_some_and(is_needed) {
        return;
    }

    delete::remove(context, target);
    context.state.changes.put(slot(lease), Removal { job: id, lease });
}

/// Returns whether this call is a retry of a call that already finished and deleted the job.
pub fn is_retry(context: &ApplyContext, item: &LeaseItem) -> bool {
    item.action.modifiers().any(|modifier| *modifier == LeaseActionModifier::Remove)
        && context.read(slot(item.lease)) == Some(Removal { job: item.job, lease: item.lease })
}

fn slot(lease: LeaseId) -> keys::Removal {
    keys::Removal(lease.0 % limits::REMOVALS_KEPT)
}
