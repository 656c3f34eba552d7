//! At feature level 15, a row without a key records whether several tables have submitted it.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{SourceTable, Spec},
};

use crate::{
    context::ApplyContext,
    rows::{SubmittedSpec, keys},
};

/// Returns the new spec of job `id`, if `duplicate` comes from a second table.
pub fn shared_row(context: &ApplyContext, duplicate: &Spec, id: JobId) -> Option<SubmittedSpec> {
    let rules = context.state.rules();
    if !rules.source_tables || rules.keys_have_directories || duplicate.params.is_none() {
        return None;
    }

    let mut stored = context.read(keys::Spec(id)).expect("each job has a spec");
    if !matches!(stored.spec.table, Some(SourceTable::Only(_))) || stored.spec.table == duplicate.table {
        return None;
    }

    Arc::make_mut(&mut stored.spec).table = Some(SourceTable::Several);
    Some(stored)
}
