//! Recognizes the rows of a resubmitted table among the jobs of its batch (docs/reference/tables.md, Without a key).
//!
//! A row keeps its index, and a corrected row takes the index of the row that it replaces. Numbering the rows again
//! would make a new row overwrite the files of an old row that does not run again.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use raftq_api::{Field, endpoints::PlanRequest, json::big_numbers};
use raftq_types::spec::derived_key::key_of_tenant;

use super::{TableJobs, jobs::RowIdentity, json_rows};
use crate::{
    commands::submit::{
        plan::{compare, version_of},
        repair::{Repair, is_unsuccessful},
    },
    context::CliContext,
    error::CliError,
    requests::job_json::JobJson,
};

/// The fields that [`TableJobs::continue_batch`] reads.
pub const EARLIER_FIELDS: [Field; 7] =
    [Field::Tenant, Field::Id, Field::Status, Field::State, Field::Index, Field::Params, Field::Unique];

/// A member of the batch that this command line would submit for the member's own parameters.
pub(super) struct EarlierRow {
    id: u64,
    key: Arc<str>,
    is_unsuccessful: bool,
    index: u64,
    /// The position of the table's row that has the same values.
    position: Option<usize>,
    owner: RowOwner,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RowOwner {
    ThisTable,
    /// Another table has submitted the row, perhaps in addition to this one.
    AnotherTable,
    /// The row came from a pipe, or from an earlier release.
    Unknown,
}

impl TableJobs {
    /// Asks the cluster which tables have submitted the rows that this table lacks.
    pub(super) async fn read_owners(
        &self,
        context: &CliContext,
        group: &str,
        earlier: &mut [EarlierRow],
    ) -> Result<(), CliError> {
        let missing: Vec<&mut EarlierRow> = earlier.iter_mut().filter(|row| row.position.is_none()).collect();
        if missing.is_empty() {
            return Ok(());
        }

        let versions: Vec<_> = missing.iter().map(|row| version_of(row.key.clone())).collect();
        let plans = compare(context, group, &versions, PlanRequest::default()).await?.rows;
        for (row, plan) in missing.into_iter().zip(plans) {
            row.owner = match plan.table.as_deref() {
                Some(table) if self.source.as_deref() == Some(table) => RowOwner::ThisTable,
                None if plan.shared != Some(true) => RowOwner::Unknown,
                _ => RowOwner::AnotherTable,
            };
        }
        Ok(())
    }

    /// Assigns the rows' indexes. Returns which rows replace which members, and the other rows that the table lacks.
    pub(super) fn continue_batch(&mut self, members: &[JobJson], earlier: &[EarlierRow]) -> (Repair, Vec<u64>) {
        let mut known: BTreeSet<u64> = earlier.iter().filter(|row| row.position.is_some()).map(|row| row.id).collect();

        // Without a row in common, these are other rows, unless there is one for each row of a complete failure.
        let own: Vec<&EarlierRow> = earlier.iter().filter(|row| row.owner == RowOwner::ThisTable).collect();
        let corrects_all = own.len() == self.count() && own.iter().all(|row| row.is_unsuccessful);
        let repair = if known.is_empty() && !corrects_all { Repair::default() } else { self.continue_table(earlier) };

        known.extend(repair.replaced.iter().map(|(id, _)| *id));
        let rows = members.iter().filter(|job| job.raw["params"].is_object());
        (repair, rows.map(JobJson::id).filter(|id| !known.contains(id)).collect())
    }

