//! Converts the learned usage of resource groups to and from rows.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::needs::LearnedUsage;

use crate::rows::{Row, RowKey, RowReader, load};

pub fn load(rows: &dyn RowReader) -> BTreeMap<Arc<str>, LearnedUsage> {
    let mut all = BTreeMap::new();
    load!(
        rows,
        RowKey::Learned("".into()),
        RowKey::Learned(group), Row::Learned(learned) => all.insert(group, *learned),
        RowKey::Learned(group), Row::LearnedOf(mut learned, requested) => {
            learned.requested = Some(requested);
            all.insert(group, *learned)
        },
        RowKey::Learned(group), Row::LearnedProportionally(mut learned, requested) => {
            (learned.requested, learned.has_proportional_time) = (requested, true);
            all.insert(group, *learned)
        },
    );
    all
}

pub fn learned_row(learned: &LearnedUsage) -> Row {
    let mut learned = Box::new(learned.clone());
    let is_proportional = std::mem::take(&mut learned.has_proportional_time);
    match learned.requested.take() {
        requested if is_proportional => Row::LearnedProportionally(learned, requested),
        Some(requested) => Row::LearnedOf(learned, requested),
        None => Row::Learned(learned),
    }
}
