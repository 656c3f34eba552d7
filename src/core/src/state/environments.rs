//! Submitter environments. Each is stored once and shared by all jobs that reference it.

use std::collections::{BTreeMap, BTreeSet};

use crate::rows::{RowChanges, RowReader, TypedRows, keys};

/// Reference counts of environments, from schedules and from live and finished jobs. Archived jobs retain their
/// environments because they can be rerun.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnvironmentTable {
    uses: BTreeMap<u128, u64>,
    /// Unreferenced environments, which are evicted when a new environment needs the space.
    unused: BTreeSet<u128>,
}

impl EnvironmentTable {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut environments = EnvironmentTable::default();
        rows.scan_all().for_each(|keys::EnvironmentUses(digest), uses| {
            environments.set(digest, uses);
        });
        environments
    }

    fn set(&mut self, digest: u128, uses: u64) {
        self.uses.insert(digest, uses);
        if uses == 0 {
            self.unused.insert(digest);
        } else {
            self.unused.remove(&digest);
        }
    }

    pub fn contains(&self, digest: u128) -> bool {
        self.uses.contains_key(&digest)
    }

    /// Adds a reference from a job or schedule.
    pub fn add_use(&mut self, changes: &mut RowChanges, digest: u128) {
        self.set_uses(changes, digest, self.uses(digest) + 1);
    }

    /// Removes a reference from a job or schedule.
    pub fn remove_use(&mut self, changes: &mut RowChanges, digest: u128) {
        self.set_uses(changes, digest, self.uses(digest) - 1);
    }

    fn uses(&self, digest: u128) -> u64 {
        self.uses.get(&digest).copied().expect("the named environment is known")
    }

    fn set_uses(&mut self, changes: &mut RowChanges, digest: u128, uses: u64) {
        self.set(digest, uses);
        changes.put(keys::EnvironmentUses(digest), uses);
    }

    pub fn count(&self) -> usize {
        self.uses.len()
    }

    pub fn unused_count(&self) -> usize {
        self.unused.len()
    }

    /// Adds an environment without references.
    pub fn add(&mut self, changes: &mut RowChanges, digest: u128) {
        self.set_uses(changes, digest, 0);
    }

    /// Evicts one unreferenced environment. Returns false if all environments are in use.
    pub fn evict_unused(&mut self, changes: &mut RowChanges) -> bool {
        let Some(digest) = self.unused.pop_first() else { return false };
        self.uses.remove(&digest);
        changes.delete(keys::EnvironmentUses(digest));
        changes.delete(keys::Environment(digest));
        true
    }
}
