//! Serves the index reads of a finishing job without a lookup in the store.
//!
//! A finish adds its job to three bitmaps. The previous finish has usually written the two in the search index, and
//! the one for the finish time usually does not exist yet. The cache must see every batch that apply stores. It then
//! returns exactly what the store would, so members with different caches stay identical.

use std::{ops::RangeInclusive, sync::Arc};

use raftq_core::rows::{Row, RowChanges, RowKey, RowReader, search::SearchTerm};
use raftq_types::ids::WallMs;

use crate::{
    state::rows::{decode_key, encode_key},
    storage::{StorageError, Store},
};

/// Lookups are linear, and a batch with many rows has already spread its reads over many jobs.
const SEARCH_ROWS_MAX: usize = 16;
const FINISH_TIME_KEYS: RangeInclusive<RowKey> =
    RowKey::EndedAt(WallMs(0), 0)..=RowKey::EndedAt(WallMs(u64::MAX), u64::MAX);

pub struct FinishCache {
    /// Rows of queues and statuses, from the last batch that changed any. `None` is a deleted row.
    search_rows: Vec<(RowKey, Option<Row>)>,
    /// No stored row of finish times has a greater key.
    last_finish_time: Option<RowKey>,
}

/// The stored rows, read through the cache.
pub struct CachedRows<'a> {
    pub cache: &'a FinishCache,
    pub stored: &'a dyn RowReader,
}

impl FinishCache {
    pub fn load(store: &Arc<Store>) -> Result<Self, StorageError> {
        let (family, start) = encode_key(FINISH_TIME_KEYS.start());
        let (_, end) = encode_key(FINISH_TIME_KEYS.end());

        let mut last_finish_time = None;
        store.pin().scan_reverse(family, &start, &end, &mut |key, _| {
            last_finish_time = decode_key(family, key);
            false
        })?;
        Ok(Self { search_rows: Vec::new(), last_finish_time })
    }

    /// Records a stored batch. Dropping a job deletes no rows of these kinds, so only `changes.rows` matters.
    pub fn update(&mut self, changes: &RowChanges) {
        let last_written = changes.rows.range(FINISH_TIME_KEYS).next_back().map(|(key, _)| key);
        if last_written > self.last_finish_time.as_ref() {
            self.last_finish_time = last_written.cloned();
        }

        // Names sort first, and labels last. Both are excluded, so that a submission does not evict the rows of finishes.
        let [first, end] = [SearchTerm::Queue, SearchTerm::Label].map(|term| RowKey::Search(term(Arc::default()), 0));
        let mut written = changes.rows.range(first..end).peekable();
        if written.peek().is_some() {
            self.search_rows.clear();
            self.search_rows.extend(written.take(SEARCH_ROWS_MAX).map(|(key, row)| (key.clone(), row.clone())));
        }
    }
}

impl RowReader for CachedRows<'_> {
    fn get(&self, key: &RowKey) -> Option<Row> {
        if matches!(key, RowKey::EndedAt(..)) && Some(key) > self.cache.last_finish_time.as_ref() {
            return None;
        }

        match self.cache.search_rows.iter().find(|(cached_key, _)| cached_key == key) {
            Some((_, row)) => row.clone(),
            None => self.stored.get(key),
        }
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        self.stored.scan(from, end, each);
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::job::Status;
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::{
        state::rows::{FAMILIES, put_changes, with_rows},
        storage::Batch,
    };

    /// Returns more keys than the cache holds, including the kinds that sort next to the cached ones.
    fn sample_keys() -> Vec<RowKey> {
        let terms = [
            SearchTerm::Name("a".into()),
            SearchTerm::Queue("a".into()),
            SearchTerm::Finished(Status::Success),
            SearchTerm::Archived(Status::Success),
            SearchTerm::labeled(),
        ];

        let mut keys = Vec::new();
        for span in 0..8 {
            keys.extend(terms.clone().map(|term| RowKey::Search(term, span)));
            keys.extend([1, 2, 300].map(|end| RowKey::EndedAt(WallMs(end), span)));
            keys.push(RowKey::ArchivedAt(WallMs(1), span));
        }
        keys
    }

    #[test]
    fn get_after_arbitrary_batches_and_reloads_matches_the_store() {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(directory.path(), FAMILIES).unwrap());
        let mut cache = FinishCache::load(&store).unwrap();
        let keys = sample_keys();
        let mut random = 0_u64;

        for round in 0..100_u64 {
            // The batches range from nearly empty to complete.
            let mut changes = RowChanges::default();
            for key in &keys {
                random = xxh3_64(&random.to_le_bytes());
                if random % 64 < 1 << (round % 7) {
                    changes.rows.insert(key.clone(), (random > u64::MAX / 2).then_some(Row::Count(round)));
                }
            }

            let mut batch = Batch::new();
            put_changes(&changes, &store, &mut batch).unwrap();
            store.write(batch).unwrap();
            cache.update(&changes);
            if round % 5 == 4 {
                cache = FinishCache::load(&store).unwrap();
            }

            for key in &keys {
                let cached = with_rows(&store, |stored| CachedRows { cache: &cache, stored }.get(key)).unwrap();
                assert_eq!(cached, with_rows(&store, |stored| stored.get(key)).unwrap(), "{key:?} in round {round}");
            }
        }
    }
}