    fn continue_table(&mut self, earlier: &[EarlierRow]) -> Repair {
        let mut indexes: HashMap<usize, u64> =
            earlier.iter().filter_map(|row| Some((row.position?, row.index))).collect();
        let new: Vec<usize> = (0..self.count()).filter(|position| !indexes.contains_key(position)).collect();

        // An interrupted submission has already given a corrected row the index of its predecessor.
        let current_rows: HashMap<u64, &EarlierRow> =
            earlier.iter().filter(|row| row.position.is_some()).map(|row| (row.index, row)).collect();
        let (interrupted, others): (Vec<&EarlierRow>, Vec<_>) = earlier.iter().partition(|row| {
            row.owner == RowOwner::ThisTable
                && current_rows.get(&row.index).is_some_and(|successor| successor.id > row.id)
        });

        let corrected = corrected_rows(&others, new.len());
        indexes.extend(new.iter().copied().zip(corrected.iter().map(|row| row.index)));

        let mut taken: BTreeSet<u64> = earlier.iter().map(|row| row.index).collect();
        for (position, identity) in self.identities.iter_mut().enumerate() {
            let next = taken.last().map_or(1, |last| last + 1);
            let unused = if taken.contains(&identity.index) { next } else { identity.index };
            identity.index = indexes.get(&position).copied().unwrap_or(unused);
            taken.insert(identity.index);
        }

        let mut repair = Repair::pair(&corrected.iter().map(|row| row.id).collect::<Vec<_>>(), new);
        repair.replaced.extend(interrupted.iter().map(|row| (row.id, current_rows[&row.index].position)));
        repair
    }

    /// Other commands and other tables can share the group, so a job counts only if its unique key matches.
    pub(super) fn earlier_rows(&self, members: &[JobJson]) -> Vec<EarlierRow> {
        let is_own =
            |job: &JobJson| self.template.spec.tenant.as_deref().is_none_or(|own| job.tenant.as_deref() == Some(own));
        let is_row = |job: &&JobJson| job.raw["params"].is_object() && job.unique.is_some() && is_own(job);
        let mut members: Vec<&JobJson> = members.iter().filter(is_row).collect();
        // Identical rows are counted in the order of their indexes, which a rerun keeps.
        members.sort_by_key(|job| job.index);

        let lines: Vec<String> = members.iter().map(|job| job.raw["params"].to_string()).collect();
        // Parameters that no table can have come from an application.
        let Ok(stored) = json_rows::parse(&big_numbers::restore_numbers(lines.join("\n"))) else { return Vec::new() };

        let rows = self.table.rows.iter().zip(&self.identities).enumerate();
        let positions: HashMap<_, usize> =
            rows.map(|(position, (row, identity))| ((self.table.values(row), identity.repetition), position)).collect();

        let mut repetitions = HashMap::new();
        let mut earlier = Vec::new();
        for (job, row) in members.into_iter().zip(&stored.rows) {
            let Some(index) = job.index.and_then(|index| u64::try_from(index).ok()) else { continue };
            let repetition: &mut u64 = repetitions.entry(stored.values(row)).or_default();
            let identity = RowIdentity { index, repetition: *repetition };
            let key = self.spec_of(&stored, row, identity).ok().and_then(|spec| spec.unique);
            let own_key = key.as_deref().map(|key| key_of_tenant(key, job.tenant.as_deref()));
            let session_key = self.session_key(&stored, row, identity);
            if ![key.as_deref(), own_key.as_deref(), session_key.as_deref()].contains(&job.unique.as_deref()) {
                continue;
            }

            let position = positions.get(&(stored.values(row), *repetition)).copied();
            *repetition += 1;
            earlier.push(EarlierRow {
                id: job.id(),
                is_unsuccessful: is_unsuccessful(job),
                key: job.unique.as_deref().unwrap_or_default().into(),
                index,
                position,
                owner: RowOwner::Unknown,
            });
        }
        earlier
    }
}

/// Returns the missing rows that leave the batch, in the order in which the new rows take their places.
fn corrected_rows<'a>(earlier: &[&'a EarlierRow], new_count: usize) -> Vec<&'a EarlierRow> {
    let mut missing: Vec<&EarlierRow> =
        earlier.iter().copied().filter(|row| row.position.is_none() && row.owner != RowOwner::AnotherTable).collect();

    // A row of unknown origin is corrected only if it has failed and nothing points to a second table. Each table
    // numbers its rows from 1, so a repeated index does.
    let is_one_table = earlier.iter().map(|row| row.index).collect::<BTreeSet<_>>().len() == earlier.len();
    if is_one_table && new_count >= missing.len() && missing.iter().all(|row| row.is_unsuccessful) {
        return missing;
    }
    missing.retain(|row| row.owner == RowOwner::ThisTable);

    // A table that omits good rows without replacing them is only a part of the sweep.
    if new_count < missing.len() && missing.iter().any(|row| !row.is_unsuccessful) {
        missing.retain(|row| row.is_unsuccessful);
        missing.truncate(new_count);
    }
    missing
}
