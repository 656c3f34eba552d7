//! Environments of submitters, each stored once for all jobs that name it.

use std::collections::{BTreeMap, BTreeSet};

use crate::rows::{Changes, Row, RowKey, Rows, load};

/// How many jobs, live or ended, and schedules name each environment. Archived jobs still need theirs: they can be run
/// again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environments {
    uses: BTreeMap<u128, u64>,
    /// Environments that nothing names. One of them is deleted when a new one needs its place.
    unused: BTreeSet<u128>,
}

impl Environments {
    pub fn load(rows: &dyn Rows) -> Self {
        let mut environments = Environments::default();
        load!(
            rows,
            RowKey::EnvironmentUses(0),
            RowKey::EnvironmentUses(digest), Row::Count(uses) => environments.set(digest, uses),
        );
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

    pub fn knows(&self, digest: u128) -> bool {
        self.uses.contains_key(&digest)
    }

    /// Counts one more job or schedule that names this environment.
    pub fn add_use(&mut self, changes: &mut Changes, digest: u128) {
        self.set_uses(changes, digest, self.uses(digest) + 1);
    }

    /// Counts one job or schedule less that names this environment.
    pub fn remove_use(&mut self, changes: &mut Changes, digest: u128) {
        self.set_uses(changes, digest, self.uses(digest) - 1);
    }

    fn uses(&self, digest: u128) -> u64 {
        self.uses.get(&digest).copied().expect("the named environment is known")
    }

    fn set_uses(&mut self, changes: &mut Changes, digest: u128, uses: u64) {
        self.set(digest, uses);
        changes.put(RowKey::EnvironmentUses(digest), Row::Count(uses));
    }

    pub fn count(&self) -> usize {
        self.uses.len()
    }

    /// Adds an environment that nothing names yet.
    pub fn add(&mut self, changes: &mut Changes, digest: u128) {
        self.set_uses(changes, digest, 0);
    }

    /// Makes room for a new one. Returns false if all are in use.
    pub fn delete_unused(&mut self, changes: &mut Changes) -> bool {
        let Some(digest) = self.unused.pop_first() else { return false };
        self.uses.remove(&digest);
        changes.delete(RowKey::EnvironmentUses(digest));
        changes.delete(RowKey::Environment(digest));
        true
    }
}
