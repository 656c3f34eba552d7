//! Which live jobs depend on each job by ID, including those that have already received its outcome.

use std::collections::{BTreeMap, BTreeSet};

use raftq_types::{ids::JobId, job::Dependency};

use crate::rows::{RowChanges, RowReader, TypedRows, keys};

const LAST_JOB: JobId = JobId(u64::MAX);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InputIndex {
    /// Pairs of a job and a live job that can read its result.
    readers: BTreeSet<(JobId, JobId)>,
    /// The work list: replaced jobs whose readers must move to the successor, each with the next ID to examine.
    moves: BTreeMap<JobId, JobId>,
}

impl InputIndex {
    pub fn load_moves(&mut self, rows: &dyn RowReader) {
        rows.scan_all().for_each(|keys::MovingDependents(id), next| {
            self.moves.insert(id, JobId(next));
        });
    }

    pub fn add(&mut self, reader: JobId, deps: &[Dependency]) {
        self.readers.extend(deps.iter().filter(|dep| dep.group_position().is_none()).map(|dep| (dep.on, reader)));
    }

    pub fn remove(&mut self, input: JobId, reader: JobId) {
        self.readers.remove(&(input, reader));
    }

    pub fn has_same_readers(&self, other: &Self) -> bool {
        self.readers == other.readers
    }

    pub fn readers_of(&self, input: JobId) -> impl DoubleEndedIterator<Item = JobId> {
        self.readers.range((input, JobId(0))..=(input, LAST_JOB)).map(|(_, reader)| *reader)
    }

    /// Returns the newest reader, which is likely to end last.
    pub fn last_reader(&self, input: JobId) -> Option<JobId> {
        self.readers_of(input).next_back()
    }

    pub fn has_moves(&self) -> bool {
        !self.moves.is_empty()
    }

    pub fn is_moving(&self, replaced: JobId) -> bool {
        self.moves.contains_key(&replaced)
    }

    pub fn start_move(&mut self, changes: &mut RowChanges, replaced: JobId) {
        if self.last_reader(replaced).is_some() {
            self.continue_at(changes, replaced, JobId(0));
        }
    }

    /// Returns a replaced job and its next reader.
    pub fn next_move(&mut self, changes: &mut RowChanges) -> Option<(JobId, JobId)> {
        loop {
            let (replaced, next) = self.moves.pop_first()?;
            if let Some(&(_, reader)) = self.readers.range((replaced, next)..=(replaced, LAST_JOB)).next() {
                self.continue_at(changes, replaced, JobId(reader.0 + 1));
                return Some((replaced, reader));
            }
            changes.delete(keys::MovingDependents(replaced));
        }
    }

    fn continue_at(&mut self, changes: &mut RowChanges, replaced: JobId, next: JobId) {
        self.moves.insert(replaced, next);
        changes.put(keys::MovingDependents(replaced), next.0);
    }
}
