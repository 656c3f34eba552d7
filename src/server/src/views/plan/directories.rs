//! Finds the submitting directory to which keyed work belongs (docs/reference/tables.md, Keys).

use std::sync::Arc;

use raftq_api::{
    command_directory,
    endpoints::{KeyKind, RowVersion},
    text_digest,
};
use raftq_core::{
    query::revisions,
    rows::{RowChanges, batches::read_memberships},
};
use raftq_types::ids::JobId;

use super::{Planner, ROWS_PER_LOCK, is_member};
use crate::views::jobs::read;

impl Planner<'_> {
    /// Returns the directory of any member that has one. Submissions see to it that the others agree.
    pub(super) fn directory_of_batch(&self) -> Option<Arc<str>> {
        let batch = self.table.batch.as_ref()?;
        let mut after = JobId(0);
        loop {
            let rows = read::query_and_pin(self.view, |_| ()).rows;
            let directory_of = |id: &JobId| {
                // Many candidates can be replaced jobs, and their specs are the larger rows.
                if !read_memberships(&*rows, *id).iter().any(|at| at.batch == batch.id && is_member(at)) {
                    return None;
                }
                let spec = read::stored_spec(&*rows, *id).filter(|spec| self.is_own(spec))?;
                let directory = spec.key.as_ref().filter(|key| key.group == self.group)?.directory.clone()?;
                self.is_visible(&*rows, &mut read::read_job(self.view, *id, &[]).value?).then_some(directory)
            };

            // After an edit, all replaced jobs precede the members.
            if let Some(directory) = batch.last_member.as_ref().and_then(directory_of) {
                return Some(directory);
            }

            let ids = self.table.listed.candidates_after(&*rows, after, ROWS_PER_LOCK);
            if let Some(directory) = ids.iter().find_map(directory_of) {
                return Some(directory);
            }
            after = *ids.last()?;
        }
    }

    /// Returns `None` unless a running job sends the request, and an empty text if that job has no known directory.
    pub(super) fn inherited_directory(&self) -> Option<Arc<str>> {
        let sender = read::read_job(self.view, self.submitter.sender?, &[]);
        let rows = &*sender.rows;
        let mut details = sender.value.filter(|details| details.job.lease().is_some())?;
        if !self.is_visible(rows, &mut details) {
            return None;
        }

        // Only a keyed job records where it was submitted. Any other runs there, unless its row chooses a directory.
        let directory = match &self.table.lineage.owner {
            Some(owner) => read::stored_spec(rows, owner.job).and_then(|spec| spec.key_directory().cloned()),
            None => read::stored_spec(rows, details.job.id)
                .filter(|spec| spec.params.is_none())
                .and_then(|spec| command_directory(&spec).map(Arc::from)),
        };
        Some(directory.unwrap_or_default())
    }

    /// Gives a row a unique key of its own if the job with its key belongs to another directory, whose batch and
    /// dependents still need that job.
    pub(super) fn separate_directories(&self, versions: &mut [RowVersion], kind: KeyKind, directory: &Arc<str>) {
        let own_key = |key: &str| -> Arc<str> { format!("{}{}", kind.prefix(), text_digest(&(key, directory))).into() };
        let keys: Vec<[Arc<str>; 2]> = versions.iter().map(|row| [row.key.clone(), own_key(&row.key)]).collect();
        let live = read::query_and_pin(self.view, |state| {
            keys.iter().map(|pair| pair.each_ref().map(|key| state.job_with_unique_key(key))).collect::<Vec<_>>()
        });

        let rows = &*live.rows;
        let newest = |live: Option<JobId>, key: &Arc<str>| {
            live.or_else(|| revisions::last_finished(&RowChanges::default(), rows, key))
        };
        for ((version, [common, own]), [live_common, live_own]) in versions.iter_mut().zip(keys).zip(live.value) {
            let holder = newest(live_common, &common).and_then(|id| read::stored_spec(rows, id));
            let is_separate = match holder.as_deref().and_then(|spec| spec.key_directory()) {
                Some(other) => other != directory,
                None => newest(live_own, &own).is_some(),
            };
            if is_separate && version.revision.is_some() && !version.is_unique_key {
                version.key = own;
            }
        }
    }
}
