//! Schedules the scan for unschedulable jobs and remembers the resources of departed workers.

use std::collections::BTreeMap;

use raftq_types::ids::ClusterMs;

use crate::{
    rows::{Changes, Row, RowKey, Rows},
    state::workers::Offer,
};

/// The maximum number of distinct departed offers.
const GONE_MAX: usize = 1_000;

/// The state of the scan for unschedulable jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Looks {
    /// Whether the next tick scans all ready jobs.
    pub due: bool,
    /// The offers of departed workers, each with its expiry time.
    gone: BTreeMap<Offer, ClusterMs>,
}

impl Looks {
    pub fn load(rows: &dyn Rows) -> Self {
        match rows.get(&RowKey::LookAgain) {
            None => Self::default(),
            Some(Row::Looks(due, gone)) => {
                let offer = |(resources, queues, until)| (Offer { is_pool: false, resources, queues }, until);
                Self { due, gone: gone.into_iter().map(offer).collect() }
            }
            Some(_) => Self { due: true, gone: BTreeMap::new() },
        }
    }

    fn store(&self, changes: &mut Changes) {
        let gone_row = |(offer, until): (&Offer, &ClusterMs)| (offer.resources, offer.queues.clone(), *until);
        let row = match (self.due, self.gone.is_empty()) {
            (false, true) => return changes.delete(RowKey::LookAgain),
            (true, true) => Row::Mark,
            (due, false) => Row::Looks(due, self.gone.iter().map(gone_row).collect()),
        };
        changes.put(RowKey::LookAgain, row);
    }

    pub fn set_due(&mut self, changes: &mut Changes, due: bool) {
        self.due = due;
        self.store(changes);
    }

    /// Retains a departed worker's offer until `until`.
    pub fn note_gone(&mut self, changes: &mut Changes, offer: Offer, until: ClusterMs) {
        if self.gone.len() < GONE_MAX || self.gone.contains_key(&offer) {
            self.gone.insert(offer, until);
            self.store(changes);
        }
    }

    /// Removes expired offers and returns whether any were removed.
    pub fn forget_gone(&mut self, changes: &mut Changes, now: ClusterMs) -> bool {
        let before = self.gone.len();
        self.gone.retain(|_, until| *until > now);
        let has_changed = self.gone.len() < before;
        if has_changed {
            self.store(changes);
        }
        has_changed
    }

    pub fn gone(&self) -> impl Iterator<Item = &Offer> {
        self.gone.keys()
    }

    pub fn next_deadline(&self) -> Option<ClusterMs> {
        self.gone.values().min().copied()
    }
}
