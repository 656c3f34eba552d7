//! Recognizes the rows of a resubmitted table among the jobs of its batch (docs/reference/tables.md, Without a key).
//!
//! A row keeps its index, and a corrected row takes the index of the row that it replaces. Numbering the rows again
//! would make a new row overwrite the files of an old row that does not run again.

use std::collections::{BTreeSet, HashMap};

use raftq_api::{full::Field, json::big_numbers};

use super::{TableJobs, jobs::RowIdentity, json_rows};
use crate::{
    commands::submit::repair::{Repair, is_unsuccessful},
    requests::job_json::JobJson,
};

/// The fields that [`TableJobs::continue_batch`] reads.
pub const EARLIER_FIELDS: [Field; 6] =
    [Field::Id, Field::Status, Field::State, Field::Index, Field::Params, Field::Unique];

/// A member of the batch that this command line would submit for the member's own parameters.
struct EarlierRow {
    id: u64,
    is_unsuccessful: bool,
    index: u64,
    /// The position of the table's row that has the same values.
    position: Option<usize>,
}

impl TableJobs {
    /// Assigns the rows' indexes. Returns which rows replace which members, and the other rows that the table lacks.
    pub(super) fn continue_batch(&mut self, members: &[JobJson]) -> (Repair, Vec<u64>) {
        let earlier = self.earlier_rows(members);
        let mut known: BTreeSet<u64> = earlier.iter().filter(|row| row.position.is_some()).map(|row| row.id).collect();

        // Without a row in common, this is another table.
        let repair = if known.is_empty() { Repair::default() } else { self.continue_table(&earlier) };

        known.extend(repair.replaced.iter().map(|(id, _)| *id));
        let rows = members.iter().filter(|job| job.raw["params"].is_object());
        (repair, rows.map(JobJson::id).filter(|id| !known.contains(id)).collect())
    }

    fn continue_table(&mut self, earlier: &[EarlierRow]) -> Repair {
        let mut indexes: HashMap<usize, u64> =
            earlier.iter().filter_map(|row| Some((row.position?, row.index))).collect();
        let new: Vec<usize> = (0..self.count()).filter(|position| !indexes.contains_key(position)).collect();
        let missing: Vec<&EarlierRow> = earlier.iter().filter(|row| row.position.is_none()).collect();
        let mut taken: BTreeSet<u64> = earlier.iter().map(|row| row.index).collect();

        // Each table numbers its rows from 1, so a repeated index means that a missing row can be another table's.
        let is_one_table = taken.len() == earlier.len();
        let mut repair = Repair::default();
        if is_one_table && new.len() >= missing.len() && missing.iter().all(|row| row.is_unsuccessful) {
            indexes.extend(new.iter().copied().zip(missing.iter().map(|row| row.index)));
            repair = Repair::pair(&missing.iter().map(|row| row.id).collect::<Vec<_>>(), new);
        }

        for (position, identity) in self.identities.iter_mut().enumerate() {
            let next = taken.last().map_or(1, |last| last + 1);
            let unused = if taken.contains(&identity.index) { next } else { identity.index };
            identity.index = indexes.get(&position).copied().unwrap_or(unused);
            taken.insert(identity.index);
        }
        repair
    }

    /// Other commands and other tables can share the group, so a job counts only if its unique key matches.
    fn earlier_rows(&self, members: &[JobJson]) -> Vec<EarlierRow> {
        let is_row = |job: &&JobJson| job.raw["params"].is_object() && job.unique.is_some();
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
            if ![key.as_deref(), self.legacy_key(&stored, row, identity).as_deref()].contains(&job.unique.as_deref()) {
                continue;
            }
            let position = positions.get(&(stored.values(row), *repetition)).copied();
            *repetition += 1;
            earlier.push(EarlierRow { id: job.id(), is_unsuccessful: is_unsuccessful(job), index, position });
        }
        earlier
    }
}
