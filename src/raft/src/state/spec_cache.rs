//! Specs of recently submitted jobs, for the leader. Most jobs are claimed soon after they were submitted, and their
//! specs then need not be read from disk and decoded again.

use std::sync::Arc;

use raftq_core::rows::{Row, RowChanges, RowKey};
use raftq_types::{ids::JobId, job::Spec};

use crate::cache_size;

/// Larger specs are not cached.
const SPEC_BYTES_MAX: usize = 2048;

/// A direct-mapped cache indexed by job ID. A later job evicts an earlier job in the same slot.
#[derive(Default)]
pub struct SpecCache(Vec<Option<(JobId, Arc<Spec>)>>);

impl SpecCache {
    /// Empties the cache. A follower does this instead of updating it, because it would otherwise miss edits and return
    /// stale specs after becoming the leader again.
    pub fn clear(&mut self) {
        self.0 = Vec::new();
    }

    /// Caches the specs that a chunk of entries wrote.
    pub fn update(&mut self, changes: &RowChanges) {
        self.0.resize(slot_count(), None);
        let specs = RowKey::Spec(JobId(0))..=RowKey::Spec(JobId(u64::MAX));
        for (key, row) in changes.rows.range(specs) {
            let RowKey::Spec(id) = key else { panic!("keys of one kind stand together") };
            self.0[slot(*id)] = match row {
                Some(Row::Born(spec, _)) if spec.bytes() <= SPEC_BYTES_MAX => Some((*id, Arc::clone(spec))),
                _ => None,
            };
        }
    }

    pub fn get(&self, id: JobId) -> Option<&Arc<Spec>> {
        let (cached_id, spec) = self.0.get(slot(id))?.as_ref()?;
        (*cached_id == id).then_some(spec)
    }
}

fn slot_count() -> usize {
    cache_size::spec_bytes() / SPEC_BYTES_MAX
}

fn slot(id: JobId) -> usize {
    (id.0 % slot_count() as u64) as usize
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        job::{Json, OpSpec, Payload},
        template::SubmittedAt,
    };

    use super::*;

    fn born(id: u64, comment: &str) -> RowChanges {
        let op = OpSpec::new("x", Payload::Args(Json("1".into())));
        let spec = Spec { comment: Some(comment.into()), ..Spec::of_ops(vec![op]) };
        let mut changes = RowChanges::default();
        changes.rows.insert(RowKey::Spec(JobId(id)), Some(Row::Born(Arc::new(spec), SubmittedAt::default())));
        changes
    }

    fn comment(recent: &SpecCache, id: u64) -> Option<&str> {
        recent.get(JobId(id)).and_then(|spec| spec.comment.as_deref())
    }

    #[test]
    fn cache_returns_latest_specs() {
        let mut recent = SpecCache::default();
        assert_eq!(comment(&recent, 1), None);

        recent.update(&born(1, "first"));
        recent.update(&born(2, "second"));
        recent.update(&born(1, "edited"));

        assert_eq!(comment(&recent, 1), Some("edited"));
        assert_eq!(comment(&recent, 2), Some("second"));
        assert_eq!(comment(&recent, 3), None);

        // This job has the same slot as job 2.
        recent.update(&born(2 + slot_count() as u64, "later"));
        assert_eq!(comment(&recent, 2), None);
        assert_eq!(comment(&recent, 2 + slot_count() as u64), Some("later"));
    }

    #[test]
    fn large_or_deleted_specs_are_invalidated() {
        let mut recent = SpecCache::default();

        recent.update(&born(1, "small"));
        recent.update(&born(1, &"x".repeat(SPEC_BYTES_MAX)));
        assert_eq!(comment(&recent, 1), None);

        recent.update(&born(2, "there"));
        let mut removals = RowChanges::default();
        removals.delete(RowKey::Spec(JobId(2)));
        recent.update(&removals);
        assert_eq!(comment(&recent, 2), None);
    }

    #[test]
    fn clear_forgets_cached_specs() {
        let mut recent = SpecCache::default();
        recent.update(&born(1, "old"));
        recent.clear();
        recent.update(&RowChanges::default());
        assert_eq!(comment(&recent, 1), None);
    }
}
