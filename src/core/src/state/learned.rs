//! Converts the learned usage of resource groups to and from rows.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::needs::Learned;

use crate::rows::{Row, RowKey, Rows, load};

pub fn load(rows: &dyn Rows) -> BTreeMap<Arc<str>, Learned> {
    let mut all = BTreeMap::new();
    load!(
        rows,
        RowKey::Learned("".into()),
        RowKey::Learned(group), Row::Learned(learned) => all.insert(group, *learned),
        RowKey::Learned(group), Row::LearnedOf(mut learned, asked) => {
            learned.asked = Some(asked);
            all.insert(group, *learned)
        },
    );
    all
}

pub fn learned_row(learned: &Learned) -> Row {
    let mut learned = Box::new(learned.clone());
    match learned.asked.take() {
        Some(asked) => Row::LearnedOf(learned, asked),
        None => Row::Learned(learned),
    }
}
