//! How the rows hold what resource groups have learned.

use std::{collections::BTreeMap, sync::Arc};

use crate::queue::{
    model::needs::Learned,
    rows::{Row, RowKey, Rows, load},
};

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

impl Learned {
    pub fn row(&self) -> Row {
        let mut learned = Box::new(self.clone());
        match learned.asked.take() {
            Some(asked) => Row::LearnedOf(learned, asked),
            None => Row::Learned(learned),
        }
    }
}
