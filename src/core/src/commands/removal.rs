//! remove: a finish that deletes its job in the same step, so that nothing of it is left.
//!
//! A repeat of the finish finds no job that remembers the lease. So the newest removals are kept, in a ring of rows: a
//! removal replaces the one whose lease has the same slot. Nothing of this is in memory, and nothing has to expire.

use raftq_types::{
    command::{Extra, LeaseAction, LeaseItem},
    ids::LeaseId,
    limits,
};

use crate::{
    commands::delete,
    rows::{Row, RowKey},
    step::{Step, authorized_job::Named},
};

/// Deletes the job, unless another op of it is left to run. Its dependents are woken as by any end.
pub fn remove_if_ended(step: &mut Step, named: Named, lease: LeaseId) {
    let id = named.id();
    if step.live(id).is_some() {
        return;
    }
    delete::remove(step, named);
    step.state.changes.put(slot(lease), Row::Removal(id, lease));
}

/// Whether this call has ended its lease before, and deleted the job.
pub fn is_repeat(step: &Step, item: &LeaseItem) -> bool {
    matches!(item.action, LeaseAction::With(_, Extra::Remove))
        && step.read(&slot(item.lease)) == Some(Row::Removal(item.job, item.lease))
}

fn slot(lease: LeaseId) -> RowKey {
    RowKey::Removal(lease.0 % limits::REMOVALS_KEPT)
}
