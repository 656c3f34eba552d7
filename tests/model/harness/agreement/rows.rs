//! Compares the stored rows with the rows that the model expects, and rejects both missing and extra rows.

use std::collections::BTreeMap;

use raftq_core::{
    rows::{KeyNameRecord, Row, RowKey, StoredResponse},
    testing::MemoryRows,
};
use raftq_types::{
    applied::CommandResponse,
    id_bitmap,
    ids::ClusterMs,
    job::{Attempt, LogLine, OpResult, Reason, Spec},
    settings::{ClusterPolicy, Pool},
};

use super::{
    compare::{plain, same},
    expected::expected,
};
use crate::harness::reference::{IdempotencyName, Model, USE_STEP_MS};

/// The exclusive bound on how far the number in a name's row can lag behind the highest number, if the row is marked as
/// lagging.
const LAG_MAX: u64 = 16;

/// The model's expectation of one row.
pub enum ExpectedRow<'a> {
    Exactly(Row),
    /// The row can be absent if it would have this content.
    Unless(Row),
    /// The row must exist. Its content is compared elsewhere: with the jobs, or with each claim that uses a resource
    /// group's learned values.
    Present,
    /// The row is optional, because it is left over from a finished job or belongs to pending work.
    Optional,
    Spec(&'a Spec),
    Result(&'a OpResult),
    Attempt(&'a Attempt),
    Log(&'a LogLine),
    Reason(&'a Reason),
    Name(&'a IdempotencyName),
    Answer(u64, u128, &'a CommandResponse),
}

pub fn same_rows(model: &Model, store: &MemoryRows) -> Result<(), String> {
    let mut expected: BTreeMap<RowKey, ExpectedRow> = expected(model);
    let singles: Vec<_> = store.rows.iter().filter_map(|(key, row)| as_ordinary(key, row)).flatten().collect();
    let others = store.rows.iter().filter(|(key, _)| !matches!(key, RowKey::SingleKey(..)));
    same("the rows of single names", &(2 * model.keys.values().filter(|name| name.is_single).count()), &singles.len())?;
    for (key, row) in others.chain(singles.iter().map(|(key, row)| (key, row))) {
        match expected.remove(key) {
            Some(in_model) => in_model.allows(row).map_err(|difference| format!("row {key:?}: {difference}"))?,
            None if may_be_left(model, key, row) => {}
            None => return Err(format!("row {key:?} should not be: {row:?}")),
        }
    }
    let missing = expected.iter().find(|(key, in_model)| !in_model.may_be_absent(key));
    missing.map_or(Ok(()), |(key, _)| Err(format!("row {key:?} is missing")))
}

/// Converts the row of a single-use idempotency name to the two rows of a regular name.
fn as_ordinary(key: &RowKey, row: &Row) -> Option<[(RowKey, Row); 2]> {
    let (RowKey::SingleKey(step, _), Row::SingleKey(single)) = (key, row) else { return None };
    let principal = single.principal.clone();
    let name = single.name.clone();
    let used = ClusterMs(u64::from(*step) * USE_STEP_MS);
    Some([
        (RowKey::KeyName(principal.clone(), name.clone()), Row::KeyName(KeyNameRecord { highest: 0, used })),
        (RowKey::KeySlot(principal, name, 0), Row::KeySlot(Box::new(StoredResponse::from(*single.clone())))),
    ])
}

/// A name's ring buffer retains expired responses until their slots are reused. Notices are compared with the core's
/// state instead, ignoring the numbers in their keys, and the model has no batches. A job that is
/// wrongly taken for plain leaves other rows behind when it is deleted.
fn may_be_left(model: &Model, key: &RowKey, row: &Row) -> bool {
    match key {
        RowKey::Memberships(id) | RowKey::AwaitedBatches(id) | RowKey::Guest(_, id) => {
            return model.jobs.contains_key(id);
        }
        RowKey::RunHistory(name) | RowKey::RunOfSchedule(name, _) | RowKey::SkippedSlots(name) => {
            return model.schedules.contains_key(name);
        }
        RowKey::Workflow(id, ..) if matches!(row, Row::Lineage(_)) => return model.jobs.contains_key(id),
        RowKey::RunRecord(_) => return !model.schedules.is_empty(),
        RowKey::NotPlain(span) => {
            let exist = |bits| id_bitmap::ids(*span, bits).all(|id| model.jobs.contains_key(&id));
            return matches!(row, Row::Count(bits) if *bits != 0 && exist(*bits));
        }
        RowKey::Notice(_)
        | RowKey::PlainJobsFrom
        | RowKey::Batch(_)
        | RowKey::CurrentBatch(..)
        | RowKey::NextBatch(_)
        | RowKey::BatchOwners(_)
        | RowKey::DeclaredBatch(_)
        | RowKey::RunBatch(..)
        | RowKey::CountedRunBatch(..)
        | RowKey::BatchSpan(_)
        | RowKey::BatchFailure(..)
        | RowKey::FailedKey(..)
        | RowKey::BatchExpiry(..)
        | RowKey::LastBatch => return true,
        _ => {}
    }

    let (RowKey::KeySlot(principal, name, _), Row::KeySlot(slot)) = (key, row) else { return false };
    model.keys.get(&(principal.clone(), name.clone())).is_some_and(|name| slot.number < name.oldest())
}

impl ExpectedRow<'_> {
    fn may_be_absent(&self, key: &RowKey) -> bool {
        match self {
            ExpectedRow::Optional => true,
            ExpectedRow::Unless(row) => Some(row) == default(key).as_ref(),
            _ => false,
        }
    }

    fn allows(&self, row: &Row) -> Result<(), String> {
        match (self, row) {
            (ExpectedRow::Present | ExpectedRow::Optional, _) => Ok(()),
            // The core stores the wait for a predecessor after the dependencies of all ops.
            (ExpectedRow::Exactly(Row::Dependencies(in_model)), Row::Dependencies(in_core)) => {
                let mut by_op = in_core.clone();
                by_op.sort_by_key(|dependency| dependency.op);
                same("it", in_model, &by_op)
            }
            (ExpectedRow::Exactly(in_model) | ExpectedRow::Unless(in_model), in_core) => same("it", in_model, in_core),
            (ExpectedRow::Spec(in_model), Row::Born(in_core, _)) => same("it", *in_model, in_core),
            (ExpectedRow::Attempt(in_model), Row::Attempt(in_core)) => same("it", *in_model, in_core),
            (ExpectedRow::Log(in_model), Row::Log(in_core)) => same("it", *in_model, in_core),
            (ExpectedRow::Reason(in_model), Row::Reason(in_core)) => same("it", *in_model, in_core),
            (ExpectedRow::Result(in_model), Row::Result(in_core)) => same_result(in_model, in_core),
            (ExpectedRow::Name(in_model), Row::KeyName(KeyNameRecord { highest, used })) => {
                same("it", &(in_model.highest, in_model.used), &(*highest, *used))
            }
            (ExpectedRow::Name(in_model), Row::KeyAhead(KeyNameRecord { highest, used })) => {
                same("when it was used", &in_model.used, used)?;
                let is_near = *highest <= in_model.highest && in_model.highest - highest < LAG_MAX;
                same("whether its number is near the highest", &true, &is_near)
            }
            (ExpectedRow::Answer(number, digest, answer), Row::KeySlot(in_core)) => {
                let StoredResponse { number: core_number, digest: core_digest, answer: in_core, .. } = &**in_core;
                same("what was asked", &(*number, *digest), &(*core_number, *core_digest))?;
                same("what was answered", &plain(answer), &plain(in_core))
            }
            _ => Err(format!("it is of another kind: {row:?}")),
        }
    }
}

/// The content that an absent row implies.
fn default(key: &RowKey) -> Option<Row> {
    match key {
        RowKey::Drain => Some(Row::Drain(Box::default())),
        RowKey::Pool => Some(Row::Pool(Pool::default())),
        RowKey::Policy => Some(Row::Policy(ClusterPolicy::default())),
        _ => None,
    }
}

/// Ignores the error message of a rejected child job, which can differ.
fn same_result(in_model: &OpResult, in_core: &OpResult) -> Result<(), String> {
    let codes = |of: &OpResult| {
        let codes = of.jobs.iter().map(|job| (job.id(), job.code().map(str::to_owned)));
        codes.collect::<Vec<_>>()
    };
    same("the result", &in_model.result, &in_core.result)?;
    same("the jobs it brought along", &codes(in_model), &codes(in_core))
}
