//! Sets of job IDs under ordered keys, with 64 consecutive IDs in one integer.

use std::{collections::BTreeMap, ops::RangeInclusive};

use raftq_types::{id_bitmap, ids::JobId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyedIdSets<K>(BTreeMap<(K, u64), u64>);

impl<K> Default for KeyedIdSets<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Copy + Ord> KeyedIdSets<K> {
    pub fn insert(&mut self, key: K, id: JobId) {
        let (span, bit) = id_bitmap::span_and_bit(id);
        *self.0.entry((key, span)).or_default() |= bit;
    }

    pub fn remove(&mut self, key: K, id: JobId) {
        let (span, bit) = id_bitmap::span_and_bit(id);
        let bits = self.0.get_mut(&(key, span)).expect("the job was inserted under this key");
        *bits &= !bit;
        if *bits == 0 {
            self.0.remove(&(key, span));
        }
    }

    pub fn first_key(&self, keys: RangeInclusive<K>) -> Option<K> {
        self.0.range((*keys.start(), 0)..=(*keys.end(), u64::MAX)).next().map(|((key, _), _)| *key)
    }

    /// Returns the jobs in the order of their keys, and then of their IDs.
    pub fn range(&self, keys: RangeInclusive<K>) -> impl Iterator<Item = JobId> + use<'_, K> {
        let spans = self.0.range((*keys.start(), 0)..=(*keys.end(), u64::MAX));
        spans.flat_map(|((_, span), bits)| id_bitmap::ids(*span, *bits))
    }
}
