//! Tracks the storage form of each live job and the rows that still have to be written.
//!
//! ```text
//!                 claimed               anything else
//!   submitted ─────────────► granted ─────────────────► a dedicated row
//!       └─────────────── anything else ────────────────────────▲
//! ```
//!
//! In the first two forms, 64 consecutive IDs share a row ([`submitted_only`], [`crate::rows::first_grant`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use raftq_types::{
    grants::SpanGrants,
    id_bitmap::{self, PersistentIdSet},
    ids::JobId,
    job::Job,
};

use crate::rows::{RowChanges, keys, submitted_only};

#[derive(Clone, Debug, Default)]
pub struct LiveRows {
    /// Jobs that were only submitted.
    pub submitted: PersistentIdSet,
    /// Jobs whose only change was one claim.
    pub granted: PersistentIdSet,
    /// Jobs that have changed since their own row was written.
    changed: BTreeSet<JobId>,
}

/// Ignores `changed`, which only tracks pending writes.
impl PartialEq for LiveRows {
    fn eq(&self, other: &Self) -> bool {
        (&self.submitted, &self.granted) == (&other.submitted, &other.granted)
    }
}

impl LiveRows {
    /// Records that a live job changed, which gives the job a dedicated row.
    pub fn mark_changed(&mut self, id: JobId) {
        self.submitted.remove(id);
        self.granted.remove(id);
        self.changed.insert(id);
    }

    /// Records the first claim of a job that had not changed since submission.
    pub fn mark_granted(&mut self, id: JobId) {
        self.changed.remove(&id);
        self.granted.add(id);
    }

    /// Drops the row of a job that is no longer live.
    pub fn remove(&mut self, changes: &mut RowChanges, id: JobId) {
        self.changed.remove(&id);
        if !self.submitted.remove(id) && !self.granted.remove(id) {
            changes.delete(keys::Live(id));
        }
    }

    /// Writes what has changed since the last call.
    pub fn store(&mut self, changes: &mut RowChanges, live: &BTreeMap<JobId, Box<Job>>) {
        for job in mem::take(&mut self.changed).iter().filter_map(|id| live.get(id)) {
            changes.put(keys::Live(job.id), job.clone());
        }
        submitted_only::store(&mut self.submitted, changes);
        for (span, bits) in self.granted.take_changed() {
            if bits == 0 {
                changes.delete(keys::Granted(span));
                continue;
            }
            let grants = SpanGrants::from_jobs(id_bitmap::ids(span, bits).map(|id| &*live[&id]));
            changes.put(keys::Granted(span), Box::new(grants));
        }
    }
}
