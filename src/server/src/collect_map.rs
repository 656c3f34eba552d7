//! Builds a `BTreeMap` from an iterator without compiling a sort.

use std::collections::BTreeMap;

pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Like `collect`, but inserts the entries one by one. `collect` sorts them first, and compiles that sort again for
    /// each iterator type, which pays off only for large maps on frequent paths.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}
