//! Stores rows in a plain map instead of the state machine's on-disk store.

use std::{borrow::Cow, collections::BTreeMap};

use raftq_core::rows::{Row, RowChanges, RowKey, RowReader, live};
use raftq_types::job::Job;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Store {
    pub rows: BTreeMap<RowKey, Row>,
}

impl Store {
    /// Stores one batch.
    pub fn take(&mut self, changes: RowChanges) {
        for id in changes.dropped_jobs {
            self.rows.retain(|key, _| key.job() != Some(id));
        }
        for (principal, name) in changes.dropped_names {
            let of_name = |key: &RowKey| match key {
                RowKey::KeyName(p, n) | RowKey::KeySlot(p, n, _) => *p == principal && *n == name,
                _ => false,
            };
            self.rows.retain(|key, _| !of_name(key));
        }
        for (key, row) in changes.rows {
            match row {
                Some(row) => self.rows.insert(key, row),
                None => self.rows.remove(&key),
            };
        }
    }

    /// Returns every job, and whether it is live, finished or archived.
    pub fn jobs(&self) -> impl Iterator<Item = (Place, Cow<'_, Job>)> {
        let ended = self.rows.iter().filter_map(|(key, row)| match (key, row) {
            (RowKey::Ended(_), Row::Job(job) | Row::Done(job, _)) => Some((Place::Ended, Cow::Borrowed(&**job))),
            (RowKey::Archived(_), Row::Job(job) | Row::Done(job, _)) => Some((Place::Archived, Cow::Borrowed(&**job))),
            _ => None,
        });
        let mut live = Vec::new();
        live::load(self, |job| live.push((Place::Live, Cow::Owned(*job))));
        ended.chain(live)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Live,
    Ended,
    Archived,
}

impl RowReader for Store {
    fn get(&self, key: &RowKey) -> Option<Row> {
        self.rows.get(key).cloned()
    }

    fn scan(&self, from: &RowKey, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        let kind = std::mem::discriminant(from);
        for (key, row) in self.rows.range(from.clone()..) {
            if std::mem::discriminant(key) != kind || !each(key.clone(), row.clone()) {
                return;
            }
        }
    }
}
