//! Builds small maps without compiling a sort for each of them.
//!
//! Collecting into a `BTreeMap` sorts the items first, and that sort is instantiated once per iterator type. The maps
//! in this crate have about one entry per member, so inserting them one by one is fast enough.

use std::collections::BTreeMap;

pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Like `collect`, this keeps the last value of a repeated key.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}
