//! An in-memory row store that behaves like the state machine's store, without encoding.

use std::collections::BTreeMap;

use crate::rows::{Row, RowChanges, RowKey, RowReader};

#[derive(Clone, Debug, Default)]
pub struct MemoryRows {
    pub rows: BTreeMap<RowKey, Row>,
}

impl MemoryRows {
    pub fn store(&mut self, changes: RowChanges) {
        if !changes.dropped_jobs.is_empty() {
            self.rows.retain(|key, _| key.job().is_none_or(|id| !changes.dropped_jobs.contains(&id)));
        }
        if !changes.dropped_names.is_empty() {
            self.rows.retain(|key, _| match key {
                RowKey::KeySlot(principal, name, _) => {
                    !changes.dropped_names.contains(&(principal.clone(), name.clone()))
                }
                _ => true,
            });
        }
        for (key, row) in changes.rows {
            match row {
                Some(row) => self.rows.insert(key, row),
                None => self.rows.remove(&key),
            };
        }
    }
}

impl RowReader for MemoryRows {
    fn get(&self, key: &RowKey) -> Option<Row> {
        self.rows.get(key).cloned()
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        for (key, row) in self.rows.range(from..).take_while(|(key, _)| from.scan_reaches(key, end)) {
            if !each(key.clone(), row.clone()) {
                return;
            }
        }
    }
}
