//! Schedules the scan for unschedulable jobs and remembers the resources of departed workers.

use std::collections::BTreeMap;

use raftq_types::ids::ClusterMs;

use crate::rows::{Row, RowChanges, RowKey, RowReader, WorkerOffer};

/// The maximum number of distinct departed offers.
const DEPARTED_MAX: usize = 1_000;

/// The state of the scan for unschedulable jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeasibilityScan {
    /// Whether the next tick scans all ready jobs.
    pub due: bool,
    /// The offers of departed workers, each with its expiry time.
    gone: BTreeMap<WorkerOffer, ClusterMs>,
}

impl FeasibilityScan {
    pub fn load(rows: &dyn RowReader) -> Self {
        match rows.get(&RowKey::FeasibilityScanDue) {
            None => Self::default(),
            Some(Row::FeasibilityScan(due, gone)) => {
                let offer =
                    |(resources, queues, until)| (WorkerOffer { resources, queues, ..WorkerOffer::default() }, until);
                Self { due, gone: gone.into_iter().map(offer).collect() }
            }
            Some(Row::DepartedOffers(due, gone)) => Self { due, gone: gone.into_iter().collect() },
            Some(_) => Self { due: true, gone: BTreeMap::new() },
        }
    }

    fn store(&self, changes: &mut RowChanges) {
        let gone_row = |(offer, until): (&WorkerOffer, &ClusterMs)| (offer.resources, offer.queues.clone(), *until);
        let row = match (self.due, self.gone.is_empty()) {
            (false, true) => return changes.delete(RowKey::FeasibilityScanDue),
            (true, true) => Row::Mark,
            (due, false) if self.gone.keys().any(|offer| !offer.named_resources.is_empty()) => {
                Row::DepartedOffers(due, self.gone.clone().into_iter().collect())
            }
            (due, false) => Row::FeasibilityScan(due, self.gone.iter().map(gone_row).collect()),
        };
        changes.put(RowKey::FeasibilityScanDue, row);
    }

    pub fn set_due(&mut self, changes: &mut RowChanges, due: bool) {
        self.due = due;
        self.store(changes);
    }

    /// Retains a departed worker's offer until `until`.
    pub fn record_departed(&mut self, changes: &mut RowChanges, offer: WorkerOffer, until: ClusterMs) {
        if self.gone.len() < DEPARTED_MAX || self.gone.contains_key(&offer) {
            self.gone.insert(offer, until);
            self.store(changes);
        }
    }

    /// Removes expired offers and returns whether any were removed.
    pub fn expire_departed(&mut self, changes: &mut RowChanges, now: ClusterMs) -> bool {
        let before = self.gone.len();
        self.gone.retain(|_, until| *until > now);
        let has_changed = self.gone.len() < before;
        if has_changed {
            self.store(changes);
        }
        has_changed
    }

    pub fn departed(&self) -> impl Iterator<Item = &WorkerOffer> {
        self.gone.keys()
    }

    pub fn next_deadline(&self) -> Option<ClusterMs> {
        self.gone.values().min().copied()
    }
}
