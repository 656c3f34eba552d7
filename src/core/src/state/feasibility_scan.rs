//! Schedules the scan for unschedulable jobs and remembers the resources of departed workers.

use std::collections::BTreeMap;

use raftq_types::ids::ClusterMs;

use crate::rows::{Row, RowChanges, RowReader, TypedKey, TypedRows, WorkerOffer, keys};

/// The maximum number of distinct departed offers.
const DEPARTED_MAX: usize = 1_000;

/// The state of the scan for unschedulable jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeasibilityScan {
    /// Whether the next tick scans all ready jobs.
    pub due: bool,
    /// The offers of departed workers, each with its expiry time.
    departed: BTreeMap<WorkerOffer, ClusterMs>,
}

impl TypedKey for keys::FeasibilityScanDue {
    type Value = FeasibilityScan;

    fn encode(FeasibilityScan { due, departed }: FeasibilityScan) -> Row {
        if due && departed.is_empty() {
            Row::Mark
        } else if departed.keys().any(|offer| !offer.named_resources.is_empty()) {
            Row::DepartedOffers(due, departed.into_iter().collect())
        } else {
            let workers = departed.into_iter().map(|(offer, until)| (offer.resources, offer.queues, until));
            Row::FeasibilityScan(due, workers.collect())
        }
    }

    fn decode(row: Row) -> Option<FeasibilityScan> {
        let mut departed = BTreeMap::new();
        let due = match row {
            Row::Mark => true,
            Row::DepartedOffers(due, offers) => {
                departed.extend(offers);
                due
            }
            Row::FeasibilityScan(due, workers) => {
                for (resources, queues, until) in workers {
                    departed.insert(WorkerOffer { resources, queues, ..WorkerOffer::default() }, until);
                }
                due
            }
            _ => return None,
        };
        Some(FeasibilityScan { due, departed })
    }
}

impl FeasibilityScan {
    pub fn load(rows: &dyn RowReader) -> Self {
        rows.read(keys::FeasibilityScanDue).unwrap_or_default()
    }

    fn store(&self, changes: &mut RowChanges) {
        let needs_row = self.due || !self.departed.is_empty();
        changes.set(keys::FeasibilityScanDue, needs_row.then(|| self.clone()));
    }

    pub fn set_due(&mut self, changes: &mut RowChanges, due: bool) {
        self.due = due;
        self.store(changes);
    }

    /// Retains a departed worker's offer until `until`.
    pub fn record_departed(&mut self, changes: &mut RowChanges, offer: WorkerOffer, until: ClusterMs) {
        if self.departed.len() < DEPARTED_MAX || self.departed.contains_key(&offer) {
            self.departed.insert(offer, until);
            self.store(changes);
        }
    }

    /// Removes expired offers and returns whether any were removed.
    pub fn expire_departed(&mut self, changes: &mut RowChanges, now: ClusterMs) -> bool {
        let before = self.departed.len();
        self.departed.retain(|_, until| *until > now);
        let has_changed = self.departed.len() < before;
        if has_changed {
            self.store(changes);
        }
        has_changed
    }

    pub fn departed(&self) -> impl Iterator<Item = &WorkerOffer> {
        self.departed.keys()
    }

    pub fn next_deadline(&self) -> Option<ClusterMs> {
        self.departed.values().min().copied()
    }
}
